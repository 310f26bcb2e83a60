"""`flo.Webhook` against providers that sign independently of it."""

import json
import time

import pytest

from flo import UnauthorizedError, ValidationError, Webhook
from flo.functions import webhooks
from tests.ironflow import webhooks_kit as kit

BODY = json.dumps({"id": "d1", "type": "a.b", "event": {"type": "c"}, "text": "é"})


def svix(body, now):
    return {name.replace("webhook", "svix"): it for name, it in kit.standard(body, now).items()}


@pytest.mark.parametrize(
    ("scheme", "provider", "name", "has_time"),
    [
        ("github", kit.github, "push", False),
        ("stripe", kit.stripe, "a.b", True),
        ("standard", kit.standard, "a.b", True),
        ("svix", svix, "a.b", True),
        ("slack", kit.slack, "c", True),
        ("shopify", kit.shopify, "orders/create", False),
        (kit.STRIPE | {"tolerance_seconds": 0}, kit.stripe, "a.b", True),
    ],
)
def test_only_a_fresh_post_with_one_of_the_secrets_is_valid(scheme, provider, name, has_time):
    hook, now = Webhook("p", scheme=scheme, secret=["newer", kit.SECRET]), int(time.time())
    body, headers = BODY.encode(), provider(BODY, now)
    event = hook.verify(body, headers)
    assert (event.name, event.data) == (f"p.{name}", json.loads(BODY))
    assert hook.verify(body, hook.sign(body)).data == event.data
    for other, given, told, text in [
        (hook, body + b" ", headers, "mismatch"),
        (hook, body, dict.fromkeys(headers, "t=\udcff,v1=\udcff"), "signature|timestamp"),
        (hook, body, {}, "no signature"),
        (Webhook("p", scheme=scheme, secret="newer"), body, headers, "mismatch"),
        *[(hook, body, provider(BODY, now + off), "is 300 s") for off in (-900, 900) if has_time],
    ]:
        with pytest.raises(UnauthorizedError, match=text):
            other.verify(given, told)
    if has_time:
        patient = Webhook("p", scheme=scheme, secret=kit.SECRET, tolerance="1h")
        assert patient.verify(body, provider(BODY, now - 900)).name == event.name


def test_a_standard_secret_needs_neither_prefix_nor_padding(monkeypatch):
    monkeypatch.setattr(webhooks, "time_ns", lambda: 10**18)
    assert kit.SECRET.endswith("=")
    for secret in (kit.SECRET.rstrip("="), kit.SECRET.removeprefix("whsec_")):
        event = Webhook("standard", secret=secret).verify(BODY.encode(), kit.standard(BODY, 10**9))
        assert event.name == "standard.a.b"


@pytest.mark.parametrize(
    ("text", "options"),
    [
        ("environment variable", {"secret": None}),
        ("environment variable", {"secret": ["hush", " "]}),
        ("environment variable", {"secret": "whsec_"}),
        ("4096 bytes", {"secret": 2000 * "hush"}),
        ("got 0", {"secret": []}),
        ("one of github, stripe", {"scheme": "paypal"}),
        ("unknown field 'header'", {"scheme": {"header": "X"}}),
        ("expected a str", {"scheme": {"signature_header": 1}}),
        ("needs a signature_header", {"scheme": {}}),
        ("no timestamp", {"scheme": "github", "tolerance": 5}),
        ("tolerance of 0", {"tolerance": 0}),
    ],
)
def test_mistakes_are_named_without_the_secret(text, options):
    with pytest.raises(ValidationError, match=text) as caught:
        Webhook("stripe", **{"secret": "hush"} | options)
    assert "hush" not in str(caught.value)


def test_a_parsed_body_is_refused():
    hook = Webhook("stripe", secret="hush")
    assert repr(hook) == "<Webhook 'stripe'>"
    with pytest.raises(ValidationError, match="bytes as received"):
        hook.verify({"id": 1}, {})
    with pytest.raises(ValidationError, match=r"request\.headers"):
        hook.verify(b"{}", [(b"a", b"b")])
