"""Changes and reads the cluster's API keys, with the permissions of the caller."""

import asyncio

from cluster.engine.auth import (
    AccessDenial,
    ApiKeyAdminRequest,
    ApiKeyAdminResponse,
    ApiKeyListEntry,
)
from cluster.engine.ironflow.calls import ApiError, Call, invalid, not_found
from flo._util.api_keys import digest_of, looks_like_key, name_problem, new_key
from flo.wire.messages.access import KEY_NAME_BYTES_MAX, PAGE_MAX

_PATIENCE_S = 5.0
_PAUSE_S = 0.1
_UNKNOWN = "deadline_exceeded"


def checked_name(name: str) -> str:
    """Raises ApiError, which never repeats a key."""
    if looks_like_key(name):
        raise invalid(
            "expected the API key's name, which is also its id, but got the secret key itself"
        )
    if (problem := name_problem(name)) is not None:
        raise invalid(problem)
    return name


async def every_key(call: Call) -> list[ApiKeyListEntry]:
    found: list[ApiKeyListEntry] = []
    while True:
        page = await _run(
            call, ApiKeyAdminRequest("list", found[-1].name if found else "", limit=PAGE_MAX)
        )
        found += page.keys
        if not page.more or not page.keys:
            return found


async def find(call: Call, name: str) -> ApiKeyListEntry | None:
    before = f"{name[:-1]}{chr(ord(name[-1]) - 1)}~"[:KEY_NAME_BYTES_MAX]
    page = await _run(call, ApiKeyAdminRequest("list", before))
    return next((each for each in page.keys if each.name == name), None)


async def get(call: Call, name: str) -> ApiKeyListEntry:
    found = await find(call, checked_name(name))
    if found is None:
        raise not_found(f"API key {name!r} not found: see `flo key list`")
    return found


async def issue(call: Call, order: ApiKeyAdminRequest) -> tuple[str, ApiKeyAdminResponse]:
    """Runs an order that needs a new key. That never leaves the engine but in the reply."""
    key = new_key()
    return key, await _run(call, order._replace(digest=digest_of(key.encode()).hex()))


async def rotate(call: Call, entry: ApiKeyListEntry) -> tuple[str, ApiKeyAdminResponse]:
    if 0 < entry.expires_ms <= call.gateway.now_ms():
        message = f"the key {entry.name!r} has expired: delete it, and create a new one"
        raise ApiError("failed_precondition", message)
    return await issue(call, ApiKeyAdminRequest("rotate", entry.name))


async def remove(call: Call, name: str) -> ApiKeyAdminResponse:
    return await _run(call, ApiKeyAdminRequest("remove", checked_name(name)))


async def _run(call: Call, order: ApiKeyAdminRequest) -> ApiKeyAdminResponse:
    """Repeats the order through a change of leader. Raises ApiError."""
    assert call.caller_context is not None
    now = asyncio.get_running_loop().time
    until = now() + _PATIENCE_S
    doubt: AccessDenial | None = None
    while isinstance(outcome := await call.caller_context.order(order), AccessDenial):
        if outcome.code == _UNKNOWN:
            doubt = outcome
        if outcome.code not in (_UNKNOWN, "unavailable") or now() >= until:
            raise ApiError(*(doubt or outcome))
        await asyncio.sleep(_PAUSE_S)
    return outcome
