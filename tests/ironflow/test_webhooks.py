"""Sources of webhooks, the posts of providers, and the log of deliveries."""

import asyncio
import json
import random
import socket
import time
from concurrent.futures import ThreadPoolExecutor
from urllib.parse import urlencode

import httpx
import pytest
from ironflow.rpc import v1
from ironflow.serve import Webhook, WebhookEvent, serve
from ironflow.worker import function

from cluster.engine.ironflow.webhooks import deliveries, sources
from flo import FloClient, ValidationError
from flo.functions._sourcing.webhook_posts import WebhookRequest
from flo.functions._sourcing.webhook_signatures import SignatureScheme
from tests.integration.kit import eventually
from tests.ironflow import webhooks_kit as kit
from tests.ironflow.conftest import ENVIRONMENT_HEADER
from tests.ironflow.kit import request
from tests.ironflow.stores_kit import exported
from tests.ironflow.webhooks_kit import PLAIN, SECRET, Hook, call, events_in, in_hex, refused
from tests.support.waiting import until_sync

FORM = {"content-type": "application/x-www-form-urlencoded"}


def test_the_sdk_manages_sources(rpc, http):
    hooks, fields = rpc.webhooks, {"verify_config": kit.STRIPE, "metadata": {"team": "pay"}}
    given = request(v1.CreateWebhookSourceRequest, name="a", event_prefix="stripe", **fields)
    made, other = hooks.create_source(given), Hook(http)
    read = hooks.get_source(v1.GetWebhookSourceRequest(id=made.id))
    assert (read.ingest_token, read.ingest_token_prefix) == ("", made.ingest_token[:13])
    assert (read.verify_header, read.metadata.to_python()) == ("Stripe-Signature", {"team": "pay"})
    rotation = {"id": made.id, "verify_secret": "one", "expected_updated_at": read.updated_at}
    assert hooks.rotate_secret(v1.RotateWebhookSecretRequest(**rotation)).verify_secret_set
    with refused("aborted", "read it again"):
        hooks.rotate_secret(v1.RotateWebhookSecretRequest(**rotation))
    at_once = v1.RotateWebhookSecretRequest(id=made.id, verify_secret="two", grace_seconds=0)
    assert not hooks.rotate_secret(at_once).verify_secret_prev_set
    renamed = hooks.update_source(v1.UpdateWebhookSourceRequest(id=made.id, name="b"))
    assert (renamed.name, renamed.metadata, renamed.verify_secret_set) == ("b", None, True)
    assert renamed.verify_config == made.verify_config
    page = hooks.list_sources(v1.ListWebhookSourcesRequest(limit=1, offset=1))
    assert (len(page.sources), page.total_count) == (1, 2)

    event = other.post({"id": 7}).json()["event_id"]
    (delivery,) = hooks.list_deliveries(v1.ListWebhookDeliveriesRequest()).deliveries
    assert (delivery.source_id, delivery.external_id, delivery.event_id) == (other.id, "7", event)
    hooks.delete_source(v1.DeleteWebhookSourceRequest(id=other.id))
    assert other.post({}).status_code == 404
    assert hooks.list_deliveries(v1.ListWebhookDeliveriesRequest()).total_count == 0
    assert [each["id"] for each in call(http, "ListWebhookSources")["sources"]] == [made.id]


async def test_a_post_starts_the_functions_whose_filters_hold(sdk, http):
    @function(id="f", triggers=[{"event": "p.paid", "expression": "data.cents > 5"}])
    async def paid(ctx):
        event = ctx.event
        seen.put_nowait((event.data["cents"], event.source, event.version, event.metadata))

    seen, hook = asyncio.Queue(), Hook(http, schema_version=3)
    async with sdk.worker(paid):
        for cents in (1, 9):
            assert hook.post({"type": "paid", "cents": cents}).status_code == 200
        assert await seen.get() == (9, "webhook", 3, {"webhook_source_id": hook.id})


