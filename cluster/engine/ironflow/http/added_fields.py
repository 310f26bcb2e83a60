"""Fields that the pages of the JavaScript SDKs show, and that the standard replies lack.

The SDKs hand these replies to their callers as they are. No field is replaced, since
`@ironflow/browser` and other versions read the standard ones.
"""

from collections.abc import Callable
from typing import Any

from cluster.engine.ironflow.calls import Message
from cluster.engine.ironflow.http.json_codec import camel
from cluster.engine.ironflow.values import stored, time_text


def _output(step: Message) -> object:
    return stored(step.get("output", b""))


def _run_state(reply: Message) -> Message:
    run = reply["snapshot"]
    return {
        "runId": run["run_id"],
        "status": run["status"],
        "timestamp": time_text(run["timestamp"]),
        "steps": [
            {"id": it["step_id"], "name": it["name"], "status": it["status"], "output": _output(it)}
            for it in run["steps"]
        ],
    }


def _step_output(reply: Message) -> Message:
    return {"outputValue": _output(reply), "timestamp": time_text(reply["timestamp"])}


def _trail(reply: Message) -> Message:
    entries = [
        {
            "id": each["id"],
            "type": each["event_type"],
            "timestamp": time_text(each["created_at"]),
            "data": each["payload"],
        }
        for each in reply["events"]
    ]
    return {"entries": entries}


def _in_camel_case(reply: Message) -> Message:
    return {camel(name): value for name, value in reply.items()}


def _with_document(schema: Message) -> Message:
    return {**schema, "schema": stored(schema["schema_json"].encode())}


def _with_documents(reply: Message) -> Message:
    return {"schemas": list(map(_with_document, reply["schemas"]))}


_ADDED: dict[str, Callable[[Any], Message]] = {
    "TimeTravelService/GetRunStateAt": _run_state,
    "TimeTravelService/GetStepOutputAt": _step_output,
    "AuditService/GetAuditTrail": _trail,
    "POST /api/v1/runs/resume": _in_camel_case,
    "POST /api/v1/events/schemas": _with_document,
    "GET /api/v1/events/schemas": _with_documents,
    "GET /api/v1/events/schemas/{name}": _with_document,
    "GET /api/v1/events/schemas/{name}/{version}": _with_document,
}
CALLS = _ADDED.keys()


def of_reply(call: str, reply: object) -> Message:
    """`call` is named as in the catalog, and `reply` is what its handler has given."""
    return _ADDED[call](reply) if call in _ADDED else {}
