"""The calls that wait until a projection has applied an event."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import suppress

from cluster.engine.ironflow.calls import ApiError, Call, Message
from cluster.engine.ironflow.projections.views import core_of, here, mode_of, position_of_event
from flo._validation.checks import within
from flo.exceptions import NotFoundError, ValidationError
from flo.functions._sourcing.log import id_of, is_shared, sequence_of
from flo.functions._sourcing.projection_feed import CatchUpWaiter, key_of
from flo.functions._sourcing.projection_rows import MANAGED, SQL
from flo.wire.messages.stream import StreamId

ITEMS_MAX = 16
WAIT_MS_MAX = 60_000
STREAM_MS_MAX = 3_600_000
"""A longer timeout counts as these."""
_WAIT_MS = 30_000
_LOOK_MS = 1000
_SQL_LOOK_S = 0.05


async def catchup(call: Call, request: Message) -> Message:
    return await _wait(call, await _chase(call, request), _until(request, WAIT_MS_MAX))


async def catchup_batch(call: Call, request: Message) -> Message:
    items, until = request.get("items", ()), _until(request, WAIT_MS_MAX)
    within("the number of items", len(items), 1, ITEMS_MAX)

    async def result_of(item: Message) -> Message:
        try:
            return {"result": await _wait(call, await _chase(call, item), until)}
        except (ApiError, NotFoundError, ValidationError) as error:
            return {"error": str(error)}

    # They share the deadline, and a projection continues while another is waited for.
    return {"results": [await result_of(each) for each in items]}


async def for_event(call: Call, request: Message) -> Message:
    until = _until(request, WAIT_MS_MAX)
    target = await position_of_event(core_of(call), request.get("event_id", ""))
    chase = await _chase(call, {**request, "name": request.get("projection", "")}, target)
    return await _wait(call, chase, until)


async def catchup_stream(call: Call, request: Message) -> AsyncIterator[Message]:
    chase, until = await _chase(call, request), _until(request, STREAM_MS_MAX)
    loop, earlier, look_s = asyncio.get_running_loop(), None, 0.0
    while True:
        result = await _wait(call, chase, min(until, loop.time() + look_s))
        if result["caught_up"] or loop.time() >= until:
            yield {**result, "kind": "done"}
            return
        kind = "heartbeat" if result["current_seq"] == earlier else "progress"
        earlier, look_s = result["current_seq"], _LOOK_MS / 1000
        yield {**result, "kind": kind, "timed_out": False}


def _until(request: Message, most_ms: int) -> float:
    return (
        asyncio.get_running_loop().time() + min(request.get("timeout") or _WAIT_MS, most_ms) / 1000
    )


async def _chase(call: Call, request: Message, target: StreamId | None = None) -> CatchUpWaiter:
    core, key = core_of(call), request.get("partition", "")
    stored = await core.get(request.get("name", ""))
    if key and stored.definition.mode != MANAGED:
        message = (
            f"the projection {stored.definition.name!r} is not in managed mode, so it has no "
            "partitioned state: omit partition"
        )
        raise ApiError("failed_precondition", message, status=409)
    if target is None:
        target = id_of(sequence := within("min_seq", request.get("min_seq", 0), 0, 2**62))
        if is_shared(sequence):
            last = min((await core.log.info()).last, StreamId(target.timestamp_ms, 1 << 63))
            target = max(target, last)
    return CatchUpWaiter(core, stored, target, key_of(key) if key and stored.definition.key else "")


async def _wait(call: Call, chase: CatchUpWaiter, until: float) -> Message:
    """It looks once also if the time is over."""
    loop, has_arrived = asyncio.get_running_loop(), False
    with suppress(TimeoutError):
        async with asyncio.timeout_at(max(until, loop.time() + _LOOK_MS / 1000)):
            while True:
                chase.stored = await here(call, chase.core, chase.stored)
                has_arrived = await chase.has_arrived()
                if has_arrived or loop.time() >= until:
                    break
                await _next(chase, min(_LOOK_MS, 1 + int(1000 * (until - loop.time()))))
    behind = 0 if has_arrived else await chase.core.log.count(chase.position, chase.target)
    return {
        "caught_up": has_arrived,
        "timed_out": not has_arrived,
        "current_seq": sequence_of(chase.position),
        "target_seq": sequence_of(chase.target),
        "behind_by_events": behind,
        "rebuilding": chase.stored.progress.is_rebuilding,
        "mode": mode_of(chase.stored),
    }


async def _next(chase: CatchUpWaiter, wait_ms: int) -> None:
    definition = chase.stored.definition
    if chase.stored.progress.is_paused:
        message = f"the projection {definition.name!r} is paused: resume it"
        raise ApiError("failed_precondition", message, status=409)
    if definition.mode == SQL:
        await asyncio.sleep(_SQL_LOOK_S)
    await chase.wait(0 if definition.mode == SQL else wait_ms)