@pytest.mark.parametrize(
    ("config", "sign", "name"),
    [
        (kit.GITHUB, kit.github, "p.push"),
        (kit.STRIPE, kit.stripe, "p.paid"),
        (kit.SLACK, kit.slack, "p.message"),
        (kit.SHOPIFY, kit.shopify, "p.orders/create"),
        (kit.STANDARD, kit.standard, "p.paid"),
    ],
)
def test_the_styles_of_providers(http, endpoint, env, config, sign, name):
    hook, now = Hook(http, verify_config=config, verify_secret=SECRET), int(time.time())
    data = {"type": "paid", "event_id": "d1", "event": {"type": "message"}, "text": "ü {ts} {id}"}
    body = json.dumps(data, ensure_ascii=False, indent=1)
    assert hook.post(body + " ", sign(body, now)).json()["message"] == "signature mismatch"
    assert "has no signature" in hook.post(body).json()["message"]
    if "tolerance_seconds" in config:
        for off in (-1000, 1000):
            assert "the tolerance is 300 s" in hook.post(body, sign(body, now + off)).text
    first, second = (hook.post(body, sign(body, now)).json() for _ in range(2))
    assert (first["status"], second) == ("accepted", {**first, "status": "deduplicated"})
    assert [(each.name, each.data) for each in events_in(endpoint, env)] == [(name, data)]
    assert hook.log("external_id", "signature_key", status="accepted") == [("d1", "current")]


def test_rotations_and_what_the_log_says_of_them(http):
    hook = Hook(http, **PLAIN)
    assert hook.call("RotateWebhookSecret", verify_secret="new")["verify_secret_prev_set"]
    assert [hook.signed(SECRET, "a"), hook.signed("new", "b")] == [200, 200]
    expired = hook.call("ExpireWebhookSecretPrev")
    assert hook.call("ExpireWebhookSecretPrev") == expired
    assert hook.signed(SECRET, "c") == 401
    token = hook.call("RotateWebhookIngestToken")["ingest_token"]
    assert hook.signed("new", "d") == 401
    hook.token = token
    assert not hook.call("DisableWebhookSignatureVerification")["verify_secret_set"]
    assert [hook.signed("new", "e"), hook.post({"id": "f"}).status_code] == [200, 200]
    assert hook.log("external_id", "status", "signature_key", "error") == [
        ("a", "accepted", "prev", None),
        ("b", "accepted", "current", None),
        ("c", "rejected", "invalid", "signature mismatch"),
        (None, "rejected", None, "invalid ingest token"),
        ("e", "accepted", "prev", None),
        ("f", "accepted", "none", None),
    ]
    assert hook.log("external_id", limit=2, offset=3) == [("b",), ("c",)]
    assert hook.log("external_id", limit=1) == [("f",)]


def test_the_grace_ends_by_itself(http):
    hook = Hook(http, **PLAIN)
    hook.call("RotateWebhookSecret", verify_secret="new", grace_seconds=1)
    until_sync(lambda: not hook.call("GetWebhookSource")["verify_secret_prev_set"])
    assert [hook.signed(SECRET, "a"), hook.signed("new", "a")] == [401, 200]


def test_no_update_turns_verification_off(http):
    hook = Hook(http, **PLAIN | {"verify_algorithm": "sha1"})
    for fields in ({}, {"verify_config": {}}, {"verify_config": {"event_name_path": "body:a"}}):
        assert hook.call("UpdateWebhookSource", name="m", **fields)["verify_header"] == "X-Sig"
        assert hook.post("{}").status_code == 401
        assert hook.post("{}", {"X-Sig": "sha1=" + in_hex("{}", SECRET, "sha1").upper()}).is_success


def test_of_concurrent_changes_with_one_expectation_one_wins(http):
    hook = Hook(http)

    def rename(name):
        body = {"id": hook.id, "name": name, "expectedUpdatedAt": hook.made["updated_at"]}
        return http.post("/ironflow.v1.WebhookService/UpdateWebhookSource", json=body).status_code

    with ThreadPoolExecutor(6) as pool:
        answers = dict(zip("abcdef", pool.map(rename, "abcdef"), strict=True))
    assert sorted(answers.values()) == [200, *5 * [409]]
    assert answers[hook.call("GetWebhookSource")["name"]] == 200


@pytest.mark.parametrize("delivery", ["d1", 12, "ü\n" * 500], ids=range(3))
def test_concurrent_repetitions_make_one_event_for_each_source(http, endpoint, env, delivery):
    hooks = [Hook(http), Hook(http)]
    with ThreadPoolExecutor(8) as pool:
        answers = list(pool.map(lambda hook: hook.post({"id": delivery}).json(), 4 * hooks))
    accepted = sorted(each["event_id"] for each in answers if each["status"] == "accepted")
    assert sorted(each.id for each in events_in(endpoint, env)) == accepted
    assert (len(accepted), {each["event_id"] for each in answers}) == (2, set(accepted))


