"""The transaction that `client.kv.transact` passes to its function."""

from collections.abc import AsyncGenerator, Awaitable, Callable, Sequence
from typing import TypeAlias, Unpack

from flo._kv_acks import Acks
from flo._kv_read_set import Read, ReadSet
from flo._kv_txn_routing import TxnRouting
from flo._rpc.caller import RpcCaller
from flo._util.counters import marked
from flo._validation.keywords import merged
from flo._validation.kv_arguments import incr_options, incr_with, put_with, ttl_of
from flo._validation.names import decode_key, encode_key, encode_prefix
from flo._validation.payloads import payload_of
from flo.argument_types import Duration, Payload
from flo.exceptions import (
    BadRequestError,
    FloError,
    TransactionTooLargeError,
    TxnFinishedError,
    ValidationError,
)
from flo.functions._store.gateway import Gateway
from flo.functions.outbox import ROOM_BYTES, Outbox, UnsentMessages
from flo.keywords import TtlKeyword
from flo.queue_types import Message
from flo.stream_types import StreamRecord
from flo.types import GetResult, MGetEntry, PutOptions
from flo.wire.counters import COUNTER_BYTES, is_decimal, is_text, number_of
from flo.wire.messages.core import KvDelete, KvExpire, KvIncr, KvIncrTtl, KvPut
from flo.wire.messages.kv_ranges import RANGE_MARK, RANGES_MAX
from flo.wire.messages.run import ExpectedVersion, KvCommitIf, KvCommitWithOutbox
from flo.wire.status import Ran, Reason
from flo.wire.tuples import build

_Change: TypeAlias = KvPut | KvDelete | KvIncr | KvIncrTtl | KvExpire

_READS_MAX = _CHANGES_MAX = 256
_ACKS_MAX = _CHANGES_MAX - RANGES_MAX
_FRAMING_BYTES = 48
_NO_OPTIONS = (None, False, False, None, None, None)
_MISSING = Read(0, b"", False, 0)


