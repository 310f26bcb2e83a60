"""Key-value operations, available as `client.kv`."""

import asyncio
import json
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterable, Mapping, Sequence
from functools import partial
from typing import TypeVar, Unpack, cast

from flo._kv_batches import BatchWriter
from flo._kv_reads import KeyReader
from flo._kv_transact import Attempts
from flo._kv_watch import START, KeyWatcher, places_after
from flo._rpc.caller import RpcCaller
from flo._util.counters import marked
from flo._validation.checks import whole
from flo._validation.keywords import merged
from flo._validation.kv_arguments import (
    cas_of,
    incr_options,
    incr_with,
    put_with,
    ttl_of,
    wait_ms_of,
)
from flo._validation.names import (
    encode_key,
    encode_namespace,
    encode_prefix,
    encode_text,
)
from flo._validation.payloads import payload_of
from flo.argument_types import Duration, Payload
from flo.exceptions import (
    BadRequestError,
    NoSuchTransactionError,
    NotFoundError,
    ProtocolError,
    ValidationError,
)
from flo.keywords import (
    DeleteKeywords,
    ExistsKeywords,
    ExpireKeywords,
    GetKeywords,
    HistoryKeywords,
    IncrKeywords,
    MGetKeywords,
    NamespaceKeyword,
    PlainPutKeywords,
    PutKeywords,
    RangeKeywords,
    ScanKeywords,
)
from flo.kv_serializable import SerializableTransaction
from flo.kv_txn import Transaction
from flo.kv_txn_block import TransactionBlock
from flo.kv_types import KVChange
from flo.types import (
    DeleteOptions,
    GetJsonResult,
    GetOptions,
    GetResult,
    HistoryOptions,
    IncrResult,
    KVBeginResult,
    KVExistsOptions,
    KVExpireOptions,
    KVIncrOptions,
    KVJsonOptions,
    KVMGetOptions,
    MGetEntry,
    PutOptions,
    PutResult,
    ScanOptions,
    ScanResult,
    VersionEntry,
    WaitFor,
)
from flo.wire.counters import COUNTER_BYTES, is_decimal, is_text, number_of
from flo.wire.kv.scan import cursor_at
from flo.wire.limits import (
    HISTORY_ENTRIES_MAX,
    JSON_PATH_BYTES_MAX,
    V1_SCAN_LIMIT_MAX,
    V2_SCAN_LIMIT_MAX,
)
from flo.wire.messages.core import (
    Counter,
    Deleted,
    Exists,
    KvDelete,
    KvExists,
    KvExpire,
    KvGet,
    KvPut,
    KvScan,
    Stored,
    Value,
)
from flo.wire.messages.kv import (
    History,
    KvHistory,
    KvJsonDelete,
    KvJsonGet,
    KvJsonSet,
    TxnBegin,
    TxnBegun,
)
from flo.wire.messages.kv_watch import KvDeletePrefix, KvPrefixDeleted, KvTtl, KvTtlLeft, KvWatch
from flo.wire.status import Ran, Reason
from flo.wire.tuples import build

_DELETES_AT_ONCE = 512

_T = TypeVar("_T")


