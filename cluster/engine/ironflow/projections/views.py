"""The calls that read, pause, rebuild and delete projections."""

from contextlib import suppress

from cluster.engine.ironflow.calls import ApiError, Call, Message, not_found
from cluster.engine.ironflow.shared_state import SharedReadsAndLocks
from cluster.engine.ironflow.sql.stores import SqlStoreManager
from cluster.engine.ironflow.topic_log import TopicEventLog
from cluster.engine.ironflow.values import stored as decoded
from flo._validation.checks import within
from flo.exceptions import FloError
from flo.functions._sourcing.event_search import find_event
from flo.functions._sourcing.log import START, before, sequence_of
from flo.functions._sourcing.projection_feed import key_of
from flo.functions._sourcing.projection_rows import (
    MANAGED,
    SQL,
    ProjectionRebuildInfo,
    StoredProjection,
    status_of,
)
from flo.functions._sourcing.projections import PROJECTIONS_MAX, ProjectionRepository
from flo.wire.messages.engine_terms import EVENTS
from flo.wire.messages.stream import StreamId

PARTITIONS_MAX = 10_000
_SEARCHED_MAX = 100_000


def core_of(call: Call) -> ProjectionRepository:
    return ProjectionRepository(call.gateway, TopicEventLog(call, EVENTS))


def sweep(call: Call, core: ProjectionRepository) -> None:
    async def work() -> None:
        async with call.site.part(SharedReadsAndLocks).lock(
            (core.gateway.namespace, "former states")
        ):
            with suppress(FloError):  # The next sweep continues.
                await core.sweep()

    call.site.spawn(work())


async def here(
    call: Call, core: ProjectionRepository, stored: StoredProjection
) -> StoredProjection:
    """The projection; a SQL projection with the position and the error of this node's store."""
    if stored.definition.mode != SQL:
        return stored
    position, error = await call.site.part(SqlStoreManager).progress(call.gateway, stored)
    progress = stored.progress
    if progress.rebuild and progress.is_rebuilding and position >= progress.rebuild.target:
        with suppress(FloError):  # The first node to get there ends the rebuild.
            stored = await core.commit(stored, progress._replace(position=position))
    return stored._replace(progress=stored.progress._replace(position=position, error=error))


async def position_of_event(core: ProjectionRepository, event_id: str) -> StreamId:
    record = await find_event(core.log, event_id)
    if record is None:
        raise not_found(f"event not found: the environment has no event {event_id!r:.80}")
    return record.id


async def get(call: Call, request: Message) -> Message:
    if "as_of" in request:
        raise ApiError(
            "unimplemented", "as_of is not supported: a projection keeps only its current state"
        )
    core, key = core_of(call), key_of(request.get("partition", ""))
    stored = await here(call, core, await core.get(request.get("name", "")))
    info = _info(call, stored)
    reply = {name: info[name] for name in ("name", "version", "mode")}
    if state := await core.state(stored, key):
        reply |= {
            "state": decoded(state.data),
            "last_event_id": state.event_id,
            "last_event_time": state.event_ms or None,
            "state_last_event_seq": sequence_of(state.position),
            "state_updated_at": state.updated_ms,
            "state_environment_id": call.environment_id,
        }
    return {**reply, "partition": key, "registry": info}


async def listing(call: Call, request: Message) -> Message:
    core = core_of(call)
    limit = within("limit", request.get("limit") or PROJECTIONS_MAX, 1, 2**31)
    offset = within("offset", request.get("offset", 0), 0, 2**31)
    infos = [_info(call, await here(call, core, each)) for each in await core.all()]
    for name in ("status", "mode"):
        infos = [each for each in infos if request.get(name) in (None, "", each[name])]
    return {"projections": infos[offset : offset + limit], "total_count": len(infos)}


async def status(call: Call, request: Message) -> Message:
    core = core_of(call)
    stored = await here(call, core, await core.get(request.get("name", "")))
    return {**_info(call, stored), "lag": await core.log.count(stored.progress.position)}


