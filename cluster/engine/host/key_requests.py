"""Runs the `ApiKeyAdminRequest` of a caller of Ironflow's API in the node, as a request of that
caller.

The engine only says who asks. The node's own gate decides, and the audit names the caller.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, NamedTuple, TypeAlias, cast

from cluster.engine.auth import (
    AccessDenial,
    ApiKeyAdminRequest,
    ApiKeyAdminResponse,
    ApiKeyListEntry,
)
from cluster.gate import refusals
from cluster.gate.callers import Caller, ConnectionOrigin
from cluster.gate.request import ClientRequest, ProtocolLimits, RotateApiKeyRequest
from flo.wire.messages.access import (
    AccessKeyCreate,
    AccessKeyList,
    AccessKeyPage,
    AccessKeyRemove,
    AccessKeyRow,
    AccessKeysChanged,
)
from flo.wire.messages.core import Body, CallContext
from flo.wire.status import Ran, Refusal, Status

if TYPE_CHECKING:
    from cluster.gate.gate import AccessGate
    from cluster.gate.grants import ApiKey
    from cluster.primitives.operation import Answer
    from cluster.protocols.runner import RequestRunner

PROTOCOL = "ironflow"

_CONTEXT = CallContext(deadline_ms=10_000)
_PROTOCOL_LIMITS = ProtocolLimits()
_OF_KEYS = {
    refusals.NO_KEY: "unauthenticated",
    refusals.WRONG_KEY: "unauthenticated",
    refusals.ROOT_IN_CLEAR: "unauthenticated",
}
_OF_STATUS = {
    Status.UNAUTHORIZED: "permission_denied",
    Status.BAD_REQUEST: "invalid_argument",
    Status.NOT_FOUND: "not_found",
    Status.CONFLICT: "already_exists",
    Status.RATE_LIMITED: "resource_exhausted",
    Status.OVERLOADED: "resource_exhausted",
}


class CallerIdentity(NamedTuple):
    """A caller, in a form that a message can carry."""

    digest: str | None
    host: str
    is_local: bool
    is_encrypted: bool


Outcome: TypeAlias = ApiKeyAdminResponse | AccessDenial
KeyHandler: TypeAlias = Callable[[CallerIdentity, ApiKeyAdminRequest], Awaitable[Outcome]]


def who_is(caller: Caller) -> CallerIdentity:
    digest, origin = caller.digest and caller.digest.hex(), caller.origin
    return CallerIdentity(digest or None, origin.host, origin.is_local, origin.is_encrypted)


def denial_of(refusal: Refusal) -> AccessDenial:
    if refusal.ran is not Ran.NO:
        return AccessDenial("deadline_exceeded", f"{refusal.message}; see `flo key list`")
    code = _OF_KEYS.get(refusal) or _OF_STATUS.get(refusal.status, "unavailable")
    return AccessDenial(code, refusal.message)


def run_order(
    router: "RequestRunner", who: CallerIdentity, order: ApiKeyAdminRequest
) -> "asyncio.Future[Outcome]":
    """With its router, it is a `KeyHandler`. The order continues if the future is cancelled."""
    outcome: asyncio.Future[Outcome] = asyncio.get_running_loop().create_future()
    gate, body = router.admission.gate, _request_of(order)
    origin = ConnectionOrigin(who.host, is_local=who.is_local, is_encrypted=who.is_encrypted)
    caller = gate.enter(PROTOCOL, origin)
    caller.become(None if who.digest is None else bytes.fromhex(who.digest))

    def done(answer: "Answer") -> None:
        caller.leave()
        if not outcome.done():
            outcome.set_result(_outcome_of(answer, order, gate))

    refusal = caller.refuse(body)
    if refusal is None:
        router.run(ClientRequest(body, _CONTEXT, _PROTOCOL_LIMITS, caller), done)
    else:
        done(refusal)
    return outcome


def _request_of(order: ApiKeyAdminRequest) -> Body:
    name, digest = order.name.encode(), bytes.fromhex(order.digest)
    if order.action == "list":
        return AccessKeyList(name, order.limit)
    if order.action == "remove":
        return AccessKeyRemove(name)
    if order.action == "rotate":
        return cast(Body, RotateApiKeyRequest(name, digest))
    scope = order.namespace.encode()
    return AccessKeyCreate(name, digest, order.right, scope, order.ttl_ms, order.keeps_open)


def _outcome_of(answer: "Answer", order: ApiKeyAdminRequest, gate: "AccessGate") -> Outcome:
    if isinstance(answer, Refusal):
        return denial_of(answer)
    if isinstance(answer, AccessKeyPage):
        page = [_entry(row.name.decode(), row, row.used_ms) for row in answer.keys]
        return ApiKeyAdminResponse(page, answer.more, answer.is_required, ())
    changed, digest = cast(AccessKeysChanged, answer), bytes.fromhex(order.digest)
    # The change may have taken the caller's permission to list keys.
    made = [_entry(key.name, key) for key in gate.table.keys if key.digest == digest]
    return ApiKeyAdminResponse(made, False, changed.is_required, changed.unconfirmed)


def _entry(name: str, key: "ApiKey | AccessKeyRow", used_ms: int = 0) -> ApiKeyListEntry:
    namespace = key.scope.decode(errors="replace")
    return ApiKeyListEntry(name, key.right, namespace, key.created_ms, key.expires_ms, used_ms)
