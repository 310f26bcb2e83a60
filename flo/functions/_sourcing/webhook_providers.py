"""The signature schemes of well-known providers."""

from flo.functions._sourcing.webhook_signatures import SignatureScheme

_TOLERANCE_S = 300
_STANDARD = SignatureScheme(
    "webhook-signature",
    entry_separator=" ",
    kv_delimiter=",",
    signature_key="v1",
    timestamp_header="webhook-timestamp",
    signing_template="{id}.{ts}.{body}",
    encoding="base64",
    tolerance_seconds=_TOLERANCE_S,
    dedup_id_path="header:webhook-id",
)

PROVIDERS = {
    "github": SignatureScheme(
        "X-Hub-Signature-256",
        kv_delimiter="=",
        signature_key="sha256",
        event_name_path="header:X-GitHub-Event",
        dedup_id_path="header:X-GitHub-Delivery",
    ),
    "stripe": SignatureScheme(
        "Stripe-Signature",
        entry_separator=",",
        kv_delimiter="=",
        signature_key="v1",
        timestamp_key="t",
        signing_template="{ts}.{body}",
        tolerance_seconds=_TOLERANCE_S,
    ),
    "standard": _STANDARD,
    "svix": _STANDARD,
    "slack": SignatureScheme(
        "X-Slack-Signature",
        kv_delimiter="=",
        signature_key="v0",
        timestamp_header="X-Slack-Request-Timestamp",
        signing_template="v0:{ts}:{body}",
        tolerance_seconds=_TOLERANCE_S,
        event_name_path="body:event.type",
    ),
    "shopify": SignatureScheme(
        "X-Shopify-Hmac-Sha256",
        encoding="base64",
        event_name_path="header:X-Shopify-Topic",
        dedup_id_path="header:X-Shopify-Webhook-Id",
    ),
}