class SerializableTransaction:
    """One attempt of the function that `client.kv.transact` runs.

    Its reads see its own writes, and each is validated at the commit. Its writes stay in this
    process until then. A read that fails ends the transaction, even if the function catches the
    error. All keys must be in the partition of the routing key, or `CrossShardError` is raised.

    Example:
        async def reserve(txn) -> bool:
            if await txn.exists("{show:7}seat:12"):
                return False
            await txn.put("{show:7}seat:12", "Ada")
            await txn.incr("{show:7}sold")
            return True

        print(await client.kv.transact("{show:7}", reserve))  # True
    """

    def __init__(
        self,
        caller: Callable[[], RpcCaller],
        namespace: bytes,
        partition: int,
        reads: ReadSet,
        fetch: Callable[[Sequence[bytes]], Awaitable[None]],
        *,
        routing: TxnRouting | None = None,
    ) -> None:
        self._caller = caller
        self._namespace = namespace
        self._routing = routing or TxnRouting(caller, namespace, partition, b"")
        self._partition = partition
        self._reads = reads
        self._fetch = fetch
        self._changes: dict[bytes, list[_Change]] = {}
        self._change_count = 0
        self._acks = Acks()
        self._unsent_messages: UnsentMessages | None = None
        self._failure: FloError | None = None
        self._ended = False

    @property
    def outbox(self) -> Outbox:
        """The `Outbox` for writes to any partition and for starting runs. These take effect once,
        if this attempt commits.
        """
        if self._unsent_messages is None:
            gateway = Gateway(self._caller, self._namespace)
            self._unsent_messages = UnsentMessages(gateway, self._check_open)
        return self._unsent_messages.outbox

    async def get(self, key: str | bytes) -> GetResult | None:
        """Reads a key. The transaction commits only if it is unchanged, or still missing.

        Args:
            key: A key in the transaction's partition.

        Returns:
            A `GetResult`, or None if the key does not exist. An uncommitted value has version 0.

        Example:
            async def name(txn) -> bytes:
                found = await txn.get("{user:7}name")
                return found.value if found else b"nobody"

            print(await client.kv.transact("{user:7}", name))  # b'nobody'
        """
        (found,) = await self._read([self._key(key)])
        return found

    async def mget(self, keys: Sequence[str | bytes]) -> list[MGetEntry]:
        """Reads several keys like `get`, but in one request.

        Args:
            keys: Keys in the transaction's partition.

        Returns:
            One `MGetEntry` per key, in the same order. `found` is False for a missing key.

        Example:
            async def free_seats(txn) -> list[str]:
                seats = await txn.mget(["{show:8}a", "{show:8}b"])
                return [seat.key for seat in seats if not seat.found]

            print(await client.kv.transact("{show:8}", free_seats))  # ['{show:8}a', '{show:8}b']
        """
        if isinstance(keys, str | bytes):
            raise ValidationError(f"invalid keys {keys!r}: expected a list of keys")
        encoded = [self._key(key) for key in keys]
        return list(map(_entry, encoded, await self._read(encoded)))

    async def items(self, prefix: str | bytes) -> AsyncGenerator[MGetEntry, None]:
        """Yields the keys with a prefix and their values, in byte order, without Redis collections.

        The transaction commits only if no such key has appeared, changed or gone, even if the loop
        ends early. It shows the transaction's own writes from before the loop.

        Args:
            prefix: A prefix that includes the transaction's `{tag}`; with one partition, any.

        Raises:
            TransactionTooLargeError: The range has more than 1,000 stored keys or 1 MiB, or the
                transaction reads more than 16 ranges.

        Example:
            async def book(txn) -> None:
                if len([seat async for seat in txn.items("{hall}seat:")]) < 100:
                    await txn.put("{hall}seat:ada", True)

            await client.kv.transact("{hall}", book)
        """
        for entry in await self._range(prefix):
            yield entry

    async def exists(self, key: str | bytes) -> bool:
        """Returns whether a key exists. It counts as a `get` of the key.

        Args:
            key: A key in the transaction's partition.

        Example:
            print(await client.kv.transact("{a}", lambda txn: txn.exists("{a}9")))  # False
        """
        return await self.get(key) is not None

    async def put(
        self,
        key: str | bytes,
        value: Payload,
        options: PutOptions | None = None,
        **keywords: Unpack[TtlKeyword],
    ) -> None:
        """Stores a value when the transaction commits.

        Args:
            key: A key in the transaction's partition.
            value: Bytes, text (stored as UTF-8), or any other value (stored as JSON).
            options: The keywords as an object.
            **keywords: `ttl` (default: no expiry).

        Raises:
            ValidationError: `condition` or `cas_version` is set. Read the key and test it instead.

        Example:
            await client.kv.transact("{a}", lambda txn: txn.put("{a}1", b"one"))
        """
        encoded, value = self._key(key), payload_of(value, "value")
        if options is None and not keywords:
            self._add(build(KvPut, (self._namespace, encoded, value, *_NO_OPTIONS)))
            return
        options = merged(options, PutOptions, keywords)
        namespace = options.namespace
        if namespace is not None and namespace.encode() != self._namespace:
            raise ValidationError(
                f"namespace {namespace!r} cannot be used: a transaction has one namespace, here "
                f"{self._namespace.decode()!r}"
            )
        put = put_with(self._namespace, encoded, value, options)
        if put.if_absent or put.if_present or put.cas is not None:
            raise ValidationError(
                "a put in transact takes no condition or cas_version: read the key with txn.get "
                "and test it, since every read is validated at the commit"
            )
        self._add(put)

    async def delete(self, key: str | bytes) -> None:
        """Deletes a key when the transaction commits.

        Args:
            key: A key in the transaction's partition.

        Example:
            await client.kv.transact("{a}", lambda txn: txn.delete("{a}1"))
        """
        self._add(KvDelete(self._namespace, self._key(key)))

    async def incr(self, key: str | bytes, delta: int = 1, *, ttl: Duration | None = None) -> None:
        """Adds to a counter when the transaction commits. It reads nothing, so it cannot conflict.

        If the key holds no counter, or the sum overflows, `transact` raises BadRequestError.

        Args:
            key: A key in the transaction's partition.
            delta: The amount to add (default 1, may be negative).
            ttl: The time to live of a new counter: seconds, or text such as "1m".

        Example:
            await client.kv.transact("{a}", lambda txn: txn.incr("{a}visits"))
        """
        options = incr_options(delta, {"ttl": ttl})
        self._add(incr_with(self._namespace, self._key(key), options))

    async def expire(self, key: str | bytes, ttl_ms: Duration) -> None:
        """Sets or removes a key's time to live when the transaction commits.

        If the key does not exist then, `transact` raises NotFoundError.

        Args:
            key: A key in the transaction's partition.
            ttl_ms: Milliseconds from the commit until the key expires; 0 removes the expiry.

        Example:
            await client.kv.put("{a}1", b"one")
            await client.kv.transact("{a}", lambda txn: txn.expire("{a}1", 60_000))
        """
        self._add(KvExpire(self._namespace, self._key(key), ttl_of(ttl_ms)))

    async def ack(self, message: Message | StreamRecord) -> None:
        """Acknowledges a message or record when the transaction commits.

        If it has since been delivered again or acknowledged, `transact` writes nothing and raises
        LeaseLostError. So the transaction takes effect once for each message. It needs level 21,
        and can acknowledge up to 240. In a handler, use it with `txn.outbox`, not `ctx.outbox`.

        Args:
            message: As a queue or consumer group in the transaction's partition delivered it.

        Example:
            await client.queue.enqueue("{hall}requests", "ada")
            (message,) = (await client.queue.dequeue("{hall}requests")).messages

            async def book(txn) -> None:
                await txn.incr("{hall}booked")
                await txn.ack(message)

            await client.kv.transact("{hall}", book)
        """
        self._check_open()
        self._acks.add(self._routing, self._namespace, message)
        if len(self._acks) > _ACKS_MAX:
            self._acks.popitem()
            raise _too_large(f"acknowledges more than {_ACKS_MAX} messages and records")

    async def _read(self, keys: list[bytes]) -> list[GetResult | None]:
        reads = self._reads
        # Another task of the function may write while this one waits.
        changes = {key: tuple(self._changes.get(key, ())) for key in keys}
        stored = [key for key, own in changes.items() if not own or not _replaces(own[0])]
        self._check_room(stored)
        if unknown := [key for key in stored if key not in reads.fetched]:
            await self._load(unknown)
            self._check_room(stored)
        for key in stored:
            reads.used[key] = reads.fetched[key]
        return [_after(reads.used.get(key, _MISSING), changes[key]) for key in keys]

    async def _range(self, given: str | bytes) -> list[MGetEntry]:
        self._check_open()
        reads, prefix = self._reads, bytes(encode_prefix(self._namespace, given, "prefix"))
        self._routing.check_prefix(prefix)
        changes = {key: own for key, own in self._changes.items() if key.startswith(prefix)}
        if prefix not in reads.fetched_ranges:
            await self._load([prefix + RANGE_MARK])
        if len(reads.used_ranges.keys() | {prefix}) > RANGES_MAX:
            raise _too_large(f"reads more than {RANGES_MAX} ranges")
        read = reads.used_ranges[prefix] = reads.fetched_ranges[prefix]
        return [
            _entry(key, found)
            for key in sorted(read.entries.keys() | changes)
            if (found := _after(read.entries.get(key, _MISSING), changes.get(key, ()))) is not None
        ]

    async def _load(self, names: list[bytes]) -> None:
        try:
            await self._fetch(names)
        except FloError as error:
            self._failure = self._failure or error
            raise
        self._check_open()

    def _updated(self) -> set[bytes]:
        """The keys and marked prefixes that it has both read and written."""
        return self._reads.used.keys() & self._changes.keys() | {
            prefix + RANGE_MARK
            for prefix in self._reads.used_ranges
            if any(key.startswith(prefix) for key in self._changes)
        }

    def _check_room(self, keys: list[bytes]) -> None:
        used = self._reads.used
        if len(used) + len(keys) > _READS_MAX and len(used.keys() | keys) > _READS_MAX:
            raise _too_large(f"reads more than {_READS_MAX} keys")

    def _add(self, change: _Change) -> None:
        own = self._changes.get(change.key, [])
        kept = [] if _replaces(change) else own
        count = self._change_count - len(own) + len(kept) + 1
        if count > _CHANGES_MAX:
            raise _too_large(f"makes more than {_CHANGES_MAX} changes")
        self._changes[change.key], self._change_count = [*kept, change], count

    async def _commit_request(self) -> KvCommitWithOutbox | KvCommitIf | None:
        """None if it has written nothing."""
        unsent = self._unsent_messages
        posts = () if unsent is None else await unsent.posts()
        if not self._changes and not posts and not self._acks:
            return None
        changes = tuple([change for own in self._changes.values() for change in own])
        expected = tuple([ExpectedVersion(k, read.version) for k, read in self._reads.used.items()])
        size = 0 if unsent is None else unsent._size
        for change in changes:
            size += len(change.key) + len(self._namespace) + _FRAMING_BYTES
            size += len(change.value) if isinstance(change, KvPut) else 0
        for key in (*self._reads.used, *self._reads.used_ranges):
            size += len(key) + _FRAMING_BYTES
        for origin, _ in self._acks.values():
            size += sum(map(len, origin)) + _FRAMING_BYTES
        if size > ROOM_BYTES:
            raise _too_large(f"has {size} bytes with its outbox, but at most {ROOM_BYTES} fit")
        commit = KvCommitWithOutbox(self._namespace, self._partition, expected, changes, posts)
        conditions = (*self._acks, *self._reads.range_conditions())
        return KvCommitIf(*commit, conditions) if conditions else commit

    def _key(self, key: str | bytes) -> bytes:
        self._check_open()
        if type(key) is bytes and key in self._reads.used:
            return key
        encoded = bytes(encode_key(self._namespace, key))
        if encoded not in self._reads.used:
            self._routing.check(encoded)
        return encoded

    def _check_open(self) -> None:
        if self._ended:
            raise TxnFinishedError(
                "this attempt of the transaction has ended: use txn only until its function returns"
            )


