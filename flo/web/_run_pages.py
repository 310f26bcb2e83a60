"""Pages of the runs of several functions and partitions, newest first.

A cursor has the time and id of the last run that was told. Each *list*, the runs of one function in
one partition, is read on from there; the cursor also keeps the server's cursors of lists whose
first pages lie before it, so that late pages cost no more than early ones.
"""

from collections.abc import Sequence
from hashlib import blake2b
from struct import Struct
from typing import TypeAlias

from flo.client import FloClient
from flo.functions._store.gateway import Gateway
from flo.functions.run_types import STATES
from flo.web._answers import malformed
from flo.wire.messages.run import RunList, RunSummary

_MARK = Struct(">Q16s")
_HINT = Struct(">8sQ")
_HINTS_MAX = 256
_PAGE_MIN = 16

_Mark: TypeAlias = tuple[int, bytes]


async def page_of_runs(
    client: FloClient, function: bytes, states: Sequence[str], limit: int, cursor: bytes
) -> tuple[list[RunSummary], bytes | None]:
    """Without `function` those of all. Raises ProblemError, FloError."""
    gateway = client.runs._gateway
    mark, hints = _read(cursor)
    numbers = [number for number, state in enumerate(STATES) if state in states or not states]
    lists = [
        (partition, each)
        for partition, found in enumerate(await client.runs._by_partition(function))
        for each in found
        if function in (b"", each.name)
    ]
    if function and not lists:
        raise gateway.undefined(function.decode())
    mask = sum(1 << number for number in numbers)
    runs: list[RunSummary] = []
    for partition, each in lists:
        if any(each.counts[number] for number in numbers):
            name = blake2b(b"%d/%s" % (partition, each.name), digest_size=8).digest()
            size = max(limit, _PAGE_MIN)
            body = RunList(gateway.namespace, partition, each.name, mask, hints.get(name, 0), size)
            found, hints[name] = await _older(gateway, body, mark, limit + 1)
            runs = sorted(runs + found, key=_mark_of, reverse=True)[: limit + 1]
    if len(runs) <= limit:
        return runs, None
    kept = [_HINT.pack(name, at) for name, at in hints.items() if at][:_HINTS_MAX]
    return runs[:limit], _MARK.pack(*_mark_of(runs[limit - 1])) + b"".join(kept)


async def _older(
    gateway: Gateway, body: RunList, mark: _Mark | None, count: int
) -> tuple[list[RunSummary], int]:
    """At least the `count` newest runs before the mark, and the cursor of the first one's page."""
    found: list[RunSummary] = []
    hint = body.cursor
    while True:
        runs, cursor = await gateway.ask(body, body.slot)
        found += [each for each in runs if mark is None or _mark_of(each) < mark]
        if not found:
            hint = cursor or hint
        # Runs of one millisecond are ordered by id here, so all of the last one's are needed.
        is_enough = len(found) > count and found[-1].created_ms < found[count - 1].created_ms
        if not cursor or is_enough:
            return found, hint
        body = body._replace(cursor=cursor)


def _mark_of(run: RunSummary) -> _Mark:
    return run.created_ms, run.run


def _read(cursor: bytes) -> tuple[_Mark | None, dict[bytes, int]]:
    if not cursor:
        return None, {}
    if len(cursor) < _MARK.size or (len(cursor) - _MARK.size) % _HINT.size:
        raise malformed("this is no cursor of runs: give that of the page before")
    return _MARK.unpack_from(cursor), dict(_HINT.iter_unpack(cursor[_MARK.size :]))
