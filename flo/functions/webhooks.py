"""Webhooks that a program's own web server receives."""

import json
from collections.abc import Mapping, Sequence
from math import ceil
from os import urandom
from time import time_ns
from typing import Any

from flo._validation.checks import within
from flo.argument_types import Duration
from flo.exceptions import UnauthorizedError, ValidationError, ValueTooLargeError
from flo.functions._sourcing import webhook_events
from flo.functions._sourcing.log import public
from flo.functions._sourcing.webhook_events import PREFIX_BYTES_MAX, Origin
from flo.functions._sourcing.webhook_posts import (
    BODY_BYTES_MAX,
    UnsupportedBodyError,
    WebhookRequest,
)
from flo.functions._sourcing.webhook_providers import PROVIDERS
from flo.functions._sourcing.webhook_signatures import MISMATCH, SECRET_BYTES_MAX, SignatureScheme
from flo.functions._store.arguments import span_ms
from flo.functions._store.event_records import event_name
from flo.functions._store.gateway import Gateway
from flo.functions.event_types import Event
from flo.functions.topic_types import WebhookReply
from flo.wire.limits import U32_MAX
from flo.wire.status import Ran

_SECRETS_MAX = 8


class _RejectedError(UnauthorizedError):
    """The provider is not authorized, as opposed to this client."""


