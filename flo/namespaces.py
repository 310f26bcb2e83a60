"""Namespaces and their settings, available as `client.namespaces`.

A namespace exists while it has keys, queues, streams or settings. Its keys are spread over all
partitions, so each partition stores a copy of the settings.
"""

import asyncio
from collections.abc import Callable, Sequence
from typing import cast

from flo._rpc.caller import RpcCaller
from flo._validation.checks import options_of, within
from flo._validation.names import decode_key, encode_namespace
from flo.argument_types import Duration
from flo.exceptions import FloError, UnavailableError, ValidationError
from flo.namespace_types import (
    NamespaceConfigureOptions,
    NamespaceInfo,
    NamespaceListOptions,
    NamespaceListResult,
    NamespaceUsage,
    NamespaceUsageResult,
)
from flo.wire.limits import NAMESPACES_MAX, QUOTA_MAX
from flo.wire.messages.kv import NamespaceList, NamespacePage, NamespaceSet
from flo.wire.messages.usage import (
    NamespaceSetLimit,
    NamespaceUsageEntry,
    NamespaceUsageRead,
    PartitionUsage,
)
from flo.wire.status import Ran, Reason

HISTORY_BYTES_MAX = 1 << 40
"""The upper limit of `history_bytes`: enough for 64 versions of the largest value."""
_RECOUNT_PAUSES_S = (0.0, 0.05, 0.05, 0.1, 0.2, 0.4, 0.4, 0.8)


class NamespaceOperations:
    """Settings, limits and usage of namespaces, available as `client.namespaces`.

    Example:
        page = await client.namespaces.list()
        print([each.name for each in page.namespaces])
    """

    def __init__(self, caller: Callable[[], RpcCaller]) -> None:
        self._caller = caller

    async def configure(
        self,
        name: str,
        options: NamespaceConfigureOptions,
        *,
        timeout_ms: Duration | None = None,
    ) -> None:
        """Changes the settings of a namespace in all partitions.

        Args:
            name: The namespace's name.
            options: `history_bytes` limits the earlier versions that each key retains, from its
                next write on. With 0, keys retain no history, and deleted keys retain nothing.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.

        Raises:
            ValidationError: `history_bytes` is missing or out of range.
            UnavailableError: The partitions named in the message were unreachable. Repeat the call.

        Example:
            small = NamespaceConfigureOptions(history_bytes=0)
            await client.namespaces.configure("cache", small)
        """
        given = options_of(options, NamespaceConfigureOptions)
        if given.history_bytes is None:
            raise ValidationError("no setting was passed: set history_bytes")
        history_bytes = within("history_bytes", given.history_bytes, 0, HISTORY_BYTES_MAX)
        namespace = encode_namespace(name)
        caller = self._caller()
        count = caller.partition_count
        outcomes = await asyncio.gather(
            *(
                caller.call(
                    NamespaceSet(partition, namespace, history_bytes),
                    partition=partition,
                    timeout_ms=timeout_ms,
                )
                for partition in range(count)
            ),
            return_exceptions=True,
        )
        _raise_failures(name, outcomes)

    async def set_limit(
        self, name: str, *, max_bytes: int, timeout_ms: Duration | None = None
    ) -> None:
        """Sets an approximate limit on the size of a namespace.

        At the limit, writes that add data raise RateLimitedError. Requires the `admin` permission
        in all namespaces.

        Args:
            name: The namespace's name.
            max_bytes: The limit in bytes; 0 removes it.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.

        Raises:
            UnavailableError: Some partitions were unreachable. Repeat the call.

        Example:
            await client.namespaces.set_limit("cache", max_bytes=10 << 30)
        """
        nbytes = within("max_bytes", max_bytes, 0, QUOTA_MAX)
        namespace, caller = encode_namespace(name), self._caller()
        calls = [
            caller.call(
                NamespaceSetLimit(namespace, it, nbytes), partition=it, timeout_ms=timeout_ms
            )
            for it in range(caller.partition_count)
        ]
        _raise_failures(name, await asyncio.gather(*calls, return_exceptions=True))

    async def usage(
        self, name: str | None = None, *, stale: bool = False, timeout_ms: Duration | None = None
    ) -> NamespaceUsageResult:
        """Returns the sizes and limits of namespaces, largest first.

        Nodes count in the background. The call waits up to 2 s for a count that includes all
        earlier writes, and then returns the latest one.

        Args:
            name: One namespace. Default: all that the API key may read.
            stale: Return the latest count without waiting.
            timeout_ms: Time limit of each request in milliseconds. Default: the client's.

        Example:
            for each in (await client.namespaces.usage()).namespaces:
                print(each.name, each.used_bytes, each.max_bytes)
        """
        namespace, caller = b"" if name is None else encode_namespace(name), self._caller()

        async def read(partition: int, least_index: int) -> PartitionUsage:
            body = NamespaceUsageRead(partition, namespace, least_index)
            result = await caller.call(body, partition=partition, timeout_ms=timeout_ms)
            return cast(PartitionUsage, result)

        async def count(partition: int) -> PartitionUsage:
            first = found = await read(partition, 0)
            for pause_s in _RECOUNT_PAUSES_S:
                if stale or found.counted_index >= first.applied_index:
                    break
                await asyncio.sleep(pause_s)
                found = await read(partition, first.applied_index)
            return found

        return _summed(await asyncio.gather(*map(count, range(caller.partition_count))))

    async def list(
        self, options: NamespaceListOptions | None = None, *, timeout_ms: Duration | None = None
    ) -> NamespaceListResult:
        """Lists one page of the namespaces that have data or settings, with their settings.

        Args:
            options: `limit` (1 to 1,000, default 100) and `cursor`.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.

        Example:
            for each in (await client.namespaces.list()).namespaces:
                print(each.name, each.history_bytes)
        """
        given = options_of(options, NamespaceListOptions)
        limit = within("limit", given.limit, 1, NAMESPACES_MAX)
        caller = self._caller()
        pages = await asyncio.gather(
            *(
                caller.call(
                    NamespaceList(partition, limit, given.cursor or b""),
                    partition=partition,
                    timeout_ms=timeout_ms,
                )
                for partition in range(caller.partition_count)
            )
        )
        return _merged(cast("Sequence[NamespacePage]", pages), limit)


