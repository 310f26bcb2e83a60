"""The REST routes of projections, as the SDKs read them."""

from collections.abc import Awaitable, Callable

from cluster.engine.ironflow import dialects
from cluster.engine.ironflow.calls import Call, Message, RestReply
from cluster.engine.ironflow.http import json_codec as json_form
from cluster.engine.ironflow.projections import views, waits
from cluster.engine.ironflow.schema import METHODS
from cluster.engine.ironflow.values import dump, field, load_object, number_in, time_text

_PARTITIONS = 200


def named(
    handle: Callable[[Call, Message], Awaitable[Message]],
) -> Callable[[Call], Awaitable[RestReply]]:
    async def serve(call: Call) -> RestReply:
        return RestReply(await handle(call, {"name": call.path["name"]}))

    return serve


async def get(call: Call) -> RestReply:
    found = await views.get(call, {**call.path, "partition": call.query.get("partition", "")})
    body = _document(found["registry"])
    if "state" in found:
        body["state"] = {
            "projection_name": found["name"],
            "environment_id": call.environment_id,
            "partition_key": found["partition"],
            "state": found["state"],
            "last_event_id": found["last_event_id"],
            "last_event_seq": found["state_last_event_seq"],
            "last_event_time": found["last_event_time"] and time_text(found["last_event_time"]),
            "updated_at": time_text(found["state_updated_at"]),
        }
    return RestReply(body)


async def listing(call: Call) -> RestReply:
    numbers = {name: number_in(call.query, name, 0) for name in ("limit", "offset")}
    found = await views.listing(call, {**call.query, **numbers})
    listed = list(map(_document, found["projections"]))
    is_bare = dialects.of_request(call.headers).reads_bare_lists
    return RestReply(listed if is_bare else {"projections": listed, "count": len(listed)})


async def status(call: Call) -> RestReply:
    return RestReply(_document(await views.status(call, dict(call.path))))


async def partitions(call: Call) -> RestReply:
    limit, part = number_in(call.query, "limit", _PARTITIONS), call.query.get("q", "")
    found = await views.partitions(call, call.path["name"], limit, part)
    return RestReply({"partitions": found, "returned": len(found)})


async def rebuild(call: Call) -> RestReply:
    request = _request("RebuildProjection", {**load_object(call.body), **call.path})
    return RestReply(_job((await views.rebuild(call, request))["job"]))


async def rebuild_job(call: Call) -> RestReply:
    return RestReply(_job((await views.rebuild_job(call, dict(call.path)))["job"]))


async def catchup(call: Call) -> RestReply:
    given = {**call.query, **call.path, "timeout": None}
    request = _request("WaitProjectionCatchup", given)
    request["timeout"] = number_in(call.query, "timeout", 0)
    return RestReply(_camel(await waits.catchup(call, request)))


async def catchup_batch(call: Call) -> RestReply:
    found = await waits.catchup_batch(call, _timed("WaitProjectionCatchupBatch", call))
    results = [
        {"result": _camel(each["result"])} if "result" in each else each
        for each in found["results"]
    ]
    return RestReply({"results": results})


async def for_event(call: Call) -> RestReply:
    return RestReply(_camel(await waits.for_event(call, _timed("WaitForEvent", call))))


def _request(method: str, given: Message) -> Message:
    return json_form.decode(METHODS[f"ProjectionService/{method}"][0], dump(given))


def _timed(method: str, call: Call) -> Message:
    body = load_object(call.body)
    return {"timeout": max(0, field(body, "timeoutMs", 0)), **_request(method, body)}


def _camel(message: Message) -> Message:
    return {json_form.camel(name): value for name, value in message.items()}


def _document(message: Message) -> Message:
    """With both spellings: JavaScript's SDK reads one, and declares the other."""
    fields = {
        name: time_text(value) if name.endswith("_at") else value
        for name, value in message.items()
        if value is not None
    }
    return fields | _camel(fields)


def _job(job: Message) -> Message:
    return _document({**job, "name": job["projection_name"]})
