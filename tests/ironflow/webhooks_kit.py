"""Sources of webhooks by plain JSON, and providers that sign as the real ones do."""

import hmac
import json
from base64 import b64decode, b64encode
from contextlib import contextmanager

import pytest
from ironflow import IronflowRPCError

from flo.functions._sourcing.log import START, EventLogReader, event_of
from flo.wire.messages.engine_terms import EVENTS
from tests.ironflow.stores_kit import with_flo

SECRET = "whsec_" + b64encode(b"a key for these tests only").decode()
PLAIN = {"verify_header": "X-Sig", "verify_algorithm": "hmac-sha256", "verify_secret": SECRET}
GITHUB = {
    "signature_header": "X-Hub-Signature-256",
    "kv_delimiter": "=",
    "signature_key": "sha256",
    "event_name_path": "header:X-GitHub-Event",
    "dedup_id_path": "header:X-GitHub-Delivery",
}
STRIPE = {
    "signature_header": "Stripe-Signature",
    "entry_separator": ",",
    "kv_delimiter": "=",
    "signature_key": "v1",
    "timestamp_key": "t",
    "signing_template": "{ts}.{body}",
    "tolerance_seconds": 300,
}
SLACK = {
    "signature_header": "X-Slack-Signature",
    "kv_delimiter": "=",
    "signature_key": "v0",
    "timestamp_header": "X-Slack-Request-Timestamp",
    "signing_template": "v0:{ts}:{body}",
    "tolerance_seconds": 300,
    "event_name_path": "body:event.type",
}
SHOPIFY = {
    "signature_header": "X-Shopify-Hmac-Sha256",
    "encoding": "base64",
    "event_name_path": "header:X-Shopify-Topic",
    "dedup_id_path": "header:X-Shopify-Webhook-Id",
}
STANDARD = {
    "signature_header": "webhook-signature",
    "entry_separator": " ",
    "kv_delimiter": ",",
    "signature_key": "v1",
    "timestamp_header": "webhook-timestamp",
    "signing_template": "{id}.{ts}.{body}",
    "encoding": "base64",
    "tolerance_seconds": 300,
    "dedup_id_path": "header:webhook-id",
}


def in_hex(text, secret=SECRET, algorithm="sha256"):
    return hmac.digest(secret.encode(), text.encode(), algorithm).hex()


def github(body, _now):
    named = {"X-GitHub-Event": "push", "X-GitHub-Delivery": "d1"}
    return {"X-Hub-Signature-256": f"sha256={in_hex(body)}", **named}


def stripe(body, now):
    return {"Stripe-Signature": f"t={now},v1={'0' * 64},v1={in_hex(f'{now}.{body}')},v0=00"}


def slack(body, now):
    signature = in_hex(f"v0:{now}:{body}")
    return {"X-Slack-Signature": f"v0={signature}", "X-Slack-Request-Timestamp": str(now)}


def shopify(body, _now):
    named = {"X-Shopify-Topic": "orders/create", "X-Shopify-Webhook-Id": "d1"}
    return {"X-Shopify-Hmac-Sha256": b64encode(bytes.fromhex(in_hex(body))).decode(), **named}


def standard(body, now):
    digest = hmac.digest(b64decode(SECRET[6:]), f"d1.{now}.{body}".encode(), "sha256")
    named = {"webhook-id": "d1", "webhook-timestamp": str(now)}
    return {"webhook-signature": f"v1,AAAA v1,{b64encode(digest).decode()}", **named}


@contextmanager
def refused(code, text):
    with pytest.raises(IronflowRPCError, match=text) as caught:
        yield
    assert caught.value.code == code


def call(http, method, status=200, /, **body):
    answer = http.post(f"/ironflow.v1.WebhookService/{method}", json=body)
    assert answer.status_code == status, answer.text
    return answer.json()


class Hook:
    """A new source, and its provider, who names no environment."""

    def __init__(self, http, **fields):
        self.http = http
        self.made = call(http, "CreateWebhookSource", **{"name": "n", "event_prefix": "p"} | fields)
        self.id, self.token = self.made["id"], self.made["ingest_token"]

    def call(self, method, status=200, /, **body):
        return call(self.http, method, status, id=self.id, **body)

    def post(self, body, headers=None, token=None, http=None):
        text = body if isinstance(body, str | bytes) else json.dumps(body)
        url, query = f"/api/v1/webhooks/{self.id}", {"token": token or self.token}
        http = http or self.http
        request = http.build_request("POST", url, content=text, headers=headers, params=query)
        request.headers.pop("X-Ironflow-Environment-ID", None)
        return http.send(request)

    def signed(self, secret, delivery):
        body = json.dumps({"id": delivery})
        return self.post(body, {"X-Sig": in_hex(body, secret)}).status_code

    def log(self, *names, **fields):
        """The oldest first; with names, only those fields."""
        found = call(self.http, "ListWebhookDeliveries", source_id=self.id, **fields)["deliveries"]
        return [tuple(map(each.get, names)) if names else each for each in reversed(found)]


def events_in(endpoint, env):
    async def read(flo):
        log = EventLogReader(flo.runs._gateway, EVENTS)
        return [event_of(each) async for each in log.between(START)]

    return with_flo(endpoint, env, read)
