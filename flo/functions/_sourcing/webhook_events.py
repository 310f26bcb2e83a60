"""Turns a verified post into an event, and that into the provider's answer."""

from collections.abc import Callable
from hashlib import sha256
from typing import Any, NamedTuple

from flo.functions._sourcing.webhook_posts import WebhookRequest
from flo.functions._sourcing.webhook_signatures import SignatureScheme
from flo.functions._store.event_records import Event, new_event
from flo.functions._store.gateway import Gateway
from flo.functions.run_types import Emitted

ACCEPTED, DEDUPLICATED = "accepted", "deduplicated"
PREFIX_BYTES_MAX = 128

_ID_BYTES_MAX = 200
_REMEMBERED_MS = 4 * 86_400_000
"""For the id of a delivery. Providers repeat one for up to three days."""


class Origin(NamedTuple):
    """The source of a post, as its event shows it."""

    id: str
    key: str
    """Begins the idempotency keys of its events."""
    event_prefix: str
    schema_version: int


def event_of(origin: Origin, scheme: SignatureScheme, post: WebhookRequest, now_ms: int) -> Event:
    """Raises ValidationError."""
    if post.flaw is not None:
        raise post.flaw
    name = ".".join(filter(None, (origin.event_prefix.removesuffix("."), scheme.type_of(post))))
    event = new_event(name, post.data, now_ms, _key_of(origin, scheme.id_of(post)))
    return event._replace(
        source="webhook", version=origin.schema_version, metadata={"webhook_source_id": origin.id}
    )


async def emit(
    gateway: Gateway,
    origin: Origin,
    scheme: SignatureScheme,
    post: WebhookRequest,
    sift: Callable[[Event], Event] | None = None,
) -> Emitted:
    """Raises FloError."""
    event = event_of(origin, scheme, post, gateway.now_ms())
    return await gateway.events.emit(event, sift, _REMEMBERED_MS)


def answer(post: WebhookRequest, emitted: Emitted) -> dict[str, Any]:
    fields = {"status": DEDUPLICATED if emitted.existed else ACCEPTED, "event_id": emitted.id}
    if post.text_at("body:type") == "url_verification":  # Slack sends nothing else before this.
        fields["challenge"] = post.text_at("body:challenge")
    return fields


def _key_of(origin: Origin, delivery_id: str) -> str | None:
    if not delivery_id:
        return None
    if len(delivery_id.encode()) <= _ID_BYTES_MAX and delivery_id.isprintable():
        return f"{origin.key}:{delivery_id}"
    return f"{origin.key}#{sha256(delivery_id.encode()).hexdigest()}"
