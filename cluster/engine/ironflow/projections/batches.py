"""Hands batches of events to runners that take no lease, and stores what they make of them.

Such a runner is right only when it polls: it then keeps nothing between two batches, and applies
each to the state that comes with it. Its calls do not say who it is, so the batch that is out is
stored beside the progress, where every engine finds it. DESIGN.md has the rules.
"""

import asyncio
import json
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import NamedTuple

from cluster.engine.ironflow import dialects
from cluster.engine.ironflow.calls import ApiError, Call, Message
from cluster.engine.ironflow.projections import running
from cluster.engine.ironflow.projections.views import core_of
from cluster.engine.ironflow.values import stored as decoded
from flo.exceptions import ConflictError
from flo.functions._sourcing.log import START, sequence_of
from flo.functions._sourcing.projection_feed import FeedEvent, ProjectionFeed
from flo.functions._sourcing.projection_rows import (
    BATCH,
    GLOBAL,
    MANAGED,
    ProjectionStateRow,
    StoredProjection,
    state_change,
)
from flo.functions._sourcing.projections import ProjectionRepository
from flo.wire.messages.engine import SystemKeyChange
from flo.wire.messages.stream import StreamId, StreamRecord

HOLD_S = 45.0
"""How long a poll waits for events. The runner sleeps up to 10 s after an empty one, its process
cannot end during one, and proxies commonly allow 60 s."""
SAVE_MS = 10_000
ACK_MS = 20_000
"""After so long without a save or an acknowledgement, a batch is handed out again."""
_KEEP_MS = 86_400_000
_TRIES_SILENT = 2
"""One unanswered batch may be a worker's restart, so it is not reported."""


class DeliveredBatch(NamedTuple):
    """The batch that was handed out last."""

    life: str = ""
    key: str = GLOBAL
    """That of the state which its events change."""
    ends: tuple[StreamId, ...] = ()
    """The last event of each form in which it is still unanswered: whole, and cut to one event."""
    due_ms: int = 0
    tries: int = 0
    singly_to: StreamId = START
    """The end of an unanswered batch, up to which events go one at a time."""
    late_ms: int = 0
    """Until then a second answer may come to a batch that was handed out more than once."""

    def answered(self) -> "DeliveredBatch":
        late_ms = self.due_ms if self.tries > 1 else self.late_ms
        return DeliveredBatch(self.life, singly_to=self.singly_to, late_ms=late_ms)


def refuse_stream(call: Call, request: Callable[[], Message]) -> ApiError | None:
    if dialects.of_request(call.headers).reloads_projections or running.token_of(request()):
        return None
    return ApiError(
        "unimplemented",
        "streaming is not supported for this SDK version, whose projection runner miscounts "
        "streamed events: poll with runner.start(); createWorker falls back to polling "
        "automatically",
    )


async def poll(call: Call, request: Message) -> Message:
    if not _is_batched(call, request):
        return await running.poll(call, request)
    core, loop, limit = core_of(call), asyncio.get_running_loop(), running.limit_of(request)
    # A runner always gives the size. Any other caller just looks.
    until = loop.time() + (HOLD_S if "batch_size" in request else 0)
    seen: int | None = None
    while True:
        stored = await core.gateway.persist(lambda: running.held(core, request))
        if stored.progress.is_paused or _is_out(stored, core.gateway.now_ms()):
            if loop.time() < until:
                wait_ms = int(1000 * running.LOOK_S)
                seen = await core.changed(stored.definition.name, seen, wait_ms)
        else:
            with suppress(ConflictError):  # So state and events are those of one moment.
                if reply := await _next(call, core, stored, limit, loop.time() < until):
                    return reply
        if loop.time() >= until:
            return await _reply(core, stored, GLOBAL, [])


async def save(call: Call, request: Message) -> Message:
    if not _is_batched(call, request):
        return await running.save(call, request)
    core = core_of(call)
    position = await running.position_of(core, request)
    try:
        state = running.state_in(call, {"state": None, **request}, position)
    except ApiError as error:  # The runner logs only the status.
        await _complain(core, request, position, error.message)
        raise
    return await _answer(call, core, request, position, state)


async def ack(call: Call, request: Message) -> Message:
    if not _is_batched(call, request):
        return await running.ack(call, request)
    core = core_of(call)
    return await _answer(call, core, request, await running.position_of(core, request), None)


def _is_batched(call: Call, request: Message) -> bool:
    return not (dialects.of_request(call.headers).reloads_projections or running.token_of(request))


def _is_out(stored: StoredProjection, now_ms: int) -> bool:
    """Whether a response is awaited; also one from before a rebuild, which could otherwise pass for
    that of the next batch."""
    out = _handout_of(stored)
    return now_ms < out.due_ms or (out.life != stored.progress.life and now_ms < out.late_ms)


