"""Takes the post of a provider: checks its token and signature, and emits its event."""

from functools import partial

from cluster.engine.ironflow.calls import ApiError, Call, RestReply
from cluster.engine.ironflow.errors import refusal_of
from cluster.engine.ironflow.webhooks import deliveries, sources
from cluster.engine.ironflow.webhooks.deliveries import HIDDEN, DeliveryRecorder
from cluster.engine.ironflow.webhooks.sources import WebhookSource
from flo.exceptions import FloError
from flo.functions._sourcing import webhook_events
from flo.functions._sourcing.webhook_posts import UnsupportedBodyError, WebhookRequest
from flo.functions._sourcing.webhook_signatures import MISMATCH
from flo.functions._store.gateway import Gateway
from flo.functions._store.trigger_filters import sifted
from flo.functions.run_types import Emitted

_STRANGER = "invalid ingest token"


async def ingest(call: Call) -> RestReply:
    gateway, source, token = await admit(call)
    signed = post = WebhookRequest.of(call.headers, call.body)
    if token.encode() in call.body:  # GitHub's first post quotes the URL.
        post = WebhookRequest.of(call.headers, call.body.replace(token.encode(), HIDDEN.encode()))
    fields = deliveries.shown(post, source.scheme)
    record = partial(call.site.part(DeliveryRecorder).record, gateway, source)
    try:
        fields["signature_key"] = await _verify(gateway, source, signed)
        emitted = await _emit(gateway, source, post)
    except (ApiError, FloError) as error:
        refusal, status = refusal_of(error, "of a webhook"), deliveries.FAILED
        if refusal.code == "unauthenticated":
            fields["signature_key"], status = "invalid", deliveries.REJECTED
        await record(status, {**fields, "error": refusal.message})
        raise refusal from None
    answer = webhook_events.answer(post, emitted)
    await record(answer["status"], {**fields, "event_id": emitted.id})
    return RestReply(answer)


async def unread(call: Call, error: ApiError) -> None:
    gateway, source, _ = await admit(call)
    recorder = call.site.part(DeliveryRecorder)
    await recorder.record(gateway, source, deliveries.REJECTED, {"error": error.message})


async def admit(call: Call) -> tuple[Gateway, WebhookSource, str]:
    """The source, with its gateway and token. Raises ApiError."""
    source_id = call.path["provider"]
    namespace = sources.namespace_in(source_id)
    if namespace is None:
        raise sources.no_source(source_id)
    gateway = call.site.gateway_of(namespace)
    source = await sources.find(gateway, source_id)
    bearer = call.headers.get("authorization", "").strip().rpartition(" ")[2]
    token = call.query.get("token") or bearer
    if not source.has_token(token):
        recorder = call.site.part(DeliveryRecorder)
        await recorder.record(gateway, source, deliveries.REJECTED, {"error": _STRANGER})
        message = f"{_STRANGER}: end the URL with ?token= and the source's current token"
        raise ApiError("unauthenticated", message)
    return gateway, source, token


async def _verify(gateway: Gateway, source: WebhookSource, post: WebhookRequest) -> str:
    """Which secret has signed the post: "current", "prev" or "none". Raises ApiError."""
    scheme, now_ms = source.scheme, gateway.now_ms()
    objection = None
    if source.secret:
        secret = await sources.unseal(gateway, source, source.secret)
        if secret is None:
            raise sources.unreadable_secret()
        if (objection := scheme.objection(post, secret, now_ms)) is None:
            return "current"
    if source.has_previous(now_ms) and objection in (None, MISMATCH):
        secret = await sources.unseal(gateway, source, source.previous)
        second = MISMATCH if secret is None else scheme.objection(post, secret, now_ms)
        if second is None:
            return "prev"
        objection = objection and second
    if objection is not None:
        raise ApiError("unauthenticated", objection)
    return "none"


async def _emit(gateway: Gateway, source: WebhookSource, post: WebhookRequest) -> Emitted:
    """Raises ApiError and FloError."""
    if isinstance(post.flaw, UnsupportedBodyError):
        raise ApiError("invalid_argument", str(post.flaw), status=415)
    origin = webhook_events.Origin(
        source.id_in(gateway), source.key, source.event_prefix, source.schema_version
    )
    return await webhook_events.emit(
        gateway, origin, source.scheme, post, partial(sifted, post.data)
    )
