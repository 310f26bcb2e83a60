"""The REST routes of API keys. These are the cluster's own keys, and the id of one is its name."""

from cluster.engine.auth import ApiKeyAdminRequest, ApiKeyAdminResponse, ApiKeyListEntry
from cluster.engine.ironflow import catalog
from cluster.engine.ironflow.admin import key_requests as orders
from cluster.engine.ironflow.admin.fields import environment_of, fields_of
from cluster.engine.ironflow.calls import (
    ApiError,
    Call,
    Message,
    RestReply,
    RestRoute,
    Route,
    invalid,
)
from cluster.engine.ironflow.errors import enterprise_only
from cluster.engine.ironflow.values import field, time_text
from flo._util.api_keys import KEY_PREFIX
from flo._validation.checks import ms_within
from flo.wire.messages.access import ADMIN, KEY_TTL_MS_MAX, READ, WRITE

ROLES = {"role_viewer": READ, "role_developer": WRITE, "role_admin": ADMIN}

_FIELDS = ("name", "env_id", "role_ids", "expires_in", "keep_open", "platform", "tool_scopes")


def _shown(entry: ApiKeyListEntry) -> Message:
    rare = {
        "environment_id": entry.namespace and f"env_{entry.namespace}",
        "expires_at": entry.expires_ms and time_text(entry.expires_ms),
        "last_used_at": entry.used_ms and time_text(entry.used_ms),
    }
    return {
        "id": entry.name,
        "name": entry.name,
        "key_prefix": KEY_PREFIX,  # The cluster keeps no part of a key.
        "role_ids": [role for role, right in ROLES.items() if right == entry.right],
        "created_at": time_text(entry.created_ms),
        **{name: value for name, value in rare.items() if value},
    }


def _issued(key: str, report: ApiKeyAdminResponse, expected: ApiKeyListEntry) -> Message:
    return {
        **_shown(report.keys[0] if report.keys else expected),
        "key": key,
        "secret": key,
        **_reach(report),
    }


def _reach(report: ApiKeyAdminResponse) -> Message:
    return {"auth_required": report.is_required, "unconfirmed_nodes": report.unconfirmed}


def _right_of(roles: list[object]) -> int:
    rights = [ROLES.get(f"role_{str(each).removeprefix('role_')}", 0) for each in roles]
    if 0 in rights:
        raise invalid(
            f"unknown role {roles[rights.index(0)]!r:.40} in role_ids: expected "
            f"{' or '.join(ROLES)}"
        )
    return max(rights, default=WRITE)


def _order_of(body: Message) -> ApiKeyAdminRequest:
    if "envId" in body and "env_id" not in body:  # As the page of the JavaScript SDK has it.
        body = {"env_id" if name == "envId" else name: value for name, value in body.items()}
    # A misspelt field would make a key that reaches further, or lasts longer, than was meant.
    if unknown := body.keys() - _FIELDS:
        raise invalid(
            f"unknown API key field {min(unknown)!r:.40}: valid fields are {', '.join(_FIELDS[:5])}"
        )
    if field(body, "platform", False):
        raise enterprise_only("a platform API key", catalog.ONE_RIGHT)
    if field(body, "tool_scopes", []):
        raise ApiError("unimplemented", "Flo does not support agent tools: omit tool_scopes")
    expires_in = field(body, "expires_in", "")
    return ApiKeyAdminRequest(
        "create",
        orders.checked_name(field(body, "name", "")),
        right=_right_of(field(body, "role_ids", [])),
        namespace="" if body.get("env_id") is None else environment_of(field(body, "env_id", "")),
        ttl_ms=ms_within("expires_in", expires_in[:80], 1, KEY_TTL_MS_MAX) if expires_in else 0,
        keeps_open=field(body, "keep_open", False),
    )


async def _create(call: Call) -> RestReply:
    order, now_ms = _order_of(fields_of(call)), call.gateway.now_ms()
    key, report = await orders.issue(call, order)
    expires_ms = order.ttl_ms and now_ms + order.ttl_ms
    expected = ApiKeyListEntry(order.name, order.right, order.namespace, now_ms, expires_ms)
    return RestReply(_issued(key, report, expected), 201)


async def _list(call: Call) -> RestReply:
    if call.query.get("platform", "").lower() == "true":
        raise enterprise_only("a platform API key", catalog.ONE_RIGHT)
    return RestReply([_shown(each) for each in await orders.every_key(call)])


async def _get(call: Call) -> RestReply:
    return RestReply(_shown(await orders.get(call, call.path["id"])))


async def _rotate(call: Call) -> RestReply:
    # A push always has fields: so nobody borrows a node's own address for a rotation.
    if fields_of(call):
        raise invalid("key rotation accepts no fields: to change settings, create a new API key")
    entry = await orders.get(call, call.path["id"])
    return RestReply(_issued(*await orders.rotate(call, entry), entry))


async def _delete(call: Call) -> RestReply:
    report = await orders.remove(call, call.path["id"])
    return RestReply(_reach(report), 202) if report.unconfirmed else RestReply(status=204)


ROUTES: tuple[Route, ...] = (
    RestRoute("POST", "/api/v1/apikeys", _create),
    RestRoute("GET", "/api/v1/apikeys", _list),
    RestRoute("GET", "/api/v1/apikeys/{id}", _get),
    RestRoute("DELETE", "/api/v1/apikeys/{id}", _delete),
    RestRoute("POST", "/api/v1/apikeys/{id}/rotate", _rotate),
)
