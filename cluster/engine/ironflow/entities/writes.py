"""Appends to entities, deletes them, and keeps their snapshots."""

import re
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial

from cluster.engine.ironflow.calls import ApiError, Call, Message, invalid, not_found
from cluster.engine.ironflow.runs import events
from flo._validation.checks import within
from flo.exceptions import ConflictError
from flo.functions._sourcing import entities
from flo.functions._sourcing.entity_appends import append
from flo.functions._sourcing.entity_rows import VERSION_MAX, EntityDeletedError, EntityKeys
from flo.functions._store.trigger_filters import sifted
from flo.functions.entity_types import EntityInfo
from flo.wire.messages.run_ids import parse_id

_UNCHECKED = -1
_is_of_agent = re.compile(r".+:memory\.append:\d+").fullmatch


async def existing(call: Call, entity_id: str) -> tuple[EntityKeys, EntityInfo]:
    entity = EntityKeys(call.gateway, entity_id)
    if (info := await entity.info()) is None:
        raise _no_stream()
    return entity, info


def _no_stream() -> ApiError:
    return not_found("stream not found")  # JavaScript's SDK compares the whole text.


@contextmanager
def _unless_deleted() -> Iterator[None]:
    try:
        yield
    except EntityDeletedError as error:
        raise ApiError("failed_precondition", str(error)) from None


def _source(call: Call) -> str:
    """Inside a function, the SDKs name its run."""
    run_id = call.headers.get("x-ironflow-run-id", "")
    return "api" if parse_id(run_id) is None else run_id


def _expected(call: Call, request: Message) -> int:
    """Protobuf cannot tell 0 from an absent field, and JSON can. The memory of Python's agents
    leaves the field out in each of its appends, and is known by its keys."""
    is_json = "json" in call.headers.get("content-type", "")
    absent = _UNCHECKED if is_json or _is_of_agent(request.get("idempotency_key", "")) else 0
    expected = request.get("expected_version", absent)
    return within("expected_version", expected, _UNCHECKED, VERSION_MAX)


async def append_event(call: Call, request: Message) -> Message:
    entity = EntityKeys(call.gateway, request.get("entity_id", ""))
    event = events._event(call.gateway, request.get("event_name", ""), request)
    expected = _expected(call, request)
    try:
        with _unless_deleted():
            appended = await append(
                entity,
                event._replace(source=_source(call)),
                kind=request.get("entity_type") or None,
                expected=None if expected == _UNCHECKED else expected,
                sift=partial(sifted, request.get("data", {})),
            )
    except ConflictError as conflict:
        if expected:
            raise
        advice = "or pass expected_version -1 to append at any version"
        raise ApiError("aborted", f"{conflict}, {advice}") from None
    return {
        "entity_version": appended.version,
        "event_id": appended.id,
        "sequence": appended.sequence,
    }


async def delete_stream(call: Call, request: Message) -> Message:
    version = await entities.delete(
        EntityKeys(call.gateway, request.get("entity_id", "")),
        purge=request.get("purge", False),
        source=_source(call),
        sift=partial(sifted, {}),
    )
    if version is None:
        raise _no_stream()
    return {"entity_version": version}


async def create_snapshot(call: Call, request: Message) -> Message:
    entity, info = await existing(call, request.get("entity_id", ""))
    if (kind := request.get("entity_type") or info.type) != info.type:
        raise invalid(f"the entity {entity.id!r} has the type {info.type!r}, not {kind!r:.300}")
    version, state = request.get("entity_version", 0), request.get("state", {})
    with _unless_deleted():
        return {"snapshot_id": await entities.save_snapshot(entity, version, state)}


async def get_snapshot(call: Call, request: Message) -> Message:
    at_most = within("before_version", request.get("before_version", 0), 0, VERSION_MAX)
    entity = EntityKeys(call.gateway, request.get("entity_id", ""))
    info = await entity.info()
    if info is None or (found := await entities.snapshot(entity, info, at_most)) is None:
        below = f" up to version {at_most}" if at_most else ""
        raise not_found(f"snapshot not found: the entity {entity.id!r} has none{below}")
    return {
        "snapshot_id": found.id,
        "entity_id": info.id,
        "entity_type": info.type,
        "entity_version": found.version,
        "state": found.state,
        "created_at": found.created_ms,
    }
