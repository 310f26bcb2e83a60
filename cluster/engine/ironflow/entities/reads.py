"""Reads and lists entities."""

from collections.abc import AsyncGenerator
from contextlib import aclosing

from cluster.engine.ironflow.calls import ApiError, Call, Message, RestReply, invalid
from cluster.engine.ironflow.entities.writes import existing
from cluster.engine.ironflow.large_replies import reply_grows_to
from cluster.engine.ironflow.runs import runs
from cluster.engine.ironflow.runs.inputs import event_of_run
from cluster.engine.ironflow.values import number_in, time_text
from flo._validation.checks import within
from flo.functions._sourcing import entities
from flo.functions._sourcing.entity_rows import VERSION_MAX, EntityKeys, links_of
from flo.functions._store import system_keys as system
from flo.functions._store.event_records import Event, decode_event
from flo.functions.entity_types import EntityInfo
from flo.wire.messages.engine_terms import EVENTS
from flo.wire.messages.run_ids import parse_id

REPLY_BYTES_MAX = 32 << 20
EVENTS_MAX = 100_000
VALUES_MAX = 1_000_000
"""These three bound one reply. Values are counted by their commas, and cost most to encode."""
STREAMS_MAX = 10_000
LOOKED_AT_MAX = 200_000

_VALUE_BYTES = 32
_STREAMS = 1000
_COUNTED_MAX = 10_000
"""Behind a full page, a listing reads so many more entities for its total."""


def span_of(info: EntityInfo | None, request: Message, limit: int | None) -> range:
    """The versions that a request's `from_version` and `direction` ask for."""
    direction = request.get("direction") or "forward"
    if direction not in ("forward", "backward"):
        raise invalid(f'invalid direction {direction!r:.80}: expected "forward" or "backward"')
    start = within("from_version", request.get("from_version", 0), 0, VERSION_MAX)
    if info is None:
        return range(0)
    return entities.span_of(info, start, limit, backwards=direction == "backward")


def origin_of(event: Event) -> Message:
    """Flo has the run that emits as the source; Ironflow's clients expect a word there."""
    if parse_id(event.source) is None:
        return {"source": event.source or "api"}
    return {"source": "api", "run_id": event.source}


async def _all(entity: EntityKeys, versions: range) -> AsyncGenerator[tuple[Event, object], None]:
    """Refuses what one reply cannot hold, since a part would pass for the whole."""
    too_much = ApiError(
        "out_of_range",
        f"the {len(versions)} events of {entity.id!r} exceed the response limit of {EVENTS_MAX} "
        f"events, {VALUES_MAX} values or {REPLY_BYTES_MAX >> 20} MiB: read them in parts, with "
        "limit and from_version",
    )
    if len(versions) > EVENTS_MAX:
        raise too_much
    size = values = 0
    async with aclosing(entities.records(entity, versions)) as records:
        async for record in records:
            event, data = decode_event(record)
            size, values = size + len(record), values + event.data.count(b",") + 1
            await reply_grows_to(size + _VALUE_BYTES * values)
            if size > REPLY_BYTES_MAX or values > VALUES_MAX:
                raise too_much
            yield event, data


def _stream_event(environment: str, event: Event, data: object) -> Message:
    assert event.entity is not None, "expected an entity event record"
    return {
        "id": event.id,
        "name": event.name,
        "data": data,
        "version": event.version,
        "metadata": event.metadata,
        "idempotency_key": event.key,
        "entity_id": event.entity.id,
        "entity_type": event.entity.type,
        "entity_version": event.entity.version,
        "timestamp": event.time_ms,
        "created_at": event.time_ms,
        "environment_id": environment,
        "processed": True,
        **origin_of(event),
    }


async def read_stream(call: Call, request: Message) -> Message:
    limit = within("limit", request.get("limit", 0), 0, VERSION_MAX) or None
    entity, environment = (
        EntityKeys(call.gateway, request.get("entity_id", "")),
        call.environment_id,
    )
    info = await entity.info()
    found = _all(entity, span_of(info, request, limit))
    return {
        "events": [_stream_event(environment, *each) async for each in found],
        "total_count": 0 if info is None else info.event_count,
    }


async def rest_history(call: Call) -> RestReply:
    entity, info = await existing(call, call.path["id"])
    request: Message = {"from_version": number_in(call.query, "from_version", 0)}
    request["direction"] = call.query.get("direction")
    versions = span_of(info, request, number_in(call.query, "limit", 0) or None)
    events = [
        {
            "eventId": event.id,
            "eventName": event.name,
            "data": data,
            "version": event.entity and event.entity.version,
            "timestamp": time_text(event.time_ms),
        }
        async for event, data in _all(entity, versions)
    ]
    return RestReply({"events": events})


def _described(info: EntityInfo) -> Message:
    return {
        "entity_id": info.id,
        "entity_type": info.type,
        "version": info.version,
        "event_count": info.event_count,
        "created_at": info.created_ms,
        "updated_at": info.updated_ms,
        "deleted": info.deleted,
    }


async def get_info(call: Call, request: Message) -> Message:
    return _described((await existing(call, request.get("entity_id", "")))[1])


async def _listed(call: Call, request: Message) -> tuple[list[EntityInfo], int]:
    """A page, and how many entities fit."""
    limit = within("limit", request.get("limit", 0), 0, STREAMS_MAX) or _STREAMS
    offset = within("offset", request.get("offset", 0), 0, LOOKED_AT_MAX - limit)
    kind, search = request.get("entity_type"), request.get("search", "").casefold()
    found: list[EntityInfo] = []
    total, left = 0, LOOKED_AT_MAX
    async with aclosing(entities.heads(call.gateway)) as heads:
        async for info in heads:
            if not left and len(found) == limit:
                break
            if not left:
                raise ApiError(
                    "out_of_range",
                    f"this listing would read more than {LOOKED_AT_MAX} entities: use a smaller"
                    " limit, or client.entities.list of Flo's own client",
                )
            left -= 1
            is_shown = request.get("include_deleted") or not info.deleted
            if is_shown and (not kind or kind == info.type) and search in info.id.casefold():
                total += 1
                if offset < total <= offset + limit:
                    found.append(info)
                if total == offset + limit:
                    left = _COUNTED_MAX
    return found, total


async def list_streams(call: Call, request: Message) -> Message:
    found, total = await _listed(call, request)
    return {"streams": list(map(_described, found)), "total_count": total}


async def rest_list(call: Call) -> RestReply:
    request: Message = {name: call.query.get(name, "") for name in ("entity_type", "search")}
    request |= {name: number_in(call.query, name, 0) for name in ("limit", "offset")}
    request["include_deleted"] = call.query.get("include_deleted") == "true"
    found, total = await _listed(call, request)
    streams = [
        {
            "entityId": each.id,
            "entityType": each.type,
            "version": each.version,
            "eventCount": each.event_count,
            "lastEventAt": time_text(each.updated_ms),
            "deleted": each.deleted,
        }
        for each in found
    ]
    return RestReply({"streams": streams, "totalCount": total})


async def rest_of_run(call: Call) -> RestReply:
    """The entity whose event has started the run, and those to which it has appended."""
    gateway, run_id = call.gateway, call.path["id"]
    details = await runs.read(gateway, run_id)
    prefix = links_of(run_id)
    rows = await system.scan(gateway, gateway.home(EVENTS), prefix)
    found = {row.key.removeprefix(prefix).decode() for row in rows}
    if cause := event_of_run(b"", 0, details.input).get("entity_id"):
        found.add(cause)
    return RestReply({"entity_ids": sorted(found)})