class Webhook:
    """A source of signed HTTP requests, which `client.receive_webhook` turns into events.

    An event is named after the source and the request's type, such as `stripe.invoice.paid` or
    `github.push`, and its data is the request's body.

    Example:
        stripe = Webhook("stripe", secret="whsec_example")
        print(stripe)  # <Webhook 'stripe'>
    """

    def __init__(
        self,
        name: str,
        *,
        secret: str | Sequence[str],
        scheme: str | Mapping[str, Any] | None = None,
        tolerance: Duration | None = None,
        schema_version: int = 1,
    ) -> None:
        """Declares a source, without sending a request.

        Args:
            name: The beginning of its events' names, up to 128 bytes.
            secret: The signing secret, or during a rotation a list of up to 8 that are all valid.
            scheme: "github", "stripe", "standard" (Standard Webhooks), "svix", "slack" or
                "shopify"; by default `name`. For other providers, a dict with the fields in
                docs/reference/limits/compatibility.md#webhooks.
            tolerance: Seconds by which a signed timestamp may differ from this machine's clock
                (default 300). GitHub and Shopify sign no timestamp.
            schema_version: The `schema_version` of its events (default 1).

        Raises:
            ValidationError: An argument is invalid.
        """
        if not event_name(name).strip(".") or len(name.encode()) > PREFIX_BYTES_MAX:
            raise ValidationError(
                f"invalid webhook name {name!r:.80}: expected 1 to {PREFIX_BYTES_MAX} bytes, such "
                'as "stripe"'
            )
        version = within("schema_version", schema_version, 1, U32_MAX)
        self._origin = Origin(name, "webhook", name, version)
        self._scheme = _scheme_of(name if scheme is None else scheme, tolerance)
        self._secrets = _secrets_of(secret)

    def __repr__(self) -> str:
        return f"<Webhook {self._origin.id!r}>"

    def verify(self, body: bytes, headers: Mapping[str, str]) -> Event:
        """Checks a request, and returns the event that it would become. Nothing is stored.

        Args:
            body: The request's body, exactly as received.
            headers: The request's headers.

        Raises:
            UnauthorizedError: The signature or the timestamp is wrong.
            ValidationError: The body cannot become an event.

        Example:
            stripe, body = Webhook("stripe", secret="whsec_example"), b'{"type": "invoice.paid"}'
            print(stripe.verify(body, stripe.sign(body)).name)  # stripe.invoice.paid
        """
        now_ms = time_ns() // 1_000_000
        post = self._verified(_checked_body(body), _lowered(headers), now_ms)
        event = webhook_events.event_of(self._origin, self._scheme, post, now_ms)
        return public(event, json.loads(event.data))

    def sign(self, body: bytes, headers: Mapping[str, str] | None = None) -> dict[str, str]:
        """Returns the headers with which the provider would send a body now, for tests.

        Args:
            body: The request's body.
            headers: Further headers, such as the type. A missing delivery id is made up.

        Example:
            github = Webhook("github", secret="example")
            headers = github.sign(b"{}", {"X-GitHub-Event": "push"})
            print(github.verify(b"{}", headers).name)  # github.push
        """
        scheme, found = self._scheme, _lowered(headers or {})
        place, _, id_header = scheme.dedup_id_path.partition(":")
        if place == "header":
            found.setdefault(id_header.lower(), urandom(16).hex())
        post = WebhookRequest.of(found, _checked_body(body))
        return scheme.signed(post, self._secrets[0], time_ns() // 1_000_000)

    async def _receive(
        self, gateway: Gateway, body: bytes, headers: Mapping[str, str]
    ) -> WebhookReply:
        body, headers, now_ms = _checked_body(body), _lowered(headers), gateway.now_ms()
        try:
            post = self._verified(body, headers, now_ms)
            emitted = await webhook_events.emit(gateway, self._origin, self._scheme, post)
        except _RejectedError as error:
            return WebhookReply(401, {"error": str(error)})
        except ValueTooLargeError as error:
            return WebhookReply(413, {"error": str(error)})
        except ValidationError as error:
            status = 415 if isinstance(error, UnsupportedBodyError) else 400
            return WebhookReply(status, {"error": str(error)})
        return WebhookReply(200, webhook_events.answer(post, emitted))

    def _verified(self, body: bytes, headers: Mapping[str, str], now_ms: int) -> WebhookRequest:
        if len(body) > BODY_BYTES_MAX:
            raise ValueTooLargeError(
                f"the body has {len(body)} bytes: at most {BODY_BYTES_MAX} are allowed"
            )
        if self._scheme.signature_header == "webhook-signature":  # Svix uses either prefix.
            headers = {name.replace("svix-", "webhook-"): each for name, each in headers.items()}
        post = WebhookRequest.of(headers, body)
        objections = [self._scheme.objection(post, secret, now_ms) for secret in self._secrets]
        if None in objections:
            return post
        reason = next((each for each in objections if each and each != MISMATCH), MISMATCH)
        raise _RejectedError(reason, ran=Ran.NO)


def _scheme_of(given: object, tolerance: Duration | None) -> SignatureScheme:
    if isinstance(given, Mapping):
        scheme = SignatureScheme.checked(_typed(given))
    elif isinstance(given, str) and given in PROVIDERS:
        scheme = PROVIDERS[given]
    else:
        raise ValidationError(
            f"unknown webhook scheme {given!r:.80}: pass scheme= with one of "
            f"{', '.join(PROVIDERS)}, or with a dict that describes the signature"
        )
    if not scheme.signature_header:
        raise ValidationError("the scheme needs a signature_header, such as X-Signature")
    if "{ts}" not in scheme.signing_template:
        if tolerance is not None:
            raise ValidationError("this scheme signs no timestamp: omit tolerance")
        return scheme
    if tolerance is None:
        tolerance = scheme.tolerance_seconds or PROVIDERS["standard"].tolerance_seconds
    return scheme._replace(tolerance_seconds=ceil(span_ms("tolerance", tolerance, 1000) / 1000))


def _typed(config: Mapping[str, Any]) -> Mapping[str, Any]:
    defaults = SignatureScheme._field_defaults
    for name, value in config.items():
        if name not in defaults:
            raise ValidationError(
                f"unknown field {name!r:.80} in the scheme: expected any of {', '.join(defaults)}"
            )
        if type(value) is not (kind := type(defaults[name])):
            raise ValidationError(f"invalid {name} {value!r:.80}: expected a {kind.__name__}")
    return config


def _secrets_of(given: object) -> list[bytes]:
    """No error shows a value."""
    texts = list(given) if isinstance(given, list | tuple) else [given]
    if not 0 < len(texts) <= _SECRETS_MAX:
        raise ValidationError(f"got {len(texts)} webhook secrets: expected 1 to {_SECRETS_MAX}")
    found = [each.encode(errors="replace") if isinstance(each, str) else b"" for each in texts]
    if not all(it.removeprefix(b"whsec_").strip() and len(it) <= SECRET_BYTES_MAX for it in found):
        raise ValidationError(
            f"a webhook secret must be a string of 1 to {SECRET_BYTES_MAX} bytes: check that its "
            "environment variable is set"
        )
    return found


def _checked_body(body: object) -> bytes:
    if not isinstance(body, bytes | bytearray | memoryview):
        raise ValidationError(
            f"invalid body of type {type(body).__name__}: pass the request's bytes as received, "
            "since the signature is made of them"
        )
    return bytes(body)


def _lowered(headers: Any) -> dict[str, str]:
    """Werkzeug's headers are no Mapping."""
    pairs = list(headers.items()) if hasattr(headers, "items") else [(None, None)]
    if not all(isinstance(name, str) and isinstance(value, str) for name, value in pairs):
        raise ValidationError("invalid headers: expected strings by name, such as request.headers")
    return {str(name).lower(): str(value) for name, value in pairs}
