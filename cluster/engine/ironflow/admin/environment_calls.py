"""The REST routes and the methods of environments."""

from cluster.engine.ironflow.admin import environments
from cluster.engine.ironflow.admin.fields import fields_of
from cluster.engine.ironflow.admin.records import Environment
from cluster.engine.ironflow.calls import Call, Message, RestReply, RestRoute, Route, UnaryRpc
from cluster.engine.ironflow.values import time_text


def _info(environment: Environment) -> Message:
    return {
        "id": f"env_{environment.name}",
        "name": environment.name,
        "created_at": environment.created_ms or None,
        "updated_at": environment.updated_ms or None,
    }


def _shown(environment: Environment) -> Message:
    return {
        **_info(environment),
        "project_id": environment.project,
        "color": environment.color,
        "created_at": time_text(environment.created_ms),
        "updated_at": time_text(environment.updated_ms),
    }


async def _post(call: Call) -> RestReply:
    return RestReply(_shown(await environments.create(call, fields_of(call))), 201)


async def _get_all(call: Call) -> RestReply:
    project = call.query.get("project_id") or call.query.get("projectId")
    found = await environments.listing(call)
    return RestReply([_shown(each) for each in found if not project or each.project == project])


async def _put(call: Call) -> RestReply:
    return RestReply(_shown(await environments.update(call, call.path["id"], fields_of(call))))


async def _remove(call: Call) -> RestReply:
    keeps_data = call.query.get("keep_data", "").lower() == "true"
    kept = await environments.delete(call, call.path["id"], keeps_data=keeps_data)
    return RestReply({"status": "deleted", "kept": kept})


async def _create(call: Call, request: Message) -> Message:
    return _info(await environments.create(call, request))


async def _get(call: Call, request: Message) -> Message:
    return _info(await environments.get(call, request.get("id") or call.environment_id))


async def _list(call: Call, _request: Message) -> Message:
    return {"environments": [_info(each) for each in await environments.listing(call)]}


async def _delete(call: Call, request: Message) -> Message:
    await environments.delete(call, request.get("id", ""))
    return {"success": True}


async def _rotate_key(call: Call, request: Message) -> Message:
    name = (await environments.get(call, request.get("id", ""))).name
    return {"id": f"env_{name}", "name": name, "api_key": await environments.rotate_key(call, name)}


ROUTES: tuple[Route, ...] = (
    RestRoute("POST", "/api/v1/environments", _post),
    RestRoute("GET", "/api/v1/environments", _get_all),
    RestRoute("PUT", "/api/v1/environments/{id}", _put),
    RestRoute("DELETE", "/api/v1/environments/{id}", _remove),
    UnaryRpc("EnvironmentService/CreateEnvironment", _create),
    UnaryRpc("EnvironmentService/GetEnvironment", _get),
    UnaryRpc("EnvironmentService/ListEnvironments", _list),
    UnaryRpc("EnvironmentService/DeleteEnvironment", _delete),
    UnaryRpc("EnvironmentService/RotateAPIKey", _rotate_key),
)