async def partitions(call: Call, name: str, limit: int, part: str) -> list[str]:
    within("limit", limit, 1, PARTITIONS_MAX)
    core, searched = core_of(call), 0
    found: list[str] = []
    async for key, _ in core.states(await core.get(name)):
        searched += 1
        if part in key:
            found.append(key)
        if len(found) == limit:
            break
        if searched == _SEARCHED_MAX:
            message = (
                f"the search parameter q scans at most {_SEARCHED_MAX} projection partitions: "
                "fetch the state by its partition key instead"
            )
            raise ApiError("out_of_range", message)
    return found


async def rebuild(call: Call, request: Message) -> Message:
    if request.get("partition") or request.get("to_event_id"):
        message = (
            "partial rebuilds of a projection are not supported: omit partition and to_event_id"
        )
        raise ApiError("unimplemented", message)
    core, name, first = core_of(call), request.get("name", ""), request.get("from_event_id")
    await core.get(name)
    start = before(await position_of_event(core, first)) if first else START
    if request.get("dry_run"):
        total = await core.log.count(start)
        return {
            "job": {
                "projection_name": name,
                "status": "dry_run",
                "total_events": total,
                "dry_run": True,
            }
        }
    stored = await core.rebuild(name, start)
    sweep(call, core)
    return {"job": {**await _job(core, stored), "from_event_id": first}}


async def rebuild_job(call: Call, request: Message) -> Message:
    core = core_of(call)
    return {
        "job": await _job(core, await here(call, core, await core.get(request.get("name", ""))))
    }


async def cancel(call: Call, request: Message) -> Message:
    core, name = core_of(call), request.get("name", "")
    if not await core.cancel(name):
        raise ApiError(
            "failed_precondition", f"no rebuild of the projection {name!r} is in progress"
        )
    sweep(call, core)
    return {"status": "cancelled"}


async def pause(call: Call, request: Message) -> Message:
    await core_of(call).pause(request.get("name", ""), True)
    return {"status": "paused"}


async def resume(call: Call, request: Message) -> Message:
    await core_of(call).pause(request.get("name", ""), False)
    return {"status": "active"}


async def delete(call: Call, request: Message) -> Message:
    """It may be repeated, as the SDK does after a lost response."""
    core, name = core_of(call), request.get("name", "")
    await core.delete(name)
    await call.site.part(SqlStoreManager).forget(call.gateway, name)
    sweep(call, core)
    return {"status": "deleted"}


def mode_of(stored: StoredProjection) -> str:
    return MANAGED if stored.definition.mode == SQL else stored.definition.mode


def _info(call: Call, stored: StoredProjection) -> Message:
    definition, progress = stored.definition, stored.progress
    info = {
        "name": definition.name,
        "mode": mode_of(stored),
        "type": SQL if definition.mode == SQL else "sdk",
        "status": status_of(progress),
        "events": definition.events,
        "partition_key": definition.key and f"$.{definition.key}",
        "version": definition.version,
        "version_full": definition.version,
        "description": definition.description,
        "sql_definition": definition.table_sql,
        "event_handlers": definition.handlers,
        "last_event_seq": sequence_of(progress.position),
        "error_message": progress.error,
        "created_at": progress.created_ms,
        "updated_at": progress.updated_ms,
        "environment_id": call.environment_id,
    }
    if progress.rebuild is not None and progress.is_rebuilding:
        info["rebuild_target_seq"] = sequence_of(progress.rebuild.target)
        info["rebuild_start_cursor"] = sequence_of(progress.rebuild.start)
        info["rebuild_started_at"] = progress.rebuild.started_ms
    return info


async def _job(core: ProjectionRepository, stored: StoredProjection) -> Message:
    name, job = stored.definition.name, stored.progress.rebuild
    if job is None:
        raise not_found(f"the projection {name!r} was never rebuilt")
    done = {"completed": job.total, "cancelled": 0}.get(job.state)
    done = await core.done(job, stored.progress.position) if done is None else done
    return {
        "job_id": job.id,
        "projection_name": name,
        "status": job.state,
        "events_processed": done,
        "total_events": job.total,
        "progress": 100 * done / job.total if job.total else 100.0,
        "started_at": job.started_ms,
        "estimated_remaining": _remaining_ms(job, done, core.gateway.now_ms()),
        "error": stored.progress.error,
    }


def _remaining_ms(job: ProjectionRebuildInfo, done: int, now_ms: int) -> int | None:
    return max(0, now_ms - job.started_ms) * (job.total - done) // done if done else None