def _entry(key: bytes, found: GetResult | None) -> MGetEntry:
    if found is None:
        return MGetEntry(decode_key(key), b"", 0, False)
    entry = MGetEntry(decode_key(key), found.value, found.version, True)
    return marked(entry, is_counter=found._is_counter)


def _replaces(change: _Change) -> bool:
    return isinstance(change, KvPut | KvDelete)


def _after(read: Read, changes: Sequence[_Change]) -> GetResult | None:
    """The key as the commit would leave it."""
    version, is_counter = read.version, read.is_counter
    value = read.value if version else None
    for change in changes:
        if isinstance(change, KvIncr | KvIncrTtl):
            version, (value, is_counter) = 0, _sum(value, is_counter, change)
        elif not isinstance(change, KvExpire):
            version, is_counter = 0, False
            value = change.value if isinstance(change, KvPut) else None
    return None if value is None else marked(GetResult(value, version), is_counter=is_counter)


def _sum(value: bytes | None, is_counter: bool, incr: KvIncr | KvIncrTtl) -> tuple[bytes, bool]:
    """The new value, and whether it has the mark of a counter."""
    name = repr(decode_key(incr.key[:64]))
    value = bytes(COUNTER_BYTES) if value is None else value
    stays_text = not is_counter and is_decimal(value)
    if not (is_counter or stays_text) and (len(value) != COUNTER_BYTES or is_text(value)):
        raise BadRequestError(
            f"the value of {name} is not a counter: use another key, or delete this one first",
            reason=Reason.WRONG_TYPE,
            ran=Ran.NO,
        )
    total = (int(value) if stays_text else number_of(value)) + incr.delta
    try:
        packed = total.to_bytes(COUNTER_BYTES, "little", signed=True)
    except OverflowError:
        raise BadRequestError(
            f"the counter {name} would overflow the signed 64-bit range",
            reason=Reason.OUT_OF_RANGE,
            ran=Ran.NO,
        ) from None
    return (b"%d" % total, False) if stays_text else (packed, True)


def _too_large(what: str) -> TransactionTooLargeError:
    return TransactionTooLargeError(
        f"the transaction {what}: split it", reason=Reason.TXN_TOO_LARGE, ran=Ran.NO
    )
