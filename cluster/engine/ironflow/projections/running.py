"""The calls of a projection's runner: its lease, the events that it gets, and what it saves.

A runner loads its state and then asks for the events behind the stored position, in two calls. A
save that it has given up on may land between them, or later, so two rules protect it. A lease that
has saved ends when its stream is opened again, after which the runner loads the state anew. And a
save does not outlast the next request for events.

From version 0.55 on a runner sends its `position`, and must be told where the events begin. It
raises that only to what it has saved or was told, so the stored position is never behind it.
"""

import asyncio
from collections.abc import AsyncIterator
from contextlib import suppress

from cluster.engine.ironflow.calls import ApiError, Call, Message, StreamBatch, invalid
from cluster.engine.ironflow.projections.views import core_of, sweep
from cluster.engine.ironflow.values import dump
from cluster.engine.ironflow.values import stored as decoded
from flo._validation.checks import within
from flo.exceptions import ConflictError
from flo.functions._sourcing import projection_leases as leases
from flo.functions._sourcing.log import before, id_of, is_shared, sequence_of
from flo.functions._sourcing.projection_feed import FeedEvent, ProjectionFeed, key_of
from flo.functions._sourcing.projection_rows import (
    EXTERNAL,
    GLOBAL,
    MANAGED,
    SQL,
    STATE_BYTES_MAX,
    ProjectionDefinition,
    ProjectionProgress,
    ProjectionStateRow,
    StoredProjection,
    state_change,
)
from flo.functions._sourcing.projections import ProjectionRepository
from flo.wire.limits import READ_LIMIT_MAX
from flo.wire.messages.engine import SystemKeyChange
from flo.wire.messages.stream import StreamId

LOOK_S = 0.5
"""How often a stream looks for a pause, a rebuild or another runner."""
HEARTBEAT_S = 15.0
_POLL_S = 2.0
"""How long a poll passes over the events of others."""
_BATCH = 100
_EVENT_ID_MAX = 255
_CLOCKS_MS = 1000


async def register(call: Call, request: Message) -> Message:
    mode = request.get("mode") or MANAGED
    if mode not in (MANAGED, EXTERNAL):
        raise invalid(f"invalid mode {mode!r:.80}: expected {MANAGED} or {EXTERNAL}")
    path = request.get("partition_key", "").removeprefix("$.").removeprefix("event.")
    if "[" in path or "*" in path or "$" in path:
        raise invalid(
            f"invalid partition_key {path!r:.80}: expected a plain path, such as $.data.customerId"
        )
    version = within("version", request.get("version") or 1, 1, 2**31 - 1)
    events = tuple(sorted(set(request.get("events", ()))))
    core = core_of(call)
    stored = await core.define(
        ProjectionDefinition(request.get("name", ""), events, mode, path, version)
    )
    sweep(call, core)
    return {"status": "active", "last_event_seq": sequence_of(stored.progress.position)}


async def acquire(call: Call, request: Message) -> Message:
    core, token = core_of(call), leases.new_token()
    stored = await leases.acquire(core, _runnable(await core.get(request.get("name", ""))), token)
    if stored is None:
        return {"granted": False}
    lease = {"token": token, "epoch": stored.progress.epoch}
    return {"granted": True, "lease": lease, "ttl": leases.LEASE_MS}


async def renew(call: Call, request: Message) -> Message:
    name, token = request.get("name", ""), token_of(request)
    if not token or not await leases.renew(core_of(call), name, token):
        raise _lost(name)
    return {"ttl": leases.LEASE_MS}


async def release(call: Call, request: Message) -> Message:
    if token := token_of(request):
        await leases.release(core_of(call), request.get("name", ""), token)
    return {}


async def poll(call: Call, request: Message) -> Message:
    core, loop = core_of(call), asyncio.get_running_loop()
    limit = limit_of(request)
    while True:
        stored = await held(core, request)
        progress, feed, items = (
            stored.progress,
            ProjectionFeed(stored.definition),
            list[FeedEvent](),
        )
        position, until = progress.position, loop.time() + _POLL_S
        while not (items or progress.is_paused or loop.time() >= until):
            if not (records := await core.log.read(position)):
                break
            items, position = feed.items(records)[:limit], records[-1].id
        state = await core.state(stored, GLOBAL)
        if items:
            progress = progress._replace(feeds=progress.feeds + 1)
        else:
            progress = progress._replace(position=position)
        with suppress(ConflictError):  # So state and events are those of one moment.
            if progress != stored.progress:
                await commit(call, core, stored, progress)
            return {
                "events": list(map(event_message, items)),
                "current_state": state and decoded(state.data),
                "last_event_seq": sequence_of(progress.position),
                "position": _floor_for(request, stored),
            }