class KVOperations:
    """Key-value operations, available as `client.kv`.

    A write is durable on a majority of replicas when it returns, and executes exactly once, even if
    the client retries it. Reads see every write that returned before they began, unless they set
    `stale`. Any request can raise a `FloError`, whose `outcome` says whether a write may have been
    applied. A duration is a `timedelta`, text such as "2s", or a number: seconds, or milliseconds
    if its name ends in `_ms`.

    Example:
        await client.kv.put("greeting", b"hello")
        print(await client.kv.exists("greeting"))  # True
    """

    def __init__(self, caller: Callable[[], RpcCaller], namespace: bytes) -> None:
        self._caller = caller
        self._default_namespace = namespace

    async def get(
        self,
        key: str | bytes,
        options: GetOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
        **keywords: Unpack[GetKeywords],
    ) -> GetResult | None:
        """Reads a key's value and version.

        Args:
            key: The key. Text is encoded as UTF-8.
            options: The keywords as an object.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.
            **keywords: `namespace`, `stale`, `wait` and `wait_for`. With `wait`, the call waits
                until the key exists or, with `WaitFor.CHANGE`, until its version changes. The wait
                is added to the time limit.

        Returns:
            A `GetResult`, or None if the key does not exist or the wait timed out.

        Raises:
            ValidationError: The key is invalid, or `stale` is combined with `wait`.

        Example:
            await client.kv.put("user:7", b"Ada")
            found = await client.kv.get("user:7")
            print(found.value)  # b'Ada'
        """
        namespace, wait_ms, wait_for_change, stale = self._default_namespace, 0, False, False
        if options is not None or keywords:
            options = merged(options, GetOptions, keywords)
            namespace = self._namespace(options.namespace)
            wait_ms = wait_ms_of(options.wait_ms)
            wait_for_change = options.wait_for == WaitFor.CHANGE
            stale = options.stale
            if stale and wait_ms:
                raise ValidationError("a stale get cannot wait: leave out stale or wait_ms")
        caller = self._caller()
        encoded = encode_key(namespace, key)
        try:
            result = await caller.call(
                build(KvGet, (namespace, encoded, wait_ms, wait_for_change, None, None)),
                partition=None if stale else caller.partition_of(namespace, encoded),
                timeout_ms=timeout_ms,
                wait_ms=wait_ms,
                stale=stale,
            )
        except NotFoundError as error:
            if error.reason is not Reason.NOT_FOUND:
                raise
            return None
        version, value, is_counter = cast(Value, result)
        return marked(GetResult(value, version), is_counter=is_counter)

    async def put(
        self,
        key: str | bytes,
        value: Payload,
        options: PutOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
        **keywords: Unpack[PutKeywords],
    ) -> PutResult:
        """Stores a value under a key.

        A bytearray or memoryview is stored like bytes, and JSON without spaces. A value that JSON
        would change, such as a `SecretStr`, raises ValidationError.

        Args:
            key: The key. Text is encoded as UTF-8.
            value: Bytes, text (stored as UTF-8), or any other value (stored as JSON).
            options: The keywords as an object.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.
            **keywords: `ttl` (default: no expiry), `condition`, `cas_version` and `namespace`.

        Returns:
            A `PutResult` with the key's new `version`.

        Raises:
            ConflictError: `cas_version` is not the key's version, or `condition` does not hold.

        Example:
            stored = await client.kv.put("user:7", b"Ada")
            # Only if nobody has written in between:
            await client.kv.put("user:7", b"Ada L.", cas_version=stored.version)
        """
        value = payload_of(value, "value")
        namespace = self._default_namespace
        if options is not None or keywords:
            options = merged(options, PutOptions, keywords)
            namespace = self._namespace(options.namespace)
        encoded = encode_key(namespace, key)
        body = (
            build(KvPut, (namespace, encoded, value, None, False, False, None, None, None))
            if options is None
            else put_with(namespace, encoded, value, options)
        )
        caller = self._caller()
        stored = await caller.call(
            body,
            partition=caller.partition_of(namespace, encoded),
            is_write=True,
            timeout_ms=timeout_ms,
        )
        return PutResult(cast(Stored, stored).version or 0)

    async def delete(
        self,
        key: str | bytes,
        options: DeleteOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
        **keywords: Unpack[DeleteKeywords],
    ) -> bool:
        """Deletes a key.

        Args:
            key: The key. Text is encoded as UTF-8.
            options: The keywords as an object.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.
            **keywords: `cas_version` (the version that the key must have) and `namespace`.

        Returns:
            Whether the key existed.

        Raises:
            ConflictError: `cas_version` is not the key's version.

        Example:
            print(await client.kv.delete("user:7"))  # False
        """
        given = merged(options, DeleteOptions, keywords)
        namespace = self._namespace(given.namespace)
        encoded = encode_key(namespace, key)
        caller = self._caller()
        deleted = await caller.call(
            KvDelete(namespace, encoded, cas_of(given.cas_version)),
            partition=caller.partition_of(namespace, encoded),
            is_write=True,
            timeout_ms=timeout_ms,
        )
        return bool(cast(Deleted, deleted).existed)

    async def mget(
        self,
        keys: Sequence[str | bytes],
        options: KVMGetOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
        **keywords: Unpack[MGetKeywords],
    ) -> list[MGetEntry]:
        """Reads several keys.

        Each value is current. Up to 256 keys and 8 MiB take one request, which reads the keys of a
        partition at one moment. More are split into several requests, and read at several moments.

        Args:
            keys: Any number of keys.
            options: The keywords as an object.
            timeout_ms: Time limit of each request in milliseconds. Default: the client's.
            **keywords: `split` (False refuses what one request cannot hold), `stale` (let any
                replica respond) and `namespace`.

        Returns:
            One `MGetEntry` per key, in the same order. `found` is False for a missing key.

        Example:
            for entry in await client.kv.mget(["user:7", "user:8"]):
                print(entry.key, entry.value if entry.found else "is missing")
        """
        if not keys:
            return []
        given = merged(options, KVMGetOptions, keywords)
        namespace = self._namespace(given.namespace)
        encoded = [encode_key(namespace, key) for key in keys]
        reader = KeyReader(self._caller(), namespace, timeout_ms, stale=given.stale)
        return await (reader.read_all(encoded) if given.split else reader.read(encoded))

    async def put_many(
        self,
        items: Mapping[str, Payload]
        | Mapping[bytes, Payload]
        | Iterable[tuple[str | bytes, Payload]],
        *,
        timeout_ms: Duration | None = None,
        **keywords: Unpack[PlainPutKeywords],
    ) -> int:
        """Stores any number of keys, up to 512 or 4 MiB at a time. It is not atomic.

        Args:
            items: A dict, or (key, value) pairs, which are read as they are needed.
            timeout_ms: Time limit of each put in milliseconds. Default: the client's.
            **keywords: `ttl` (default: no expiry) and `namespace`.

        Returns:
            The number of items.

        Raises:
            PutManyError: A put has failed. The error tells the outcome of each item.

        Example:
            print(await client.kv.put_many({f"price:{n}": n for n in range(3)}))  # 3
        """
        writer = self._batch_writer(timeout_ms, keywords)
        for batch in writer.batches(items):
            await writer.write(batch)
        return writer.count

    async def items(
        self,
        prefix: str | bytes = "",
        *,
        timeout_ms: Duration | None = None,
        **keywords: Unpack[RangeKeywords],
    ) -> AsyncGenerator[MGetEntry, None]:
        """Yields the keys with a prefix and their values, in byte order, without Redis collections.

        Keys written or deleted meanwhile may or may not appear; every other key appears once.

        Args:
            prefix: The prefix. Default: all keys.
            timeout_ms: Time limit of each page in milliseconds. Default: the client's.
            **keywords: `start` (the first key), `stale` and `namespace`.

        Example:
            await client.kv.put("stock:tea", 4)
            async for entry in client.kv.items("stock:"):
                print(entry.key, entry.into(int))  # stock:tea 4
        """
        async for page in self._pages(prefix, timeout_ms, keywords, values=True):
            for entry in page.entries:
                if entry.found:
                    yield entry

    async def keys(
        self,
        prefix: str | bytes = "",
        *,
        timeout_ms: Duration | None = None,
        **keywords: Unpack[RangeKeywords],
    ) -> AsyncGenerator[str, None]:
        """Yields the keys with a prefix, like `items`, without reading their values.

        Args:
            prefix: The prefix. Default: all keys.
            timeout_ms: Time limit of each page in milliseconds. Default: the client's.
            **keywords: `start` (the first key), `stale` and `namespace`.

        Example:
            await client.kv.put("stock:tea", 4)
            async for key in client.kv.keys("stock:"):
                print(key)  # stock:tea
        """
        async for page in self._pages(prefix, timeout_ms, keywords, values=False):
            for name in page.names:
                yield name

    async def scan(
        self,
        prefix: str | bytes = "",
        options: ScanOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
        **keywords: Unpack[ScanKeywords],
    ) -> ScanResult:
        """Lists one page of keys in byte order, optionally with their values. `items` reads all.

        Any page may hold fewer names than `limit`. Keys written or deleted between pages may or may
        not appear; every other key appears exactly once.

        Args:
            prefix: List only keys with this prefix. Default: all keys.
            options: The keywords as an object.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.
            **keywords: `limit` (1 to 1,024, default 1,024), `cursor`, `values`, `start` (the first
                key), `stale` and `namespace`.

        Returns:
            A `ScanResult` with `names`, their `entries` if requested, and the next `cursor`.

        Example:
            page = await client.kv.scan("user:", limit=20)
            if page.has_more:
                page = await client.kv.scan("user:", limit=20, cursor=page.cursor)
        """
        given = merged(options, ScanOptions, keywords)
        if not 1 <= given.limit <= V2_SCAN_LIMIT_MAX:
            raise ValidationError(f"scan limit of {given.limit}: must be 1 to {V2_SCAN_LIMIT_MAX}")
        namespace = self._namespace(given.namespace)
        start = b"" if given.start is None else encode_prefix(namespace, given.start, "start")
        body = KvScan(
            namespace,
            encode_prefix(namespace, prefix),
            min(given.limit, V1_SCAN_LIMIT_MAX),
            given.cursor or (cursor_at(start) if start else b""),
            keys_only=not given.values,
        )
        return await KeyReader(self._caller(), namespace, timeout_ms, stale=given.stale).scan(body)

    async def incr(
        self,
        key: str | bytes,
        options: int | KVIncrOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
        **keywords: Unpack[IncrKeywords],
    ) -> IncrResult:
        """Atomically adds to a signed 64-bit counter, which `counter` reads.

        A missing key starts at 0. An existing key keeps its expiry. The value is 8 bytes, little
        endian. Until the next `put`, results of `get`, `mget` and `history` have it in `counter`.
        An integer that `put` or a Redis client has stored counts too, and stays decimal text.

        Args:
            key: The key. Text is encoded as UTF-8.
            options: The amount to add, or the keywords as an object.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.
            **keywords: `delta` (default 1, may be negative), `ttl` (only for a new counter) and
                `namespace`.

        Returns:
            An `IncrResult` with the new `value` and `version`.

        Raises:
            ValidationError: The key is invalid, or `delta` exceeds 64 bits.
            BadRequestError: The value is not a counter, or the sum overflows.
            RequestTimeoutError: No response arrived in time. If `outcome` is "unknown", calling
                again may add twice.

        Example:
            print((await client.kv.incr("visits")).value)  # 1
            print((await client.kv.incr("visits", 5)).value)  # 6
        """
        given = incr_options(options, keywords)
        namespace = self._namespace(given.namespace)
        encoded = encode_key(namespace, key)
        body = incr_with(namespace, encoded, given)
        caller = self._caller()
        counter = await caller.call(
            body,
            partition=caller.partition_of(namespace, encoded),
            is_write=True,
            timeout_ms=timeout_ms,
        )
        version, value = cast(Counter, counter)
        return IncrResult(value or 0, version or 0)

    async def counter(
        self,
        key: str | bytes,
        options: GetOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
        **keywords: Unpack[GetKeywords],
    ) -> int | None:
        """Reads a counter, or an integer that `put` has stored, without changing it.

        Args:
            key: The key. Text is encoded as UTF-8.
            options: The keywords as an object.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.
            **keywords: `namespace`, `stale`, `wait` and `wait_for`, as for `get`.

        Returns:
            The counter's value, or None if the key does not exist.

        Raises:
            BadRequestError: The value is not a counter.

        Example:
            await client.kv.incr("logins")
            print(await client.kv.counter("logins"))  # 1
        """
        found = await self.get(key, options, timeout_ms=timeout_ms, **keywords)
        if found is None or found.counter is not None:
            return None if found is None else found.counter
        if is_decimal(found.value):
            return int(found.value)
        # Written before Flo 0.4.0, which is the first to mark counters.
        if len(found.value) == COUNTER_BYTES and not is_text(found.value):
            return number_of(found.value)
        raise BadRequestError(
            f"the value of {key!r} is not a counter: read it with get",
            reason=Reason.WRONG_TYPE,
            ran=Ran.NO,
        )

    async def expire(
        self,
        key: str | bytes,
        ttl_ms: Duration,
        options: KVExpireOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
        **keywords: Unpack[ExpireKeywords],
    ) -> None:
        """Sets or removes a key's time to live, without changing its version.

        Args:
            key: The key. Text is encoded as UTF-8.
            ttl_ms: Milliseconds from now until the key expires; 0 removes the expiry.
            options: The keywords as an object.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.
            **keywords: `cas_version` (the version that the key must have) and `namespace`.

        Raises:
            NotFoundError: The key does not exist.
            ConflictError: `cas_version` is not the key's version.

        Example:
            await client.kv.put("session:9", b"token")
            await client.kv.expire("session:9", 60_000)
        """
        ms = ttl_of(ttl_ms)
        given = merged(options, KVExpireOptions, keywords)
        namespace = self._namespace(given.namespace)
        encoded = encode_key(namespace, key)
        caller = self._caller()
        await caller.call(
            KvExpire(namespace, encoded, ms, cas_of(given.cas_version)),
            partition=caller.partition_of(namespace, encoded),
            is_write=True,
            timeout_ms=timeout_ms,
        )

    async def touch(
        self,
        key: str | bytes,
        ttl_ms: Duration,
        options: KVExpireOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
        **keywords: Unpack[ExpireKeywords],
    ) -> None:
        """Sets a key's time to live. Unlike `expire`, it rejects 0.

        Args:
            key: The key. Text is encoded as UTF-8.
            ttl_ms: Milliseconds from now until the key expires.
            options: The keywords as an object.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.
            **keywords: `cas_version` (the version that the key must have) and `namespace`.

        Raises:
            ValidationError: `ttl_ms` is 0 or invalid.
            NotFoundError: The key does not exist.
            ConflictError: `cas_version` is not the key's version.

        Example:
            await client.kv.put("session:9", b"token", ttl="1m")
            await client.kv.touch("session:9", 60_000)
        """
        ms = ttl_of(ttl_ms)
        if ms == 0:
            raise ValidationError("invalid ttl_ms of 0: use persist to clear a TTL")
        await self.expire(key, ms, options, timeout_ms=timeout_ms, **keywords)

    async def persist(
        self,
        key: str | bytes,
        options: KVExpireOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
        **keywords: Unpack[ExpireKeywords],
    ) -> None:
        """Removes a key's time to live, so that it never expires.

        Args:
            key: The key. Text is encoded as UTF-8.
            options: The keywords as an object.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.
            **keywords: `cas_version` (the version that the key must have) and `namespace`.

        Raises:
            NotFoundError: The key does not exist.
            ConflictError: `cas_version` is not the key's version.

        Example:
            await client.kv.put("session:9", b"token", ttl="1m")
            await client.kv.persist("session:9")
        """
        await self.expire(key, 0, options, timeout_ms=timeout_ms, **keywords)

    async def exists(
        self,
        key: str | bytes,
        options: KVExistsOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
        **keywords: Unpack[ExistsKeywords],
    ) -> bool:
        """Returns whether a key exists, without reading its value.

        Args:
            key: The key. Text is encoded as UTF-8.
            options: The keywords as an object.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.
            **keywords: `stale` (let any replica respond) and `namespace`.

        Example:
            print(await client.kv.exists("user:7"))  # False
        """
        given = merged(options, KVExistsOptions, keywords)
        namespace, stale = self._namespace(given.namespace), given.stale
        encoded = encode_key(namespace, key)
        caller = self._caller()
        answer = await caller.call(
            KvExists(namespace, encoded),
            partition=None if stale else caller.partition_of(namespace, encoded),
            timeout_ms=timeout_ms,
            stale=stale,
        )
        return cast(Exists, answer).exists

    async def ttl(
        self, key: str | bytes, *, namespace: str | None = None, timeout_ms: Duration | None = None
    ) -> int | None:
        """Returns a key's remaining time to live in milliseconds, or None if it never expires.

        Args:
            key: The key. Text is encoded as UTF-8.
            namespace: Overrides the client's namespace.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.

        Raises:
            NotFoundError: The key does not exist.

        Example:
            await client.kv.put("session:9", b"token", ttl="1m")
            print(await client.kv.ttl("session:9") > 50_000)  # True
        """
        space = self._namespace(namespace)
        encoded = encode_key(space, key)
        caller = self._caller()
        left = await caller.call(
            KvTtl(space, encoded),
            partition=caller.partition_of(space, encoded),
            timeout_ms=timeout_ms,
        )
        return cast(KvTtlLeft, left).left_ms

    async def delete_many(
        self,
        keys: Sequence[str | bytes],
        *,
        namespace: str | None = None,
        timeout_ms: Duration | None = None,
    ) -> int:
        """Deletes several keys. Not atomic: after an error, some may already be deleted.

        Args:
            keys: Any number of keys.
            namespace: Overrides the client's namespace.
            timeout_ms: Time limit of each request in milliseconds. Default: the client's.

        Returns:
            The number of keys that existed.

        Example:
            print(await client.kv.delete_many(["user:7", "user:8"]))  # 0
        """
        if isinstance(keys, str | bytes):
            raise ValidationError(f"invalid keys {keys!r}: expected a list of keys")
        space = self._namespace(namespace)
        encoded = [encode_key(space, key) for key in keys]
        caller = self._caller()

        async def delete(key: bytes) -> int:
            partition = caller.partition_of(space, key)
            deleted = await caller.call(
                KvDelete(space, key), partition=partition, is_write=True, timeout_ms=timeout_ms
            )
            return bool(cast(Deleted, deleted).existed)

        count = 0
        for start in range(0, len(encoded), _DELETES_AT_ONCE):
            some = encoded[start : start + _DELETES_AT_ONCE]
            count += _sum(await asyncio.gather(*map(delete, some), return_exceptions=True))
        return count

    async def delete_prefix(
        self,
        prefix: str | bytes,
        *,
        everything: bool = False,
        namespace: str | None = None,
        timeout_ms: Duration | None = None,
    ) -> int:
        """Deletes all keys with a prefix. Queues and streams are not affected.

        Keys are deleted in batches: those written meanwhile may remain, and after an error some may
        already be deleted.

        Args:
            prefix: The prefix. An empty one selects the whole namespace.
            everything: Must be True to allow an empty prefix.
            namespace: Overrides the client's namespace.
            timeout_ms: Time limit of each request in milliseconds. Default: the client's.

        Returns:
            The number of keys deleted.

        Example:
            await client.kv.put("session:9", b"token")
            print(await client.kv.delete_prefix("session:"))  # 1
        """
        space = self._namespace(namespace)
        encoded = encode_prefix(space, prefix, "prefix")
        if not encoded and not everything:
            raise ValidationError(
                "an empty prefix would delete all keys of the namespace: add everything=True if"
                " you mean that"
            )
        caller = self._caller()

        async def delete(partition: int) -> int:
            count, last = 0, b""
            while True:
                deleted = await caller.call(
                    KvDeletePrefix(partition, space, encoded, last),
                    partition=partition,
                    is_write=True,
                    timeout_ms=timeout_ms,
                )
                some, end = cast(KvPrefixDeleted, deleted)
                count += some
                if end is None:
                    return count
                last = end

        partitions = range(caller.partition_count)
        return _sum(await asyncio.gather(*map(delete, partitions), return_exceptions=True))

    async def watch(
        self,
        key: str | bytes | None = None,
        *,
        prefix: str | bytes | None = None,
        after: str | int | None = None,
        tail: bool = False,
        mark_current: bool = False,
        namespace: str | None = None,
    ) -> AsyncGenerator[KVChange, None]:
        """Yields the current state of a key, or of all keys with a prefix, and then each change.

        Rapid changes may be merged, but a key's latest state is always delivered. The watch
        survives outages while the client is open; only a permanent error ends it.

        One client can have tens of thousands of watches. They share one request to each partition,
        and a write costs only for the watches that it matches.

        After a long interruption, missed changes may no longer be retained. A prefix watch then
        yields an item with `compacted` set, followed by all current keys, also after a restore or
        rollback. The watch of one key then yields its state, even with a lower version.

        Args:
            key: The key to watch.
            prefix: The prefix to watch, instead of `key`.
            after: Yield only changes after this `KVChange.position` or, for one key, this version.
            tail: Skip the current state, and yield only changes after the first request.
            mark_current: Yield an item with `current` set once the current state has been
                delivered.
            namespace: Overrides the client's namespace.

        Raises:
            ValidationError: Both or neither of `key` and `prefix` are passed, or `tail` is combined
                with `after`.

        Example:
            await client.kv.put("config/color", b"blue")
            async for change in client.kv.watch(prefix="config/"):
                print(change.key, change.value)  # config/color b'blue'
                break
        """
        if (key is None) == (prefix is None):
            raise ValidationError("watch: pass either a key or a prefix")
        if tail and after is not None:
            raise ValidationError("watch: after and tail cannot be combined")
        space, caller = self._namespace(namespace), self._caller()
        if key is not None:
            name = encode_key(space, key)
            partitions = [caller.partition_of(space, name)]
        else:
            name = encode_prefix(space, prefix or b"", "prefix")
            partitions = list(range(caller.partition_count))
        places = places_after(after, len(partitions))
        requests = [
            KvWatch(partition, space, name, key is not None, None if tail else place)
            for partition, place in zip(partitions, places, strict=True)
        ]
        watch = KeyWatcher(self._caller, requests, mark_current=mark_current)
        try:
            # From within the first list of all keys, there is nothing to go on from.
            watch.begin(compacted=after is not None and START in places)
            while True:
                yield await watch.next()
        finally:
            await watch.end()

    async def history(
        self,
        key: str | bytes,
        options: HistoryOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
        **keywords: Unpack[HistoryKeywords],
    ) -> list[VersionEntry]:
        """Reads the latest versions of a key.

        A key retains up to 64 earlier versions within 64 KiB, unless its namespace sets another
        limit. Those of a deleted key are retained for up to an hour. Large values can shorten the
        list.

        Args:
            key: The key. Text is encoded as UTF-8.
            options: The keywords as an object.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.
            **keywords: `limit` (1 to 65, default 10) and `namespace`.

        Returns:
            The versions, newest first. Empty if the key was never written.

        Example:
            await client.kv.put("price", b"10")
            await client.kv.put("price", b"12")
            for entry in await client.kv.history("price", limit=5):
                print(entry.version, entry.at_ms, entry.value)
        """
        given = merged(options, HistoryOptions, keywords)
        if not 1 <= given.limit <= HISTORY_ENTRIES_MAX:
            raise ValidationError(
                f"history limit of {given.limit}: must be 1 to {HISTORY_ENTRIES_MAX}"
            )
        namespace = self._namespace(given.namespace)
        encoded = encode_key(namespace, key)
        caller = self._caller()
        try:
            history = await caller.call(
                KvHistory(namespace, encoded, given.limit),
                partition=caller.partition_of(namespace, encoded),
                timeout_ms=timeout_ms,
            )
        except NotFoundError:
            return []
        return [
            marked(VersionEntry(version, at_ms, value), is_counter=is_counter)
            for version, at_ms, value, is_counter in cast(History, history).entries
        ]

    async def json_get(
        self,
        key: str | bytes,
        path: str = "$",
        options: KVJsonOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
        **keywords: Unpack[NamespaceKeyword],
    ) -> GetJsonResult[object] | None:
        """Reads part of a JSON document.

        A name in single or double quotes may have any character, with the escapes of RFC 9535. Of
        fields with one name, the last counts. A byte-order mark is ignored. The result's `text` has
        the stored bytes, so no number is rounded.

        Args:
            key: The key. Text is encoded as UTF-8.
            path: `$` (the whole document), followed by any number of `.field`, `['field']` and
                `[index]`.
            options: The keywords as an object.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.
            **keywords: `namespace` (default: the client's).

        Returns:
            The parsed `value` and the key's `version`, or None if the key or path does not exist.

        Raises:
            BadRequestError: The key's value is not JSON.

        Example:
            await client.kv.json_set("user:7", "$", '{"name": "Ada", "tags": ["new"]}')
            found = await client.kv.json_get("user:7", "$.tags[0]")
            print(found.value)  # new
        """
        namespace = self._namespace(merged(options, KVJsonOptions, keywords).namespace)
        encoded = encode_key(namespace, key)
        caller = self._caller()
        try:
            result = await caller.call(
                KvJsonGet(namespace, encoded, _path(path)),
                partition=caller.partition_of(namespace, encoded),
                timeout_ms=timeout_ms,
            )
        except NotFoundError as error:
            if error.reason is not Reason.NOT_FOUND:
                raise
            return None
        version, document, _ = cast(Value, result)
        return GetJsonResult(_parsed(document), version, document)

    async def json_set(
        self,
        key: str | bytes,
        path: str,
        json_value: Payload,
        options: KVJsonOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
        **keywords: Unpack[NamespaceKeyword],
    ) -> PutResult:
        """Sets part of a JSON document.

        The path `$` replaces the document or creates the key. Any other path must exist, except
        that its last segment may be a new field or the next array index. The rest of the document
        and its time to live are preserved exactly, as are concurrent changes to other fields.

        Args:
            key: The key. Text is encoded as UTF-8.
            path: `$` (the whole document), followed by any number of `.field`, `['field']` and
                `[index]`.
            json_value: JSON text, or any other value to encode as JSON.
            options: The keywords as an object.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.
            **keywords: `namespace` (default: the client's).

        Returns:
            A `PutResult` with the key's new `version`.

        Raises:
            NotFoundError: The key or the path's parent does not exist.
            BadRequestError: The JSON is invalid. The message names the line and column.

        Example:
            await client.kv.json_set("user:7", "$", {"name": "Ada"})
            await client.kv.json_set("user:7", "$.name", '"Ada L."')
            await client.kv.json_set("user:7", "$.tags", '["new"]')
        """
        document = payload_of(json_value, "json_value")
        namespace = self._namespace(merged(options, KVJsonOptions, keywords).namespace)
        encoded = encode_key(namespace, key)
        caller = self._caller()
        stored = await caller.call(
            KvJsonSet(namespace, encoded, _path(path), document),
            partition=caller.partition_of(namespace, encoded),
            is_write=True,
            timeout_ms=timeout_ms,
        )
        return PutResult(cast(Stored, stored).version or 0)

    async def json_del(
        self,
        key: str | bytes,
        path: str = "$",
        options: KVJsonOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
        **keywords: Unpack[NamespaceKeyword],
    ) -> PutResult | None:
        """Deletes part of a JSON document. The default path, `$`, deletes the key.

        Args:
            key: The key. Text is encoded as UTF-8.
            path: `$` (the whole document), followed by any number of `.field`, `['field']` and
                `[index]`.
            options: The keywords as an object.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.
            **keywords: `namespace` (default: the client's).

        Returns:
            A `PutResult` with the new `version`, or None if the key was deleted.

        Raises:
            NotFoundError: The path does not exist.

        Example:
            await client.kv.json_set("user:7", "$", '{"name": "Ada", "age": 36}')
            await client.kv.json_del("user:7", "$.age")
            print((await client.kv.json_get("user:7")).value)  # {'name': 'Ada'}
        """
        namespace = self._namespace(merged(options, KVJsonOptions, keywords).namespace)
        encoded = encode_key(namespace, key)
        caller = self._caller()
        left = await caller.call(
            KvJsonDelete(namespace, encoded, _path(path)),
            partition=caller.partition_of(namespace, encoded),
            is_write=True,
            timeout_ms=timeout_ms,
        )
        version = cast(Stored, left).version
        return None if version is None else PutResult(version)

    async def transact(
        self,
        routing_key: str | bytes,
        function: Callable[[SerializableTransaction], Awaitable[_T]],
        *,
        timeout_ms: Duration | None = None,
    ) -> _T:
        """Runs a function as one serializable transaction, and returns its result.

        The writes and the outbox take effect once, at a moment when everything that the function
        has read still holds. If it no longer does, the function runs again, so it must have no
        effects except through `txn`. An exception from it changes nothing, and is raised only if
        the reads were consistent.

        Args:
            routing_key: Selects the partition, which must hold all keys of the transaction. Use the
                same `{tag}` in all of them.
            function: Gets a `SerializableTransaction`.
            timeout_ms: Time limit of all attempts together in milliseconds. Default: the client's.

        Raises:
            ConflictError: Others kept changing the keys until the time limit. Nothing was changed.
            FloError: If `outcome` is "unknown", the commit had no response in time. It takes effect
                once or not at all.

        Example:
            async def add_ten(txn) -> int:
                found = await txn.get("{bank}ada")
                balance = (int(found.value) if found else 0) + 10
                await txn.put("{bank}ada", str(balance))
                return balance

            print(await client.kv.transact("{bank}", add_ten))  # 10
        """
        return await self._attempts(routing_key, timeout_ms).run(function)

    def transaction(
        self, routing_key: str | bytes, *, timeout_ms: Duration | None = None
    ) -> TransactionBlock:
        """Returns a context manager that runs one transaction.

        The transaction begins on entry, commits on exit, and rolls back after an exception. The
        block raises the errors of `begin` and `commit`; after a ConflictError, nothing was changed.
        Its reads are not validated: use `transact` if a write depends on a read.

        Args:
            routing_key: Selects the partition, which must hold all keys of the transaction. Use the
                same `{tag}` in all of them.
            timeout_ms: Time limit of `begin` in milliseconds. Default: the client's.

        Example:
            async with client.kv.transaction("{order:7}") as txn:
                await txn.put("{order:7}:state", b"paid")
                await txn.incr("{order:7}:payments")
        """
        return TransactionBlock(partial(self.begin, routing_key, timeout_ms=timeout_ms))

    async def begin(
        self, routing_key: str | bytes, *, timeout_ms: Duration | None = None
    ) -> Transaction:
        """Begins a transaction that stays open until `commit` or `rollback`.

        Args:
            routing_key: Selects the partition, which must hold all keys of the transaction. Use the
                same `{tag}` in all of them.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.

        Returns:
            A `Transaction`. As a context manager it rolls back on exit, unless `commit` was called.
            Use `transaction` for a block that commits.

        Example:
            async with await client.kv.begin("{order:7}") as txn:
                await txn.put("{order:7}:state", b"paid")
                await txn.commit()
        """
        namespace = self._default_namespace
        encoded = encode_key(namespace, routing_key, "routing key")
        caller = self._caller()
        partition = caller.partition_of(namespace, encoded)
        # If a retry begins a second one, the first is unused and expires.
        begun = await caller.call(
            TxnBegin(namespace, encoded), partition=partition, timeout_ms=timeout_ms
        )
        opened = KVBeginResult(*cast(TxnBegun, begun))
        return Transaction(self._caller, namespace, partition, opened, routing_key=encoded)

    def resume(self, txn_id: int) -> Transaction:
        """Returns a handle to an open transaction, which another client may have begun.

        Sends no request: the first operation shows whether the transaction is still open. The
        handle uses this client's namespace. As a context manager it rolls back on exit, unless
        `commit` was called. If another object holds outbox writes, only that one can commit.

        Args:
            txn_id: The transaction's `id`.

        Raises:
            NoSuchTransactionError: The number cannot be a transaction id in this cluster.

        Example:
            begun = await client.kv.begin("{order:7}")
            await client.kv.resume(begun.id).put("{order:7}:state", b"paid")
            print((await client.kv.resume(begun.id).commit()).op_count)  # 1
        """
        whole("txn_id", txn_id)
        if not 0 < txn_id < 1 << 64:
            raise ValidationError(
                f"invalid transaction id {txn_id}: pass the id of a transaction from kv.begin"
            )
        caller = self._caller()
        # The upper 16 bits of an id are its partition.
        partition = txn_id >> 48
        if partition >= caller.partition_count:
            raise NoSuchTransactionError(
                f"there is no transaction {txn_id}", reason=Reason.NO_SUCH_TRANSACTION, ran=Ran.NO
            )
        opened = KVBeginResult(txn_id, 0)
        return Transaction(
            self._caller, self._default_namespace, partition, opened, is_resumed=True
        )

    def _batch_writer(self, timeout_ms: Duration | None, keywords: PlainPutKeywords) -> BatchWriter:
        options = merged(None, PutOptions, keywords) if keywords else None
        return BatchWriter(partial(self.put, options=options, timeout_ms=timeout_ms))

    async def _pages(
        self,
        prefix: str | bytes,
        timeout_ms: Duration | None,
        keywords: RangeKeywords,
        *,
        values: bool,
    ) -> AsyncGenerator[ScanResult, None]:
        if unknown := keywords.keys() - RangeKeywords.__optional_keys__:
            raise TypeError(
                f"unexpected keyword argument {min(unknown)!r}: use start, stale, namespace"
            )
        options = merged(ScanOptions(values=values), ScanOptions, keywords)
        while True:
            page = await self.scan(prefix, options, timeout_ms=timeout_ms)
            yield page
            if page.cursor is None:
                return
            options.cursor = page.cursor

    def _attempts(self, routing_key: str | bytes, timeout_ms: Duration | None) -> Attempts:
        return Attempts(self._caller, self._default_namespace, routing_key, timeout_ms)

    def _namespace(self, override: str | None) -> bytes:
        return self._default_namespace if override is None else encode_namespace(override)


def _sum(outcomes: list[int | BaseException]) -> int:
    """The sum of all counts. Raises the first error."""
    count = 0
    for each in outcomes:
        if isinstance(each, BaseException):
            raise each
        count += each
    return count


def _path(path: str) -> bytes:
    encoded = encode_text(path, "path")
    if len(encoded) > JSON_PATH_BYTES_MAX:
        raise ValidationError(
            f"path of {len(encoded)} bytes: at most {JSON_PATH_BYTES_MAX} allowed"
        )
    return encoded


def _parsed(document: bytes) -> object:
    try:
        value: object = json.loads(document)
    except ValueError as error:
        # A number with more digits than Python converts, which is still valid JSON.
        raise ProtocolError(f"the JSON in the response cannot be parsed: {error}") from error
    return value
