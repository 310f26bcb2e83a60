"""Sources of webhooks, and their deliveries: the calls."""

from functools import partial

from cluster.engine.ironflow.calls import Call, Message, RestRoute, Route, UnaryRpc, invalid
from cluster.engine.ironflow.webhooks import deliveries, edits, ingest, sources
from cluster.engine.ironflow.webhooks.sources import WebhookSource
from flo._validation.checks import within
from flo.functions._sourcing.webhook_posts import BODY_BYTES_MAX, WebhookRequest
from flo.functions._sourcing.webhook_signatures import SignatureScheme
from flo.wire.limits import U32_MAX

PAGE_MAX = 1000

_DELIVERIES = 50
_TRIAL_HEADERS_BYTES_MAX = 64 << 10


def _shown(call: Call, source: WebhookSource, token: str | None = None) -> Message:
    has_previous = source.has_previous(call.gateway.now_ms())
    return {
        "id": source.id_in(call.gateway),
        "name": source.name,
        "event_prefix": source.event_prefix,
        "source_type": "api",
        "metadata": source.metadata,
        "schema_version": source.schema_version,
        "verify_header": source.verify_header,
        "verify_algorithm": source.verify_algorithm,
        "verify_config": source.verify_config,
        "verify_secret_set": bool(source.secret),
        "verify_secret_prev_set": has_previous,
        "verify_secret_prev_expires_at": source.previous_until_ms if has_previous else None,
        "ingest_token_prefix": source.token_prefix,
        "ingest_token": token,
        "created_at": source.created_ms,
        "updated_at": source.updated_ms,
    }


def _page(request: Message, default: int) -> slice:
    offset = within("offset", request.get("offset", 0), 0, U32_MAX)
    return slice(offset, offset + within("limit", request.get("limit") or default, 1, PAGE_MAX))


async def _create(call: Call, request: Message) -> Message:
    gateway, token = call.gateway, sources.new_token()
    source = edits.created(request, gateway.now_ms()).with_token(token)
    if secret := request.get("verify_secret"):
        sealed = await sources.seal(gateway, source, secret)
        source = edits.with_secret(request, sealed, gateway.now_ms(), source)
    await sources.add(gateway, source)
    return _shown(call, source, token)


async def _get(call: Call, request: Message) -> Message:
    return _shown(call, await sources.find(call.gateway, request.get("id", "")))


async def _list(call: Call, request: Message) -> Message:
    page, found = _page(request, PAGE_MAX), await sources.listing(call.gateway)
    return {"sources": [_shown(call, each) for each in found[page]], "total_count": len(found)}


async def _update(call: Call, request: Message) -> Message:
    edit = partial(edits.updated, request)
    return _shown(call, await sources.change(call.gateway, request, edit))


async def _rotate_secret(call: Call, request: Message) -> Message:
    gateway = call.gateway
    if not request.get("verify_secret"):
        raise invalid(
            "verify_secret is required; to remove the secret, call "
            "DisableWebhookSignatureVerification"
        )
    source = await sources.find(gateway, request.get("id", ""))
    sealed = await sources.seal(gateway, source, request["verify_secret"])
    edit = partial(edits.with_secret, request, sealed, gateway.now_ms())
    return _shown(call, await sources.change(gateway, request, edit))


async def _expire_previous(call: Call, request: Message) -> Message:
    return _shown(call, await sources.change(call.gateway, request, edits.without_previous))


async def _disable(call: Call, request: Message) -> Message:
    edit = partial(edits.without_secret, request, call.gateway.now_ms())
    return _shown(call, await sources.change(call.gateway, request, edit))


async def _rotate_token(call: Call, request: Message) -> Message:
    token = sources.new_token()
    source = await sources.change(call.gateway, request, lambda old: old.with_token(token))
    return _shown(call, source, token)


async def _delete(call: Call, request: Message) -> Message:
    await sources.remove(call.gateway, request.get("id", ""))
    return {}


async def _try_config(call: Call, request: Message) -> Message:
    scheme = SignatureScheme.checked(request.get("verify_config", {}))
    if not scheme.signature_header:
        raise invalid("verify_config with a signature_header is required")
    headers = {name.lower(): value for name, value in request.get("headers", {}).items()}
    body = request.get("body", "").encode()
    within("the body's size", len(body), 0, BODY_BYTES_MAX)
    within("the headers' size", sum(map(len, headers.values())), 0, _TRIAL_HEADERS_BYTES_MAX)
    post, secret = WebhookRequest.of(headers, body), await _secret_to_try(call, request)
    objection = scheme.objection(post, secret, call.gateway.now_ms())
    # With the stored secret this call would otherwise sign any text for its caller.
    may_tell = objection is None or bool(request.get("verify_secret"))
    right, presented = scheme.computed(post, secret), scheme.signatures_of(post)
    computed = next((each for each in right if each in presented), right[0])
    return {
        "verified": objection is None,
        "error": objection,
        "signing_string": scheme.signed_text(post).decode(),
        "computed_signature": computed if may_tell else None,
        "presented_signatures": presented,
        "resolved_timestamp": scheme.timestamp_of(post),
        "resolved_event_name": scheme.type_of(post),
        "resolved_dedup_id": scheme.id_of(post),
    }


async def _secret_to_try(call: Call, request: Message) -> bytes:
    given: str = request.get("verify_secret", "")
    if given:
        return given.encode()
    source_id = request.get("source_id")
    source = await sources.find(call.gateway, source_id) if source_id else None
    if source is None or not source.secret:
        raise invalid(
            "verify_secret is required, unless source_id names a webhook source that has one"
        )
    secret = await sources.unseal(call.gateway, source, source.secret)
    if secret is None:
        raise sources.unreadable_secret()
    return secret


async def _list_deliveries(call: Call, request: Message) -> Message:
    gateway, status, page = call.gateway, request.get("status", ""), _page(request, _DELIVERIES)
    if status and status not in deliveries.STATUSES:
        raise invalid(
            f"invalid status {status!r:.80}: expected one of {', '.join(deliveries.STATUSES)}"
        )
    source_id = request.get("source_id")
    of = [await sources.find(gateway, source_id)] if source_id else await sources.listing(gateway)
    found, total = await deliveries.listing(gateway, of, status, page)
    return {"deliveries": found, "total_count": total}


ROUTES: tuple[Route, ...] = (
    UnaryRpc("WebhookService/CreateWebhookSource", _create),
    UnaryRpc("WebhookService/GetWebhookSource", _get),
    UnaryRpc("WebhookService/ListWebhookSources", _list),
    UnaryRpc("WebhookService/UpdateWebhookSource", _update),
    UnaryRpc("WebhookService/RotateWebhookSecret", _rotate_secret),
    UnaryRpc("WebhookService/ExpireWebhookSecretPrev", _expire_previous),
    UnaryRpc("WebhookService/DisableWebhookSignatureVerification", _disable),
    UnaryRpc("WebhookService/RotateWebhookIngestToken", _rotate_token),
    UnaryRpc("WebhookService/TestWebhookVerifyConfig", _try_config),
    UnaryRpc("WebhookService/DeleteWebhookSource", _delete),
    UnaryRpc("WebhookService/ListWebhookDeliveries", _list_deliveries),
    RestRoute(
        "POST",
        "/api/v1/webhooks/{provider}",
        ingest.ingest,
        BODY_BYTES_MAX,
        ingest.unread,
        ingest.admit,
    ),
)
