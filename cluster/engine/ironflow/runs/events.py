"""Emits events and invokes functions, and waits for their runs if asked to."""

import asyncio
from functools import partial

from cluster.engine.ironflow.calls import (
    ApiError,
    Call,
    Message,
    RestReply,
    RestRoute,
    Route,
    UnaryRpc,
)
from cluster.engine.ironflow.runs.functions import find
from cluster.engine.ironflow.runs.inputs import INVOKED, event_id_of
from cluster.engine.ironflow.runs.outcomes import start_of
from cluster.engine.ironflow.runs.runs import result_of
from cluster.engine.ironflow.values import field, load_object
from flo._validation.checks import within
from flo.exceptions import FloError, ValidationError
from flo.functions._store.event_records import Event, checked_metadata, new_event
from flo.functions._store.gateway import Gateway
from flo.functions._store.trigger_filters import sifted
from flo.functions.run_types import Emitted
from flo.wire.limits import U32_MAX
from flo.wire.messages.run_ids import format_id

BATCH_MAX = 1000
WAIT_MS_MAX = 3_600_000
_WAIT_MS = 30_000
_SOURCE = "api"


def _event(gateway: Gateway, name: str, request: Message) -> Event:
    """Raises ApiError and ValidationError."""
    key, metadata = request.get("idempotency_key") or None, request.get("metadata") or {}
    event = new_event(name, request.get("data", {}), gateway.now_ms(), key)
    version = within("version", request.get("version") or 1, 1, U32_MAX)
    return event._replace(source=_SOURCE, version=version, metadata=checked_metadata(metadata))


async def _emit(gateway: Gateway, request: Message) -> Emitted:
    event = _event(gateway, request.get("event", ""), request)
    return await gateway.events.emit(event, partial(sifted, request.get("data", {})))


async def trigger(call: Call, request: Message) -> Message:
    emitted = await _emit(call.gateway, request)
    return {"event_id": emitted.id, "run_ids": list(emitted.runs.values())}


async def trigger_batch(call: Call, request: Message) -> Message:
    """One after the other, so that the events keep their order."""
    events = request.get("events", ())
    within("the number of events", len(events), 0, BATCH_MAX)
    results: list[Message] = []
    for each in events:
        if results and results[-1].get("error", {}).get("retryable"):
            error = {
                "message": (
                    "event not emitted: the cluster was unavailable for an event before it in the "
                    "batch"
                )
            }
            results.append({"error": {**error, "code": "UNAVAILABLE", "retryable": True}})
            continue
        try:
            results.append(await trigger(call, each))
        except (ApiError, ValidationError) as refusal:
            results.append({"error": {"message": str(refusal), "code": "VALIDATION_ERROR"}})
        except FloError as outage:
            error = {"message": str(outage), "code": outage.code}
            results.append({"error": {**error, "retryable": True}})
    return {"results": results}


async def rest_emit(call: Call) -> RestReply:
    body = load_object(call.body)
    request = {
        "event": field(body, "name", ""),
        "data": body.get("data", {}),
        "metadata": field(body, "metadata", Message()),
        "version": field(body, "version", 1),
        "idempotency_key": field(body, "idempotencyKey", "") or field(body, "idempotency_key", ""),
    }
    answer = await trigger(call, request)
    return RestReply({"id": answer["event_id"], **answer}, 201)


def _until(request: Message) -> float:
    wait_ms = within("timeout_ms", request.get("timeout_ms") or _WAIT_MS, 1, WAIT_MS_MAX)
    return asyncio.get_running_loop().time() + wait_ms / 1000


async def trigger_sync(call: Call, request: Message) -> Message:
    until = _until(request)
    emitted = await _emit(call.gateway, request)
    results = [await result_of(call.gateway, *each, until) for each in emitted.runs.items()]
    return {"event_id": emitted.id, "results": results}


async def invoke(call: Call, request: Message) -> Message:
    gateway = call.gateway
    info = await find(gateway, request.get("function_id", ""))
    event = _event(gateway, INVOKED["name"], request)
    # Without an id in its head the event is named after the run, so a repeated key gives the same.
    head = {name: value for name, value in event.head().items() if name != "id"}
    start = await start_of(gateway, info, head | INVOKED, request.get("data", {}), event.key)
    await gateway.write(start, gateway.home(info.name))
    return {"run_id": format_id(start.run), "event_id": event_id_of(start.run)}


async def invoke_sync(call: Call, request: Message) -> Message:
    until = _until(request)
    run = (await invoke(call, request))["run_id"]
    return {"result": await result_of(call.gateway, request["function_id"], run, until)}


ROUTES: tuple[Route, ...] = (
    UnaryRpc("IronflowService/Trigger", trigger),
    UnaryRpc("IronflowService/Emit", trigger),
    UnaryRpc("PubSubService/Emit", trigger),
    UnaryRpc("IronflowService/TriggerBatch", trigger_batch),
    UnaryRpc("IronflowService/TriggerSync", trigger_sync),
    UnaryRpc("IronflowService/InvokeFunction", invoke),
    UnaryRpc("IronflowService/InvokeFunctionSync", invoke_sync),
    RestRoute("POST", "/api/v1/events", rest_emit),
)
