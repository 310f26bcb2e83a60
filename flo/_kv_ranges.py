"""Time to live, and operations on many keys: a part of `client.kv`."""

import asyncio
from collections.abc import AsyncGenerator, Sequence
from typing import cast

from flo._kv_documents import DocumentOperations
from flo._kv_watch import START, Watch, places_after
from flo._validation.names import encode_key, encode_prefix
from flo.argument_types import Duration
from flo.exceptions import ValidationError
from flo.kv_types import KVChange
from flo.wire.messages.core import Deleted, KvDelete
from flo.wire.messages.kv_watch import KvDeletePrefix, KvPrefixDeleted, KvTtl, KvTtlLeft, KvWatch

_DELETES_AT_ONCE = 512


class RangeOperations(DocumentOperations):
    """The operations on many keys, and the one that tells how long a key lives."""

    async def ttl(
        self, key: str | bytes, *, namespace: str | None = None, timeout_ms: Duration | None = None
    ) -> int | None:
        """How many milliseconds a key still lives; None if it does not expire.

        Raises NotFoundError when the key does not exist.

        Example:
            await client.kv.put("session:9", b"token", PutOptions(ttl_ms=60_000))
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
        """Deletes any number of keys; returns how many existed.

        Each is deleted on its own, so after an error some are gone and others are not.

        Example:
            print(await client.kv.delete_many(["user:7", "user:8"]))  # 0
        """
        if isinstance(keys, str | bytes):
            raise ValidationError(f"keys of {keys!r}: give a list of keys")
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
        """Deletes all keys that begin with a prefix; returns how many there were.

        An empty prefix means the whole namespace, and needs `everything`. Keys are deleted in
        steps, each within the time-out: what is written meanwhile may stay, and after an error some
        keys are gone. Queues and streams stay.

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
        """Yields the present value of a key, then its changes, forever; or those of all keys with a
        prefix.

        Each change has the newest state of its key, so several quick changes may come as one; the
        last always comes. Goes on through any outage, as long as the client is open; only permanent
        refusals end it.

        after: the position of an earlier change, or for a key the version that is known; only what
        has changed since is told.
        tail: begins with what changes after the first question to the server.
        mark_current: adds an item, with `current` set, once everything present was told.

        After a long break, some changes may no longer be known. Then an item with `compacted` set
        says so, and all present keys follow; a key alone needs none.

        Example:
            await client.kv.put("config/color", b"blue")
            async for change in client.kv.watch(prefix="config/"):
                print(change.key, change.value)  # config/color b'blue'
                break
        """
        if (key is None) == (prefix is None):
            raise ValidationError("watch: give either a key or a prefix")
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
        watch = Watch(self._caller, requests, mark_current=mark_current)
        try:
            # From within the first list of all keys, there is nothing to go on from.
            watch.begin(compacted=after is not None and START in places)
            while True:
                yield await watch.next()
        finally:
            await watch.end()


def _sum(outcomes: list[int | BaseException]) -> int:
    """The sum of all counts. Raises the first error."""
    count = 0
    for each in outcomes:
        if isinstance(each, BaseException):
            raise each
        count += each
    return count