def test_bodies_as_providers_send_them(http, endpoint, env):
    hook = Hook(http, event_prefix="p.")
    posts = [
        (
            urlencode({"payload": '{"type": "Push Hook"}'}),
            FORM,
            "p.Push_Hook",
            {"type": "Push Hook"},
        ),
        ("type=sms&to=%2B1&to=2&a=", FORM, "p.sms", {"type": "sms", "to": ["+1", "2"], "a": ""}),
        ('{"a": "b=c"}', FORM, "p", {"a": "b=c"}),
        ("[1, 2]", {"content-type": "text/plain"}, "p", [1, 2]),
        ("", {}, "p", {}),
        ("", {}, "p", {}),
    ]
    for body, headers, *_ in posts:
        assert hook.post(body, headers).status_code == 200
    found = [(each.name, each.data) for each in events_in(endpoint, env)]
    assert found == [each[2:] for each in posts]
    assert hook.post({"type": "url_verification", "challenge": "c"}).json()["challenge"] == "c"


def test_a_body_that_makes_no_event_is_refused_with_the_cause(http, endpoint, env):
    hook = Hook(http)
    posts = [
        ("<a/>", {"content-type": "text/xml"}, 415, "neither JSON nor a form"),
        ('{"a":', {}, 400, "not valid JSON"),
        ("[" * 5000 + "]" * 5000, {}, 400, "nests"),
        ("a=%ff", FORM, 400, "not valid UTF-8"),
        ("a=1&" * 10_000, FORM, 400, "more than 1000 fields"),
        ({"id": "\ud83d"}, {}, 400, "the data of"),
        ({"type": "*"}, {}, 400, "event name"),
        ({"type": "a" * 300}, {}, 400, "event name"),
        (["a" * 600_000], {}, 413, "at most 524288"),
        (["a" * (1 << 20)], {}, 413, "1048576"),
    ]
    for body, headers, status, cause in posts:
        answer = hook.post(body, headers)
        assert (answer.status_code, cause in answer.text) == (status, True), answer.text
    logged = hook.log()
    assert [each["status"] for each in logged] == [*9 * ["failed"], "rejected"]
    assert all(post[3] in each["error"] for post, each in zip(posts, logged, strict=True))
    assert len(logged[-2]["request_body"]) == deliveries.BODY_BYTES_MAX
    assert events_in(endpoint, env) == []


def test_no_credential_is_stored_or_shown(http, endpoint, env):
    hook = Hook(http, **PLAIN)
    body = json.dumps({"hook": {"url": f"/hook?token={hook.token}"}})
    headers = {"X-Sig": in_hex(body), "X-Own-Token": "own-value", "User-Agent": "provider"}
    headers["Authorization"] = f"Bearer {hook.token}"
    assert http.post(f"/api/v1/webhooks/{hook.id}", content=body, headers=headers).is_success
    (delivery,) = hook.log()
    kept = delivery["request_headers"]
    assert (kept["user-agent"], kept["x-own-token"]) == ("provider", "[hidden]")
    assert events_in(endpoint, env)[0].data == {"hook": {"url": "/hook?token=[hidden]"}}
    shown = repr([delivery, call(http, "ListWebhookSources"), exported(endpoint, env)])
    for credential in (SECRET, hook.token, in_hex(body), "own-value"):
        assert credential not in shown
    assert http.get("/api/v1/secrets").json() == []


def test_sources_belong_to_their_environment(http, endpoint, env):
    hook, other = Hook(http), f"{env}-other"
    assert hook.post({}, token=Hook(http).token).status_code == 401
    moved = hook.id.replace(env, other)
    for unknown in (moved, "stripe", hook.id + "%2F", "wh_" + 5000 * "a"):
        assert http.post(f"/api/v1/webhooks/{unknown}?token={hook.token}").status_code == 404
    assert exported(endpoint, other) == exported(endpoint, f"{env}-unused")
    http.headers[ENVIRONMENT_HEADER] = other
    for method in ("GetWebhookSource", "DeleteWebhookSource", "RotateWebhookIngestToken"):
        hook.call(method, 404)
    call(http, "ListWebhookDeliveries", 404, source_id=hook.id)


