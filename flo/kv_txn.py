"""Key-value transactions, which apply several changes atomically.

A transaction begins with a routing key, and accepts keys in the same partition: give them the same
tag in braces, as `{order:7}lines` and `{order:7}total`, or the same first two segments, as
`order:7:lines` and `order:7:total`. Its changes are invisible to others until the commit, but
visible to its own reads. Conditions are checked at once, and again at the commit; reads are not, as
they are in `client.kv.transact`. A transaction is lost after an idle minute, or when the leader of
its partition changes.
"""

from collections.abc import Callable
from contextlib import suppress
from types import TracebackType
from typing import NoReturn, TypeVar, Unpack, cast

from flo._kv_outbox_claim import OutboxClaim, await_claims
from flo._kv_txn_routing import TxnRouting
from flo._rpc.call import CommitRetryState
from flo._rpc.caller import RpcCaller
from flo._util.counters import marked
from flo._validation.keywords import merged
from flo._validation.kv_arguments import cas_of, incr_options, incr_with, put_with, ttl_of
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
from flo.functions.outbox import Outbox, UnsentMessages
from flo.keywords import DeleteKeywords, ExpireKeywords, PutKeywords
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
from flo.wire.messages.run import TxnCommitWithOutbox
from flo.wire.status import Reason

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
        caller: Callable[[], RpcCaller],
        namespace: bytes,
        partition: int,
        begun: KVBeginResult,
        *,
        is_resumed: bool = False,
        routing_key: bytes = b"",
    ) -> None:
        self._caller = caller
        self._namespace = namespace
        self._partition = partition
        self._id = begun.txn_id
        self._pinned_hash = begun.pinned_hash
        self._is_resumed = self._is_id_known = is_resumed
        self._routing = TxnRouting(caller, namespace, partition, routing_key)
        self._claim: OutboxClaim | None = None
        self._ended = False
        self._commit_asked = False
        self._commits = CommitRetryState()
        self._unsent_messages: UnsentMessages | None = None

    @property
    def id(self) -> int:
        """The id with which any connection can use the transaction."""
        self._is_id_known = True
        self._claim_outbox()
        return self._id

    @property
    def pinned_hash(self) -> int:
        """A hash of the routing key; 0 if the transaction was resumed by its id."""
        return self._pinned_hash

    @property
    def outbox(self) -> Outbox:
        """The `Outbox` for writes to any partition and for starting runs. These take effect if and
        only if this object commits the transaction. Once it has a write, others cannot commit.
        """
        if self._unsent_messages is None:
            self._unsent_messages = UnsentMessages(
                Gateway(self._caller, self._namespace), self._check_unsent, self._claim_outbox
            )
        return self._unsent_messages.outbox

    async def put(
        self,
        key: str | bytes,
        value: Payload,
        options: PutOptions | None = None,
        **keywords: Unpack[PutKeywords],
    ) -> PutResult:
        """Stores a value when the transaction commits.

        Args:
            key: A key in the transaction's partition.
            value: Bytes, text (stored as UTF-8), or any other value (stored as JSON).
            options: The keywords as an object.
            **keywords: `ttl` (default: no expiry), `condition` and `cas_version`.

        Returns:
            A `PutResult` with version 0, since the commit assigns the version.

        Raises:
            ConflictError: `condition` or `cas_version` does not hold now.
            CrossShardError: The key is in another partition.

        Example:
            async with client.kv.transaction("{a}") as txn:
                await txn.put("{a}1", b"one")
        """
        body = put_with(
            self._namespace,
            self._key(key),
            payload_of(value, "value"),
            self._here(merged(options, PutOptions, keywords)),
        )
        await self._write(body._replace(txn=self._id))
        return PutResult(0)

    async def get(self, key: str | bytes) -> GetResult | None:
        """Reads a key, including this transaction's uncommitted changes.

        The commit does not validate it. If a write depends on it, use `client.kv.transact`.

        Args:
            key: A key in the transaction's partition.

        Returns:
            A `GetResult`, or None if the key does not exist. An uncommitted value has version 0.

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

    async def delete(
        self,
        key: str | bytes,
        options: DeleteOptions | None = None,
        **keywords: Unpack[DeleteKeywords],
    ) -> None:
        """Deletes a key when the transaction commits.

        Args:
            key: A key in the transaction's partition.
            options: The keywords as an object.
            **keywords: `cas_version`, the version that the key must have.

        Example:
            async with client.kv.transaction("{a}") as txn:
                await txn.delete("{a}1")
        """
        given = self._here(merged(options, DeleteOptions, keywords))
        encoded = self._key(key)
        await self._write(
            wire.KvDelete(self._namespace, encoded, cas_of(given.cas_version), txn=self._id)
        )

    async def incr(self, key: str | bytes, delta: int = 1, *, ttl: Duration | None = None) -> None:
        """Adds to a counter when the transaction commits.

        Args:
            key: A key in the transaction's partition.
            delta: The amount to add (default 1, may be negative).
            ttl: The time to live of a new counter: seconds, or text such as "1m".

        Example:
            async with client.kv.transaction("{a}") as txn:
                await txn.incr("{a}visits")
        """
        options = incr_options(delta, {"ttl": ttl})
        await self._write(incr_with(self._namespace, self._key(key), options, self._id))

    async def expire(
        self,
        key: str | bytes,
        ttl_ms: Duration,
        options: KVExpireOptions | None = None,
        **keywords: Unpack[ExpireKeywords],
    ) -> None:
        """Sets or removes a key's time to live when the transaction commits.

        Args:
            key: A key in the transaction's partition.
            ttl_ms: Milliseconds from the commit until the key expires; 0 removes the expiry.
            options: The keywords as an object.
            **keywords: `cas_version`, the version that the key must have.

        Raises:
            NotFoundError: The key does not exist.

        Example:
            async with client.kv.transaction("{a}") as txn:
                await txn.put("{a}1", b"one")
                await txn.expire("{a}1", 60_000)
        """
        given = self._here(merged(options, KVExpireOptions, keywords))
        encoded = self._key(key)
        cas = cas_of(given.cas_version)
        await self._write(
            wire.KvExpire(self._namespace, encoded, ttl_of(ttl_ms), cas, txn=self._id)
        )

    async def exists(self, key: str | bytes) -> bool:
        """Returns whether a key exists, including this transaction's uncommitted changes.

        Args:
            key: A key in the transaction's partition.

        Example:
            async with client.kv.transaction("{a}") as txn:
                print(await txn.exists("{a}1"))  # False
        """
        body = wire.KvExists(self._namespace, self._key(key), txn=self._id)
        return cast(wire.Exists, await self._read(body)).exists

    async def scan(self, *_args: object, **_options: object) -> None:
        """Raises TxnUnsupportedOpError: use `txn.items` in `client.kv.transact`."""
        self._refuse("scan")

    async def mget(self, *_args: object, **_options: object) -> None:
        """Raises TxnUnsupportedOpError. In a transaction, call `get` for each key."""
        self._refuse("mget")

    async def json_get(self, *_args: object, **_options: object) -> None:
        """Raises TxnUnsupportedOpError. In a transaction, `get` the document and parse it."""
        self._refuse("json_get")

    async def json_set(self, *_args: object, **_options: object) -> None:
        """Raises TxnUnsupportedOpError. In a transaction, `put` the whole document."""
        self._refuse("json_set")

    async def json_del(self, *_args: object, **_options: object) -> None:
        """Raises TxnUnsupportedOpError. In a transaction, `put` the whole document."""
        self._refuse("json_del")

    async def history(self, *_args: object, **_options: object) -> None:
        """Raises TxnUnsupportedOpError. Call `client.kv.history` outside the transaction."""
        self._refuse("history")

    async def commit(self) -> KVCommitResult:
        """Applies all changes atomically, under one version, and ends the transaction.

        After an error whose `outcome` is "unknown", call it again: the changes are applied only
        once.

        Returns:
            A `KVCommitResult` with the version and the number of operations.

        Raises:
            ConflictError: A condition no longer holds. Nothing was changed.
            NoSuchTransactionError: The transaction was lost. If `outcome` is "unknown", it may have
                committed earlier: read the keys to find out.
            TxnFinishedError: This object has already ended the transaction.
            BadRequestError: Another object holds outbox writes. The transaction stays open.

        Example:
            txn = await client.kv.begin("{a}")
            await txn.put("{a}1", b"one")
            print((await txn.commit()).op_count)  # 1
        """
        self._check_open()
        await await_claims(self._caller(), self._id)
        if self._claim is not None and not self._commit_asked:
            await self._claim.confirm()
        body: Body = TxnCommit(self._namespace, None, self._id)
        if self._unsent_messages is not None and (posts := await self._unsent_messages.posts()):
            body = TxnCommitWithOutbox(self._namespace, self._id, posts)
        self._commit_asked = True
        try:
            result = await self._caller().commit(body, self._partition, self._commits)
        except FloError as error:
            # The server refused it for good; a commit that did not arrive can be repeated.
            self._ended = isinstance(error, ServerError) and not (
                error.retryable
                or error.outcome == "unknown"
                or error.reason is Reason.CONFLICTING_FIELDS
            )
            raise
        self._ended = True
        commit_index, op_count = cast(TxnCommitted, result)
        return KVCommitResult(commit_index, op_count)

    async def rollback(self) -> None:
        """Discards all changes. Does nothing if this object has already ended the transaction.

        Raises:
            NoSuchTransactionError: A transaction from `resume` is no longer open. It may have been
                committed.

        Example:
            txn = await client.kv.begin("{a}")
            await txn.rollback()
        """
        if self._ended:
            return
        self._ended = True
        await await_claims(self._caller(), self._id)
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
        encoded = encode_key(self._namespace, key)
        self._routing.locate(bytes(encoded))  # The node refuses a key of another partition.
        return encoded

    def _claim_outbox(self) -> None:
        """Nobody else can commit until the program knows the id."""
        has_writes = self._unsent_messages is not None and self._unsent_messages._size > 0
        is_open = not (self._ended or self._commit_asked)
        if has_writes and is_open and self._is_id_known and self._claim is None:
            self._claim = OutboxClaim(self._caller, self._namespace, self._partition, self._id)

    def _here(self, options: _O) -> _O:
        if options.namespace is not None and options.namespace.encode() != self._namespace:
            raise ValidationError(
                f"namespace {options.namespace!r} cannot be used: a transaction has one "
                f"namespace, here {self._namespace.decode()!r}"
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
            raise TxnFinishedError(
                "the commit was already sent, so the transaction's outbox accepts no more writes"
            )

    def _refuse(self, operation: str) -> NoReturn:
        self._check_open()
        raise TxnUnsupportedOpError(f"{operation} cannot be part of a transaction")

    async def _write(self, body: Body) -> Result:
        return await self._caller().call(body, partition=self._partition, is_write=True)

    async def _read(self, body: Body) -> Result:
        return await self._caller().call(body, partition=self._partition)