def _summed(partitions: Sequence[PartitionUsage]) -> NamespaceUsageResult:
    shares: dict[bytes, list[NamespaceUsageEntry]] = {}
    for partition in partitions:
        for row in partition.namespaces:
            shares.setdefault(row.name, []).append(row)
    times = [each.counted_at_ms for each in partitions if each.counted_index]
    found: list[NamespaceUsage] = []
    for name, rows in shares.items():
        keys, queues, streams, runs = map(sum, zip(*(sizes for _, _, *sizes in rows), strict=True))
        sizes = (keys + queues + streams + runs, keys, queues, streams, runs)
        limits = [row.max_bytes for row in rows]
        limit, at_ms = max(limits), min(times, default=0)
        complete = not limit or limits.count(limit) == len(partitions)
        found.append(NamespaceUsage(decode_key(name), *sizes, limit or None, at_ms, complete))
    found.sort(key=lambda each: (-each.used_bytes, each.name))
    return NamespaceUsageResult(found, len(partitions) - len(times))


def _merged(pages: Sequence[NamespacePage], limit: int) -> NamespaceListResult:
    """The first namespaces of all partitions. Each has given its own first ones."""
    settings = [dict(page.entries) for page in pages]
    names = sorted({name for each in settings for name in each})
    found: list[NamespaceInfo] = []
    for name in names[:limit]:
        bounds = {each.get(name, page.default) for each, page in zip(settings, pages, strict=True)}
        history_bytes = max(bounds, key=lambda each: (each is None, each or 0))
        found.append(NamespaceInfo(decode_key(name), history_bytes, complete=len(bounds) == 1))
    more = len(names) > limit or any(page.more for page in pages)
    return NamespaceListResult(found, names[:limit][-1] if more else None)


def _raise_failures(name: str, outcomes: Sequence[object]) -> None:
    failed = {
        partition: outcome
        for partition, outcome in enumerate(outcomes)
        if isinstance(outcome, BaseException)
    }
    if not failed:
        return
    first = next(iter(failed.values()))
    if not isinstance(first, FloError) or not first.retryable:
        raise first
    numbers = ", ".join(map(str, failed))
    lacking = f"partition {numbers} of {len(outcomes)}"
    raise UnavailableError(
        f"the setting of namespace {name!r} was changed except in {lacking}: set it again. {first}",
        reason=Reason.LEADER_UNKNOWN,
        ran=Ran.UNKNOWN,
        retryable=True,
    ) from first