async def _next(
    call: Call, core: ProjectionRepository, stored: StoredProjection, limit: int, may_wait: bool
) -> Message | None:
    """The next batch, or None after passing over the events of others. Raises ConflictError."""
    loop, progress = asyncio.get_running_loop(), stored.progress
    out = _handout_of(stored)
    if out.life != progress.life:
        out = DeliveredBatch(progress.life)
    elif out.ends and out.ends[-1] > progress.position:
        out = out._replace(singly_to=max(out.singly_to, *out.ends))
    else:
        out = out.answered()
    limit = 1 if progress.position < out.singly_to else limit
    feed, position, until = (
        ProjectionFeed(stored.definition),
        progress.position,
        loop.time() + running.LOOK_S,
    )
    wait_ms = int(1000 * running.LOOK_S) if may_wait else 0
    while records := await core.log.wait(position, wait_ms):
        if items := _batch_of(feed, records, limit, stored.definition.mode == MANAGED):
            return await _hand_out(core, stored, out, items)
        position = records[-1].id
        if loop.time() >= until:
            break
    has_rebuilt = (
        progress.rebuild and progress.is_rebuilding and position >= progress.rebuild.target
    )
    if position > progress.position or has_rebuilt:
        await running.commit(call, core, stored, progress._replace(position=position))
    return None


def _batch_of(
    feed: ProjectionFeed, records: Iterable[StreamRecord], limit: int, is_managed: bool
) -> list[FeedEvent]:
    """The first events. A poll has capacity for one state, so they end where the key changes."""
    items: list[FeedEvent] = []
    for record in records:
        for item in feed.items((record,)):
            if is_managed and items and item.key != items[0].key:
                return items
            items.append(item)
        if len(items) == limit:
            break
    return items


async def _hand_out(
    core: ProjectionRepository,
    stored: StoredProjection,
    out: DeliveredBatch,
    items: list[FeedEvent],
) -> Message:
    progress, is_managed = stored.progress, stored.definition.mode == MANAGED
    key, event = items[0].key, items[0].event
    if out.tries >= _TRIES_SILENT and not progress.error:
        progress = progress._replace(
            error=f"event {event.id} ({event.name}) was delivered repeatedly, but the worker "
            "never finished it: look for 'Projection poll error' in the worker's log, "
            "and fix the handler"
        )
    # Other patterns of events may have put another key first.
    earlier = out.ends[:1] if out.key == key else ()
    out = out._replace(
        key=key,
        ends=tuple(dict.fromkeys((*earlier, items[-1].position))),
        due_ms=core.gateway.now_ms() + (SAVE_MS if is_managed else ACK_MS),
        tries=out.tries + 1,
    )
    reply = await _reply(core, stored, key, items)
    await core.commit(stored, progress, [_change(stored, out)])
    return reply


async def _reply(
    core: ProjectionRepository, stored: StoredProjection, key: str, items: list[FeedEvent]
) -> Message:
    events, state = list(map(running.event_message, items)), None
    if stored.definition.mode == MANAGED:
        state = await core.state(stored, key)
        if key != GLOBAL:  # The runner would start from the initial state.
            for event in events:
                event["metadata"]["__partition_key"] = event["metadata"].pop("__partition")
    return {
        "events": events,
        "current_state": state and decoded(state.data),
        "last_event_seq": sequence_of(stored.progress.position),
    }


async def _answer(
    call: Call,
    core: ProjectionRepository,
    request: Message,
    position: StreamId,
    state: ProjectionStateRow | None,
) -> Message:
    """A pause does not refuse it, since the effects of an external batch have happened."""
    while True:
        stored = await running.held(core, request)
        running.check_mode(stored, state is not None)
        progress, out = stored.progress, _handout_of(stored)
        is_current = out.life == progress.life
        if is_current and position <= progress.position:
            return {"ok": True}
        if position not in out.ends:
            raise _unwanted(stored)
        writes = [_change(stored, out.answered())]
        if is_current:
            progress = progress._replace(position=position, error="")
            writes += [state_change(stored, out.key, state)] if state else []
        with suppress(ConflictError):
            await running.commit(call, core, stored, progress, *writes)
            if not is_current:
                raise _unwanted(stored)
            return {"ok": True}


async def _complain(
    core: ProjectionRepository, request: Message, position: StreamId, error: str
) -> None:
    stored = await running.held(core, request)
    out = _handout_of(stored)
    if out.life == stored.progress.life and position in out.ends:
        with suppress(ConflictError):  # The batch comes again.
            await core.commit(stored, stored.progress._replace(error=error))


def _unwanted(stored: StoredProjection) -> ApiError:
    return ApiError(
        "aborted",
        f"the projection {stored.definition.name!r} was rebuilt, or delivered no batch that ends "
        "with this event: poll again",
    )


def _handout_of(stored: StoredProjection) -> DeliveredBatch:
    if stored.batch is None:
        return DeliveredBatch()
    out = DeliveredBatch(*json.loads(stored.batch.value))
    ends = tuple([StreamId(*each) for each in out.ends])
    return out._replace(ends=ends, singly_to=StreamId(*out.singly_to))


def _change(stored: StoredProjection, out: DeliveredBatch) -> SystemKeyChange:
    """It expires, and so may outlast its projection, as a save may."""
    return SystemKeyChange(stored.key(BATCH), json.dumps(out).encode(), _KEEP_MS)