async def test_the_log_is_bounded_and_rejections_displace_no_others(endpoint, env, monkeypatch):
    monkeypatch.setattr(deliveries, "monotonic", lambda: 1.0)
    for stream, limits in list(deliveries._LIMITS.items()):
        monkeypatch.setitem(deliveries._LIMITS, stream, limits._replace(max_len=60))
    source, other = (sources.WebhookSource(32 * digit, "p", 0, 0) for digit in "01")
    async with FloClient(endpoint, namespace=env) as flo:
        gateway, recorder = flo.runs._gateway, deliveries.DeliveryRecorder(None)

        async def flood(one):
            await asyncio.gather(
                *(recorder.record(gateway, one, "rejected", {}) for _ in range(999))
            )

        async def count(status):
            return (await deliveries.listing(gateway, [source, other], status, slice(0, 1)))[1]

        await recorder.record(gateway, source, "accepted", {})
        await flood(source)
        assert await count("rejected") == deliveries.REJECTIONS_MAX
        await flood(other)

        async def is_trimmed():
            return await count("rejected") == 60

        await eventually("the log is trimmed", is_trimmed)
        assert await count("accepted") == 1


def test_a_captured_post_is_tried(rpc, http):
    def tried(body, **fields):
        fields |= {"verify_config": kit.STRIPE, "body": body, "headers": headers}
        return rpc.webhooks.test_verify_config(request(v1.TestWebhookVerifyConfigRequest, **fields))

    body, now, hook = '{"id": "e1", "type": "paid"}', int(time.time()), Hook(http, **PLAIN)
    headers, right = kit.stripe(body, now), in_hex(f"{now}.{body}")
    good = tried(body, source_id=hook.id)
    assert (good.verified, good.error, good.signing_string) == (True, "", f"{now}.{body}")
    assert (good.computed_signature, good.presented_signatures) == (right, ["0" * 64, right])
    resolved = good.resolved_timestamp, good.resolved_event_name, good.resolved_dedup_id
    assert resolved == (str(now), "paid", "e1")
    bad = tried(body, verify_secret="other")
    assert (bad.verified, bad.error) == (False, "signature mismatch")
    assert bad.computed_signature == in_hex(f"{now}.{body}", "other")
    assert tried("another body", source_id=hook.id).computed_signature == ""
    with refused("invalid_argument", "verify_secret is required"):
        tried(body, source_id=Hook(http).id)
    assert hook.log() == []


@pytest.mark.parametrize(
    ("fields", "cause"),
    [
        ({"name": ""}, "a name; @ironflow/node sends one from version 0.29"),
        ({"name": " "}, "a name of 1 to"),
        ({"event_prefix": ""}, "event_prefix"),
        ({"event_prefix": "a b"}, "no spaces"),
        ({"schema_version": -1}, "schema_version"),
        ({"metadata": {"a": "b" * 9000}}, "metadata has"),
        ({"verify_secret": "s"}, "needs the header"),
        (PLAIN | {"verify_secret": "s" * 5000}, "verify_secret has 5000 bytes"),
        (PLAIN | {"verify_algorithm": "md5"}, "hmac-sha256 or hmac-sha1"),
        (PLAIN | {"verify_header": "a b"}, "not a valid header name"),
        ({"verify_config": {"encoding": "raw"}}, "hex or base64"),
        ({"verify_config": {"signing_template": "{id}"}}, "needs {body}"),
        ({"verify_config": {"signing_template": "{body}{url}"}}, "needs {body}"),
        ({"verify_config": {"signing_template": "{body}{body}"}}, "each once"),
        ({"verify_config": {"signing_template": "{ts}{body}"}}, "set timestamp_header"),
        ({"verify_config": {"timestamp_key": "t"}}, "needs a kv_delimiter"),
        ({"verify_config": kit.GITHUB | {"tolerance_seconds": 5}}, "needs {ts}"),
        ({"verify_config": {"dedup_id_path": "id"}}, "invalid dedup_id_path"),
        ({"verify_config": {"signature_key": "k" * 300}}, "at most 255"),
    ],
)
def test_a_mistake_in_a_source_is_named(http, fields, cause):
    given = {"name": "n", "event_prefix": "p"} | fields
    assert cause in call(http, "CreateWebhookSource", 400, **given)["message"]


