"""Pages of the runs of several functions and partitions, newest first.

A cursor has the time and id of the last run that was told. Each *list*, the runs of one function in
one partition, is read on from there; the cursor also keeps the server's cursors of lists whose
first pages lie before it, so that late pages cost no more than early ones.
"""

from collections.abc import Awaitable, Callable
from functools import partial
from hashlib import blake2b
from struct import Struct
from typing import TypeAlias

from flo.functions._search.filters import RunFilter
from flo.functions._search.listing import read_page, sources_of
from flo.functions._store.gateway import Gateway
from flo.web._answers import malformed
from flo.wire.messages.run import RunPage, RunSummary

_MARK = Struct(">Q16s")
_HINT = Struct(">8sQ")
_HINTS_MAX = 256
_PAGE_MIN = 16

_Mark: TypeAlias = tuple[int, bytes]


async def page_of_runs(
    gateway: Gateway, wanted: RunFilter, limit: int, cursor: bytes
) -> tuple[list[RunSummary], bytes | None]:
    """Raises ProblemError, FloError."""
    mark, hints = _read(cursor)
    runs: list[RunSummary] = []
    for source in await sources_of(gateway, wanted):
        name = blake2b(b"%d/%s" % (source.partition, source.function), digest_size=8).digest()
        read = partial(read_page, gateway, wanted, source, limit=max(limit, _PAGE_MIN))
        found, hints[name] = await _older(read, hints.get(name, 0), mark, limit + 1)
        runs = sorted(runs + found, key=_mark_of, reverse=True)[: limit + 1]
    if len(runs) <= limit:
        return runs, None
    kept = [_HINT.pack(name, at) for name, at in hints.items() if at][:_HINTS_MAX]
    return runs[:limit], _MARK.pack(*_mark_of(runs[limit - 1])) + b"".join(kept)


async def _older(
    read: Callable[[int], Awaitable[RunPage]], cursor: int, mark: _Mark | None, count: int
) -> tuple[list[RunSummary], int]:
    """At least the `count` newest runs before the mark, and the cursor of the first one's page."""
    found: list[RunSummary] = []
    hint = cursor
    while True:
        runs, cursor, _ = await read(cursor)
        found += [each for each in runs if mark is None or _mark_of(each) < mark]
        if not found:
            hint = cursor or hint
        # Runs of one millisecond are ordered by id here, so all of the last one's are needed.
        is_enough = len(found) > count and found[-1].created_ms < found[count - 1].created_ms
        if not cursor or is_enough:
            return found, hint


def _mark_of(run: RunSummary) -> _Mark:
    return run.created_ms, run.run


def _read(cursor: bytes) -> tuple[_Mark | None, dict[bytes, int]]:
    if not cursor:
        return None, {}
    if len(cursor) < _MARK.size or (len(cursor) - _MARK.size) % _HINT.size:
        raise malformed("invalid cursor for listing runs: pass the previous page's cursor")
    return _MARK.unpack_from(cursor), dict(_HINT.iter_unpack(cursor[_MARK.size :]))