async def stream(call: Call, request: Message) -> AsyncIterator[Message | StreamBatch]:
    core, loop = core_of(call), asyncio.get_running_loop()
    _check_whole(request)
    stored = opened = await _open(core, request)
    feed = ProjectionFeed(stored.definition)
    position = sent = stored.progress.position
    if (floor := _floor_for(request, stored)) is not None:
        yield {"kind": "open", "seq": floor}
    looked_s = spoke_s = loop.time()
    while True:
        if stored.progress.is_paused:
            await asyncio.sleep(LOOK_S)
        elif records := await core.log.wait(position, int(1000 * LOOK_S)):
            if items := feed.items(records):
                yield StreamBatch(list(map(event_message, items)))
                sent, spoke_s = items[-1].position, loop.time()
            position = records[-1].id
        if loop.time() - looked_s < LOOK_S:
            continue
        stored, looked_s = await core.gateway.persist(lambda: held(core, request)), loop.time()
        if _fence(stored) != _fence(opened):
            raise _lost(stored.definition.name)
        if sent <= stored.progress.position < position:  # No event of its own is in between.
            with suppress(ConflictError):
                await commit(call, core, stored, stored.progress._replace(position=position))
        if request.get("accept_heartbeats") and loop.time() - spoke_s >= HEARTBEAT_S:
            spoke_s = loop.time()
            yield {"kind": "heartbeat"}


def _floor_for(request: Message, stored: StoredProjection) -> int | None:
    """None for an earlier runner, which would take a frame about it for an event."""
    return sequence_of(stored.progress.position) if "position" in request else None


async def save(call: Call, request: Message) -> Message:
    core, key = core_of(call), key_of(request.get("partition_key", ""))
    position = await position_of(core, request)
    return await _advance(call, core, request, position, (key, state_in(call, request, position)))


def state_in(call: Call, request: Message, position: StreamId) -> ProjectionStateRow:
    data, event_id = dump(request.get("state", {})), request.get("last_event_id", "")
    if len(data) > STATE_BYTES_MAX:
        raise invalid(
            f"the state has {len(data)} bytes: at most {STATE_BYTES_MAX}. Split it with a"
            " partition key"
        )
    within("the length of last_event_id", len(event_id), 0, _EVENT_ID_MAX)
    return ProjectionStateRow(
        data, position, event_id, request.get("last_event_time", 0), call.gateway.now_ms()
    )


async def ack(call: Call, request: Message) -> Message:
    core = core_of(call)
    return await _advance(call, core, request, await position_of(core, request), None)


async def _advance(
    call: Call,
    core: ProjectionRepository,
    request: Message,
    position: StreamId,
    saved: tuple[str, ProjectionStateRow] | None,
) -> Message:
    stored = first = await held(core, request)
    while True:
        check_mode(stored, saved is not None)
        name, progress = stored.definition.name, stored.progress
        # Without a lease only this tells a runner of the former states from one of the new.
        is_early = progress.is_rebuilding and not (progress.feeds or progress.holder)
        if progress.is_paused or is_early or _fence(stored) != _fence(first):
            raise _lost(name)
        if saved and position <= progress.position and not await _is_newer(core, stored, *saved):
            return {"ok": True}
        writes = [state_change(stored, *saved)] if saved else []
        reached = max(position, progress.position)
        progress = progress._replace(position=reached, has_saved=True, error="")
        with suppress(ConflictError):
            await commit(call, core, stored, progress, *writes)
            return {"ok": True}
        stored = await held(core, request)


async def _is_newer(
    core: ProjectionRepository, stored: StoredProjection, key: str, state: ProjectionStateRow
) -> bool:
    """A runner without a lease may save the partitions of a batch in any order."""
    known = await core.state(stored, key)
    if known is None or known.position < state.position:
        return True
    if stored.progress.holder and (known.data, known.position) != (state.data, state.position):
        await leases.release(core, stored.definition.name, stored.progress.holder)
        raise _lost(stored.definition.name)
    return False