def test_mistakes_in_other_calls(http):
    hook = Hook(http, **PLAIN)
    assert "verify_secret is required" in hook.call("RotateWebhookSecret", 400)["message"]
    long = hook.call("RotateWebhookSecret", 400, verify_secret="s", grace_seconds=604_801)
    assert "0 to 604800" in long["message"]
    assert "accepted" in call(http, "ListWebhookDeliveries", 400, status="ok")["message"]
    assert "limit of -1" in call(http, "ListWebhookSources", 400, limit=-1)["message"]
    assert "id is required" in call(http, "GetWebhookSource", 400)["message"]


async def test_concurrent_creations_stop_at_the_limit(endpoint, env, monkeypatch):
    monkeypatch.setattr(sources, "SOURCES_MAX", 3)
    async with FloClient(endpoint, namespace=env) as flo:
        gateway = flo.runs._gateway
        adding = [sources.add(gateway, sources.WebhookSource(32 * n, "p", 0, 0)) for n in "01234"]
        errors = list(filter(None, await asyncio.gather(*adding, return_exceptions=True)))
        assert [each.code for each in errors] == 2 * ["failed_precondition"]
        assert len(await sources.listing(gateway)) == 3


def test_random_headers_and_bodies_never_verify_or_raise():
    chance = random.Random(26)
    pieces = [*',= .{}[]"&%ü', "v1", "v0", "t", "sha256", "1", "{body}", "id", "payload", "\\ud83d"]

    def text():
        return "".join(chance.choices(pieces, k=chance.randrange(9)))

    for _ in range(3000):
        config = chance.choice([kit.GITHUB, kit.STRIPE, kit.SLACK, kit.SHOPIFY, kit.STANDARD])
        try:
            scheme = SignatureScheme.checked(config | {chance.choice([*config][:3]): text()})
        except ValidationError:
            scheme = SignatureScheme.checked(config)
        names = scheme.signature_header, scheme.timestamp_header, "webhook-id"
        post = WebhookRequest.of({name.lower(): text() for name in names} | FORM, text().encode())
        assert scheme.objection(post, SECRET.encode(), 0)
        assert post.body in scheme.signed_text(post)
        assert " " not in scheme.type_of(post)


async def test_the_sdks_handler_verifies_and_emits_webhooks(url, endpoint, env):
    async def verify(post):
        if post.headers.get("x-sig") != in_hex(post.body.decode()):
            raise ValueError("not signed")

    def transform(body):
        data = json.loads(body)
        return WebhookEvent(data["name"], data["items"], data["id"])

    async def post(hook, secret=SECRET, **data):
        body = json.dumps(data)
        headers = {"x-sig": in_hex(body, secret)}
        return (await shop.post(f"/webhooks/{hook}", content=body, headers=headers)).status_code

    route = serve(
        [], webhooks=[Webhook("bank", transform, verify)], server_url=url, environment=env
    )
    async with httpx.AsyncClient(transport=httpx.ASGITransport(route), base_url=url) as shop:
        good = {"name": "paid", "items": [1], "id": "d1"}
        assert await asyncio.gather(*(post("bank", **good) for _ in range(3))) == [200, 200, 200]
        assert await post("bank", "wrong", **good | {"id": "d2"}) == 401
        assert await post("bank", id="d3") == 400
        assert await post("bank", **good | {"name": "no name"}) == 502
        assert await post("other", **good) == 404
    found = await asyncio.to_thread(events_in, endpoint, env)
    assert [(each.name, each.data) for each in found] == [("paid", [1])]


def test_a_stranger_is_refused_before_a_large_body_is_read(http):
    hook, address = Hook(http), (http.base_url.host, http.base_url.port)
    for line, status in {
        f"POST /api/v1/webhooks/{hook.id}?token=wrong": b"401",
        "POST /api/v1/webhooks/none": b"404",
        "GET /health": b"413",
    }.items():
        with socket.create_connection(address, 10) as wire:
            head = f"{line} HTTP/1.1\r\nhost: localhost\r\ncontent-length: 100000\r\n\r\n"
            wire.sendall(head.encode())
            assert wire.recv(100).split()[1] == status
    assert hook.post({"text": "a" * 100_000}).status_code == 200
    assert hook.log("status") == [("rejected",), ("accepted",)]
