"""What requests make of a source. No edit but `without_secret` turns verification off."""

from secrets import token_hex

from cluster.engine.ironflow.calls import Message, invalid
from cluster.engine.ironflow.values import dump
from cluster.engine.ironflow.webhooks.sources import WebhookSource
from flo._validation.checks import within
from flo.functions._sourcing.webhook_events import PREFIX_BYTES_MAX
from flo.functions._sourcing.webhook_signatures import TEXT_BYTES_MAX, SignatureScheme
from flo.functions._store.event_records import METADATA_BYTES_MAX, event_name
from flo.wire.limits import U32_MAX

GRACE_S_MAX = 7 * 86_400

_GRACE_S = 86_400


def created(request: Message, now_ms: int) -> WebhookSource:
    """Still without secret and token. Raises ApiError and ValidationError."""
    prefix = request.get("event_prefix", "")
    if not prefix.strip(".") or len(prefix.encode()) > PREFIX_BYTES_MAX:
        raise invalid(
            f"a webhook source needs an event_prefix of 1 to {PREFIX_BYTES_MAX} bytes, such as "
            '"stripe"'
        )
    if not request.get("name"):
        raise invalid(
            "a webhook source needs a name; @ironflow/node sends one from version 0.29 on"
        )
    return updated(request, WebhookSource(token_hex(16), event_name(prefix), now_ms, now_ms))


def updated(request: Message, old: WebhookSource) -> WebhookSource:
    """Name and metadata are replaced; the rest stays unless it is given. Raises ApiError."""
    name, metadata = request.get("name", ""), request.get("metadata") or None
    if not name.strip() or len(name.encode()) > TEXT_BYTES_MAX:
        raise invalid(f"a webhook source needs a name of 1 to {TEXT_BYTES_MAX} bytes")
    if (size := len(dump(metadata))) > METADATA_BYTES_MAX:
        raise invalid(f"metadata has {size} bytes: at most {METADATA_BYTES_MAX} are allowed")
    version = request.get("schema_version") or old.schema_version
    new = old._replace(
        name=name, metadata=metadata, schema_version=within("schema_version", version, 1, U32_MAX)
    )
    return _with_scheme(request, new)


def with_secret(request: Message, sealed: str, now_ms: int, old: WebhookSource) -> WebhookSource:
    """Raises ApiError and ValidationError."""
    if not old.scheme.signature_header:
        raise invalid(
            "verify_secret needs the header that carries the signature: set verify_header, or "
            "verify_config.signature_header"
        )
    return without_secret(request, now_ms, old)._replace(secret=sealed)


def without_secret(request: Message, now_ms: int, old: WebhookSource) -> WebhookSource:
    """Raises ValidationError."""
    grace_s = within("grace_seconds", request.get("grace_seconds", _GRACE_S), 0, GRACE_S_MAX)
    if not grace_s:
        return without_previous(old)._replace(secret="")
    if not old.secret:
        return old
    return old._replace(secret="", previous=old.secret, previous_until_ms=now_ms + 1000 * grace_s)


def without_previous(old: WebhookSource) -> WebhookSource:
    return old._replace(previous="", previous_until_ms=0)


def _with_scheme(request: Message, old: WebhookSource) -> WebhookSource:
    config = {name: value for name, value in request.get("verify_config", {}).items() if value}
    header = request.get("verify_header") or old.verify_header
    algorithm = request.get("verify_algorithm") or old.verify_algorithm
    given = {"signature_header": header, "algorithm": algorithm}
    # The two plain fields mirror those of a config, and set them where none is given.
    scheme = SignatureScheme.checked(
        given | config if config else (old.verify_config or {}) | given
    )
    return old._replace(
        verify_header=scheme.signature_header,
        verify_algorithm=scheme.algorithm if algorithm or scheme.signature_header else "",
        verify_config=scheme._asdict() if config or old.verify_config else None,
    )
