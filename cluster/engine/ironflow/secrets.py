"""The REST routes of secrets. No response has a value."""

from cluster.engine.ironflow.calls import ApiError, Call, Message, RestReply, RestRoute, Route
from cluster.engine.ironflow.values import load_object, time_text
from flo.exceptions import ConflictError, GenericServerError
from flo.functions._store import secrets as _secrets
from flo.functions.secret_types import SecretInfo


def _shown(info: SecretInfo) -> Message:
    return {
        "name": info.name,
        "revision": info.revision,
        **({"description": info.description} if info.description else {}),
        "created_at": time_text(info.created_ms),
        "updated_at": time_text(info.updated_ms),
    }


async def _set(call: Call) -> RestReply:
    body = load_object(call.body)
    name = _secrets.check_name(body.get("name"))
    info = await _secrets.put(call.gateway, name, body.get("value"), body.get("description"))
    return RestReply(_shown(info), 201 if info.revision == 1 else 200)


async def _list(call: Call) -> RestReply:
    return RestReply([_shown(each) for each in await _secrets.listing(call.gateway)])


async def _get(call: Call) -> RestReply:
    return RestReply(_shown(await _secrets.info_of(call.gateway, call.path["name"])))


async def _update(call: Call) -> RestReply:
    body = load_object(call.body)
    given = call.path["name"], body.get("value"), body.get("description")
    return RestReply(_shown(await _secrets.put(call.gateway, *given, must_exist=True)))


async def _patch(call: Call) -> RestReply:
    body = load_object(call.body)
    given = call.path["name"], body.get("name"), body.get("description")
    try:
        return RestReply(_shown(await _secrets.amend(call.gateway, *given)))
    except ConflictError as error:
        raise ApiError("already_exists", str(error)) from None
    except GenericServerError as error:  # A new name needs the value, and the node lacks its key.
        raise ApiError("failed_precondition", str(error)) from None


async def _delete(call: Call) -> RestReply:
    if not await _secrets.delete(call.gateway, call.path["name"]):
        raise _secrets.no_secret(call.gateway, call.path["name"])
    return RestReply(status=204)


ROUTES: tuple[Route, ...] = (
    RestRoute("POST", "/api/v1/secrets", _set),
    RestRoute("GET", "/api/v1/secrets", _list),
    RestRoute("GET", "/api/v1/secrets/{name}", _get),
    RestRoute("PUT", "/api/v1/secrets/{name}", _update),
    RestRoute("PATCH", "/api/v1/secrets/{name}", _patch),
    RestRoute("DELETE", "/api/v1/secrets/{name}", _delete),
)
