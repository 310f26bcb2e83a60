"""Namespaces and their settings, reached as `client.namespaces`.

A namespace exists while it has keys, queues, streams or settings. Its keys live in all partitions,
so each partition has the settings.
"""

import asyncio
from collections.abc import Callable, Sequence
from typing import cast

from flo._rpc.caller import Caller
from flo._validation.checks import options_of, within
from flo._validation.names import decode_key, encode_namespace
from flo.argument_types import Duration
from flo.exceptions import FloError, UnavailableError, ValidationError
from flo.namespace_types import (
    NamespaceConfigureOptions,
    NamespaceInfo,
    NamespaceListOptions,
    NamespaceListResult,
)
from flo.wire.limits import NAMESPACES_MAX
from flo.wire.messages.kv import NamespaceList, NamespacePage, NamespaceSet
from flo.wire.status import Ran, Reason

HISTORY_BYTES_MAX = 1 << 40
"""More than 64 versions of any size take."""


class NamespaceOperations:
    """The operations on whole namespaces.

    Example:
        page = await client.namespaces.list()
        print([each.name for each in page.namespaces])
    """

    def __init__(self, caller: Callable[[], Caller]) -> None:
        self._caller = caller

    async def configure(
        self,
        name: str,
        options: NamespaceConfigureOptions,
        *,
        timeout_ms: Duration | None = None,
    ) -> None:
        """Changes the settings of a namespace in all partitions.

        `history_bytes` bounds what each key keeps of its earlier versions; with 0 it keeps none,
        and a deleted key nothing. Keys adapt to it with their next write. Raises UnavailableError,
        which names them, if some partitions could not be reached: repeat the call then.

        Example:
            small = NamespaceConfigureOptions(history_bytes=0)
            await client.namespaces.configure("cache", small)
        """
        given = options_of(options, NamespaceConfigureOptions)
        if given.history_bytes is None:
            raise ValidationError("no setting is given: set history_bytes")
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

    async def list(
        self, options: NamespaceListOptions | None = None, *, timeout_ms: Duration | None = None
    ) -> NamespaceListResult:
        """Returns one page of the namespaces that have anything, with their settings.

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
        f"namespace {name!r} has its new setting except in {lacking}: set it again. {first}",
        reason=Reason.LEADER_UNKNOWN,
        ran=Ran.UNKNOWN,
        retryable=True,
    ) from first
