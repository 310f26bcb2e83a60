"""The registry of event schemas: the calls. No emit looks at a schema."""

import asyncio
import json
from hashlib import sha256

from cluster.engine.ironflow.calls import (
    Call,
    Message,
    RestReply,
    RestRoute,
    Route,
    UnaryRpc,
    invalid,
)
from cluster.engine.ironflow.http import json_codec as json_form
from cluster.engine.ironflow.schema import METHODS
from cluster.engine.ironflow.schemas import documents, registry, traffic
from cluster.engine.ironflow.schemas.registry import SCHEMAS_MAX, VERSION_MAX, Schema
from cluster.engine.ironflow.values import number_in, time_text
from flo._validation.checks import within
from flo.functions._store.event_records import event_name

DESCRIPTION_BYTES_MAX = 1024
STEPS_MAX = 1000
CHECKS_MAX = 200
WINDOW_HOURS_MAX = 30 * 24

_SERVICE = "EventSchemaService/"
_SCHEMAS = "/api/v1/events/schemas"
_WINDOW_HOURS = 24
_VERSIONS_MAX = 100
"""In the traffic of one name."""


def _name(request: Message) -> str:
    if not request.get("event_name"):
        raise invalid('event_name is required, for example "order.placed"')
    return event_name(request["event_name"])


def _version(request: Message, field: str = "version", least: int = 1) -> int:
    return within(field, request.get(field, 0), least, VERSION_MAX)


def _shown(call: Call, schema: Schema) -> Message:
    return {**schema._asdict(), "environment_id": call.environment_id}


async def _named(call: Call, request: Message) -> list[Schema]:
    return await registry.listing(call.gateway, _name(request) if request.get("event_name") else "")


async def _register(call: Call, request: Message) -> Message:
    gateway, name, version = call.gateway, _name(request), _version(request)
    text, description = request.get("schema_json", ""), request.get("description", "")
    within("the description's size", len(description.encode()), 0, DESCRIPTION_BYTES_MAX)
    old = await registry.find(gateway, name, version)
    if old is None or old.schema_json != text:  # Programs register their schemas at each start.
        await call.site.part(documents.SchemaChecker).check(text)
    given = Schema(name, version, description, gateway.now_ms(), text)
    schema, is_new = await registry.put(gateway, given)
    return {**_shown(call, schema), "status": "created" if is_new else "updated"}


async def _get(call: Call, request: Message) -> Message:
    wanted = _name(request), _version(request, least=0)
    schema = await registry.find(call.gateway, *wanted)
    if schema is None:
        raise registry.no_schema(*wanted)
    return _shown(call, schema)


async def _list(call: Call, request: Message) -> Message:
    offset = within("offset", request.get("offset", 0), 0, VERSION_MAX)
    limit = within("limit", request.get("limit") or SCHEMAS_MAX, 1, SCHEMAS_MAX)
    found = await _named(call, request)
    page = [_shown(call, each) for each in found[offset : offset + limit]]
    return {"schemas": page, "total_count": len(found)}


async def _delete(call: Call, request: Message) -> Message:
    await registry.remove(call.gateway, _name(request), _version(request))
    return {}


async def _try_upcast(call: Call, request: Message) -> Message:
    """Upcasters are code of the workers: the server can only tell which steps have a schema."""
    name = _name(request)
    first, last = _version(request, "from_version"), _version(request, "to_version")
    if not first < last <= first + STEPS_MAX:
        raise invalid(f"invalid to_version {last}: it must exceed from_version by 1 to {STEPS_MAX}")
    known = {each.version for each in await registry.listing(call.gateway, name)}
    steps = []
    for to in range(first + 1, last + 1):
        text = f"upcast to v{to}" if to in known else f"no schema registered for version {to}"
        steps.append({"from_version": to - 1, "to_version": to, "description": text})
    return {"data": request.get("data", {}), "steps_applied": steps}


async def _check_enforcement(call: Call, request: Message) -> Message:
    hours = request.get("traffic_window_hours") or _WINDOW_HOURS
    hours = min(within("traffic_window_hours", hours, 1, VERSION_MAX), WINDOW_HOURS_MAX)
    found = await _named(call, request)
    names = {each.event_name for each in found[:CHECKS_MAX]}
    since_ms = call.gateway.now_ms() - 3_600_000 * hours
    counts, is_cut = await traffic.versions_of(call.gateway, names, since_ms)
    checks = []
    for schema in found[:CHECKS_MAX]:
        seen = counts[schema.event_name]
        common = sorted(seen.most_common(_VERSIONS_MAX))
        check = {
            "event_name": schema.event_name,
            "version": schema.version,
            "schema_hash": sha256(schema.schema_json.encode()).hexdigest(),
            "asserts": documents.asserts(json.loads(schema.schema_json.encode())),
            "traffic": [{"version": version, "count": count} for version, count in common],
            "traffic_truncated": is_cut or len(seen) > len(common),
        }
        checks.append(check)
        await asyncio.sleep(0)  # The documents may have megabytes together.
    return {
        "mode": "off",
        "schemas": checks,
        "traffic_window_hours": hours,
        "total_schemas": len(found),
    }


def _body(call: Call, method: str) -> Message:
    return json_form.decode(METHODS[_SERVICE + method][0], call.body)


def _in_path(call: Call) -> Message:
    text = call.path.get("version", "0")
    if not (text.isascii() and text.isdigit() and len(text) <= len(str(VERSION_MAX))):
        raise invalid(f"invalid version {text!r:.80}: expected a whole number")
    return {"event_name": call.path["name"], "version": int(text)}


def _for_rest(schema: Message) -> Message:
    return {**schema, "created_at": time_text(schema["created_at"])}


async def _rest_register(call: Call) -> RestReply:
    schema = await _register(call, _body(call, "RegisterSchema"))
    return RestReply(_for_rest(schema), 201 if schema["status"] == "created" else 200)


async def _rest_list(call: Call) -> RestReply:
    page = {name: number_in(call.query, name, 0) for name in ("limit", "offset")}
    found = await _list(call, {**page, "event_name": call.query.get("event_name")})
    return RestReply({**found, "schemas": list(map(_for_rest, found["schemas"]))})


async def _rest_get(call: Call) -> RestReply:
    return RestReply(_for_rest(await _get(call, _in_path(call))))


async def _rest_delete(call: Call) -> RestReply:
    await _delete(call, _in_path(call))
    return RestReply(status=204)


async def _rest_upcast(call: Call) -> RestReply:
    return RestReply({"success": True, **await _try_upcast(call, _body(call, "TestUpcast"))})


ROUTES: tuple[Route, ...] = (
    UnaryRpc(_SERVICE + "RegisterSchema", _register),
    UnaryRpc(_SERVICE + "GetSchema", _get),
    UnaryRpc(_SERVICE + "ListSchemas", _list),
    UnaryRpc(_SERVICE + "DeleteSchema", _delete),
    UnaryRpc(_SERVICE + "TestUpcast", _try_upcast),
    UnaryRpc(_SERVICE + "CheckEnforcement", _check_enforcement),
    RestRoute("POST", _SCHEMAS, _rest_register),
    RestRoute("GET", _SCHEMAS, _rest_list),
    RestRoute("GET", _SCHEMAS + "/{name}", _rest_get),
    RestRoute("GET", _SCHEMAS + "/{name}/{version}", _rest_get),
    RestRoute("DELETE", _SCHEMAS + "/{name}/{version}", _rest_delete),
    RestRoute("POST", "/api/v1/events/upcast", _rest_upcast),
)
