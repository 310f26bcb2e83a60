"""Transactions: several changes that are made all at once or not at all.

A transaction begins with a routing key, and accepts keys in the same partition: give them the same
tag in braces, as `{order:7}lines` and `{order:7}total`, or the same first two segments, as
`order:7:lines` and `order:7:total`. Its changes are invisible to others until the commit, but
visible to its own reads. Conditions are checked at once, and again at the commit. A transaction is
lost after an idle minute, or when the leader of its partition changes.
"""

from collections.abc import Callable
from contextlib import suppress
from types import TracebackType
from typing import NoReturn, TypeVar, cast

from flo._rpc.call import Copies
from flo._rpc.caller import Caller
from flo._util.counters import marked
from flo._validation.checks import options_of
from flo._validation.kv_arguments import cas_of, delta_of, put_with, ttl_of
from flo._validation.names import encode_key
from flo._validation.payloads import payload_of
from flo.argument_types import Duration, Payload
from flo.exceptions import (
    FloError,
    NoSuchTransactionError,
    NotFoundError,
    ServerError,
    TxnFinishedError,
    TxnUnsupportedOpError,
    ValidationError,
)
from flo.functions._store.gateway import Gateway
from flo.functions.outbox import Letters, Outbox
from flo.types import (
    DeleteOptions,
    GetResult,
    KVBeginResult,
    KVCommitResult,
    KVExpireOptions,
    PutOptions,
    PutResult,
)
from flo.wire.messages import core as wire
from flo.wire.messages.core import Body, Result
from flo.wire.messages.kv import TxnCommit, TxnCommitted, TxnRollback
from flo.wire.messages.run import TxnCommitPosts

_O = TypeVar("_O", PutOptions, DeleteOptions, KVExpireOptions)