async def commit(
    call: Call,
    core: ProjectionRepository,
    stored: StoredProjection,
    progress: ProjectionProgress,
    *writes: SystemKeyChange,
) -> None:
    now = await core.commit(stored, progress, writes)
    if stored.progress.is_rebuilding and not now.progress.is_rebuilding:
        sweep(call, core)


async def _open(core: ProjectionRepository, request: Message) -> StoredProjection:
    while True:
        stored = await held(core, request)
        progress = stored.progress
        is_spent = bool(
            progress.holder and progress.has_saved and stored.definition.mode == MANAGED
        )
        opened = progress._replace(feeds=progress.feeds + 1, has_saved=False)
        with suppress(ConflictError):
            stored = await core.commit(stored, progress.fenced() if is_spent else opened)
            if is_spent:
                raise _lost(stored.definition.name)
            return stored


async def held(core: ProjectionRepository, request: Message) -> StoredProjection:
    """The projection, if the caller may run it. One without a lease may while nobody has it."""
    name, token = request.get("name", ""), token_of(request)
    while True:
        stored = await (core.find(name) if token else core.get(name))
        if stored is not None and _runnable(stored).progress.holder == token:
            return stored
        if stored is None or token or stored.lease is not None:
            raise _lost(name)
        with suppress(ConflictError):
            await core.commit(stored, stored.progress.fenced())


async def position_of(core: ProjectionRepository, request: Message) -> StreamId:
    sequence = within("last_event_seq", request.get("last_event_seq", 0), 0, 2**62)
    position = id_of(sequence)
    # Events up to a position in the future would be passed over.
    is_far = position.timestamp_ms > core.gateway.now_ms() + _CLOCKS_MS
    if is_far and position > (await core.log.info()).last:
        raise invalid(
            f"last_event_seq {sequence} is beyond the last event: pass the seq of a delivered event"
        )
    if is_shared(sequence):
        last = StreamId(position.timestamp_ms, 1 << 63)
        record = await core.log.find(request.get("last_event_id", ""), before(position), last)
        return position if record is None else record.id
    return position


def _fence(stored: StoredProjection) -> tuple[str, int, int]:
    progress = stored.progress
    return progress.life, progress.epoch, progress.feeds if progress.holder else 0


def event_message(item: FeedEvent) -> Message:
    event, metadata = item.event, dict(item.event.metadata)
    metadata["__partition"] = item.key  # Whatever the emitter has put there.
    return {
        "id": event.id,
        "name": event.name,
        "data": event.data,
        "seq": event.sequence,
        "timestamp": event.time_ms,
        "source": event.source,
        "metadata": metadata,
        "kind": "event",
        "entity_id": event.entity_id or None,
        "entity_type": event.entity_type or None,
        "entity_version": event.entity_version or None,
    }


def _runnable(stored: StoredProjection) -> StoredProjection:
    if stored.definition.mode == SQL:
        name = stored.definition.name
        raise ApiError(
            "failed_precondition",
            f"{name!r} is a SQL projection: it runs on the server, so a worker cannot run it",
        )
    return stored


def check_mode(stored: StoredProjection, is_save: bool) -> None:
    name, _, mode, *_ = stored.definition
    if (mode == MANAGED) != is_save:
        wanted = "SaveProjectionState" if mode == MANAGED else "AckProjectionEvents"
        raise ApiError(
            "failed_precondition",
            f"the projection {name!r} is in {mode} mode: call {wanted} instead",
        )


def limit_of(request: Message) -> int:
    """That of a poll's events."""
    _check_whole(request)
    return within("batch_size", request.get("batch_size") or _BATCH, 1, 100 * READ_LIMIT_MAX)


def _check_whole(request: Message) -> None:
    if request.get("partition") not in (None, "", GLOBAL):
        raise invalid(
            "cannot poll a single partition: a projection has one cursor, so events of other "
            "partitions would be skipped; omit partition, and read it from metadata.__partition"
        )


def token_of(request: Message) -> str:
    token: str = request.get("lease", {}).get("token", "")
    return token


def _lost(name: str) -> ApiError:
    return ApiError(
        "aborted",
        f"the lease of the projection {name!r:.260} has expired or belongs to another runner: "
        "acquire the lease and reload the state",
    )