class Transaction:
    """An open transaction, from `client.kv.transaction`, `client.kv.begin` or `client.kv.resume`.

    If `begin` or `resume` returned it, use it as a context manager: it rolls back at the end of the
    block, unless `commit` was called.

    Example:
        async with client.kv.transaction("{order:7}") as txn:
            await txn.put("{order:7}state", b"paid")
            await txn.incr("{order:7}payments")
    """

    def __init__(
        self,
        caller: Callable[[], Caller],
        namespace: bytes,
        partition: int,
        begun: KVBeginResult,
        *,
        is_resumed: bool = False,
    ) -> None:
        self._caller = caller
        self._namespace = namespace
        self._partition = partition
        self._id = begun.txn_id
        self._pinned_hash = begun.pinned_hash
        self._is_resumed = is_resumed
        self._ended = False
        self._commit_asked = False
        self._commits = Copies()
        self._letters: Letters | None = None

    @property
    def id(self) -> int:
        """The id with which any connection can use the transaction."""
        return self._id

    @property
    def pinned_hash(self) -> int:
        """A hash of the routing key; 0 if the transaction was resumed by its id."""
        return self._pinned_hash

    @property
    def outbox(self) -> Outbox:
        """Writes for any partition, and starts of runs, that happen if and only if this object
        commits the transaction."""
        if self._letters is None:
            self._letters = Letters(Gateway(self._caller, self._namespace), self._check_unsent)
        return self._letters.outbox

    async def put(
        self,
        key: str | bytes,
        value: Payload,
        options: PutOptions | None = None,
    ) -> PutResult:
        """Stores a value at the commit. The version is unknown until then, and returned as 0.

        Raises ConflictError when a condition does not hold now; CrossShardError for a key of
        another partition.

        Example:
            async with client.kv.transaction("{a}") as txn:
                await txn.put("{a}1", b"one")
        """
        body = put_with(
            self._namespace,
            self._key(key),
            payload_of(value, "value"),
            self._here(options_of(options, PutOptions)),
        )
        await self._write(body._replace(txn=self._id))
        return PutResult(0)

    async def get(self, key: str | bytes) -> GetResult | None:
        """Reads a value: the transaction's own change, with version 0, or the current value.

        Example:
            async with client.kv.transaction("{a}") as txn:
                found = await txn.get("{a}1")
        """
        body = wire.KvGet(self._namespace, self._key(key), txn=self._id)
        try:
            version, value, is_counter = cast(wire.Value, await self._read(body))
        except NoSuchTransactionError:
            raise
        except NotFoundError:
            return None
        return marked(GetResult(value, version), is_counter=is_counter)

    async def delete(self, key: str | bytes, options: DeleteOptions | None = None) -> None:
        """Removes a key at the commit.

        Example:
            async with client.kv.transaction("{a}") as txn:
                await txn.delete("{a}1")
        """
        given = self._here(options_of(options, DeleteOptions))
        encoded = self._key(key)
        await self._write(
            wire.KvDelete(self._namespace, encoded, cas_of(given.cas_version), txn=self._id)
        )

    async def incr(self, key: str | bytes, delta: int = 1) -> None:
        """Adds to a counter at the commit.

        Example:
            async with client.kv.transaction("{a}") as txn:
                await txn.incr("{a}visits")
        """
        await self._write(
            wire.KvIncr(self._namespace, self._key(key), delta_of(delta), txn=self._id)
        )

    async def expire(
        self, key: str | bytes, ttl_ms: Duration, options: KVExpireOptions | None = None
    ) -> None:
        """Lets a key expire `ttl_ms` after the commit; 0 removes its time to live.

        Raises NotFoundError when the key does not exist.

        Example:
            async with client.kv.transaction("{a}") as txn:
                await txn.put("{a}1", b"one")
                await txn.expire("{a}1", 60_000)
        """
        given = self._here(options_of(options, KVExpireOptions))
        encoded = self._key(key)
        cas = cas_of(given.cas_version)
        await self._write(
            wire.KvExpire(self._namespace, encoded, ttl_of(ttl_ms), cas, txn=self._id)
        )

    async def exists(self, key: str | bytes) -> bool:
        """Whether a key exists, as the transaction sees it.

        Example:
            async with client.kv.transaction("{a}") as txn:
                print(await txn.exists("{a}1"))  # False
        """
        body = wire.KvExists(self._namespace, self._key(key), txn=self._id)
        return cast(wire.Exists, await self._read(body)).exists

    async def scan(self, *_args: object, **_options: object) -> None:
        """Raises TxnUnsupportedOpError: transactions cannot scan."""
        self._refuse("scan")

    async def mget(self, *_args: object, **_options: object) -> None:
        """Raises TxnUnsupportedOpError: get the keys one by one."""
        self._refuse("mget")

    async def json_get(self, *_args: object, **_options: object) -> None:
        """Raises TxnUnsupportedOpError: get the document, and decode it."""
        self._refuse("json_get")

    async def json_set(self, *_args: object, **_options: object) -> None:
        """Raises TxnUnsupportedOpError: put the document."""
        self._refuse("json_set")

    async def json_del(self, *_args: object, **_options: object) -> None:
        """Raises TxnUnsupportedOpError: put the document."""
        self._refuse("json_del")

    async def history(self, *_args: object, **_options: object) -> None:
        """Raises TxnUnsupportedOpError: ask outside the transaction."""
        self._refuse("history")

    async def commit(self) -> KVCommitResult:
        """Makes all changes at once, under one version, and ends the transaction.

        Raises ConflictError if a condition no longer holds, with nothing changed, and
        NoSuchTransactionError if the transaction was lost. After an error whose `outcome` is
        "unknown", call it again: the changes are made only once. If that error is a
        NoSuchTransactionError, the partition no longer knows the outcome: read the keys instead.

        Example:
            txn = await client.kv.begin("{a}")
            await txn.put("{a}1", b"one")
            print((await txn.commit()).op_count)  # 1
        """
        self._check_open()
        body: Body = TxnCommit(self._namespace, None, self._id)
        if self._letters is not None and (posts := await self._letters.posts()):
            body = TxnCommitPosts(self._namespace, self._id, posts)
        self._commit_asked = True
        try:
            result = await self._caller().commit(body, self._partition, self._commits)
        except FloError as error:
            # The server refused it for good; a commit that did not arrive can be repeated.
            self._ended = isinstance(error, ServerError) and not (
                error.retryable or error.outcome == "unknown"
            )
            raise
        self._ended = True
        commit_index, op_count = cast(TxnCommitted, result)
        return KVCommitResult(commit_index, op_count)

    async def rollback(self) -> None:
        """Discards all changes. Does nothing if this object has already ended the transaction.

        Raises NoSuchTransactionError if a resumed transaction is not open: it may have been
        committed.

        Example:
            txn = await client.kv.begin("{a}")
            await txn.rollback()
        """
        if self._ended:
            return
        self._ended = True
        try:
            await self._write(TxnRollback(self._namespace, None, self._id))
        except NoSuchTransactionError:
            # A transaction begun here has expired, which has the same effect.
            if self._is_resumed:
                raise

    async def __aenter__(self) -> "Transaction":
        self._check_open()
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        # A commit without an answer may have run, or may be repeated after the block.
        if self._commit_asked:
            return
        # The transaction expires anyway, and the error of the block is more useful.
        with suppress(FloError):
            await self.rollback()

    def _key(self, key: str | bytes) -> bytes:
        self._check_open()
        return encode_key(self._namespace, key)

    def _here(self, options: _O) -> _O:
        if options.namespace is not None and options.namespace.encode() != self._namespace:
            raise ValidationError(
                f"namespace {options.namespace!r}: a transaction has one namespace,"
                f" {self._namespace.decode()!r}"
            )
        return options

    def _check_open(self) -> None:
        if self._ended:
            raise TxnFinishedError(
                "the transaction was committed or rolled back: begin another one"
            )

    def _check_unsent(self) -> None:
        self._check_open()
        if self._commit_asked:
            raise TxnFinishedError("the commit was sent, so its outbox takes nothing more")

    def _refuse(self, operation: str) -> NoReturn:
        self._check_open()
        raise TxnUnsupportedOpError(f"{operation} cannot be part of a transaction")

    async def _write(self, body: Body) -> Result:
        return await self._caller().call(body, partition=self._partition, is_write=True)

    async def _read(self, body: Body) -> Result:
        return await self._caller().call(body, partition=self._partition)
