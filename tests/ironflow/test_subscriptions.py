"""Subscriptions without a group: over WebSocket, over Connect, and with Flo's own client."""

import asyncio
import random
import socket
from concurrent.futures import ThreadPoolExecutor
from itertools import islice

import pytest
from websockets.sync.client import connect

from cluster.engine.ironflow.pubsub import sockets
from flo import FloClient, ValidationError, sync
from flo.functions._sourcing import groups
from flo.functions._sourcing import subscribing as _subscribing
from flo.functions._sourcing.wildcards import WildcardPattern
from flo.functions._store.gateway import Gateway
from flo.wire.messages.engine import SystemKeysRead
from tests.ironflow.conftest import TIMEOUT_S
from tests.ironflow.entities_kit import appending
from tests.ironflow.kit import Poller, call
from tests.ironflow.stores_kit import take
from tests.ironflow.subscriptions_kit import Line, announced, line_to
from tests.ironflow.topics_kit import first, publish, subscribe


@pytest.fixture
def line(url, env):
    with line_to(url, env) as opened:
        yield opened


@pytest.fixture
async def flo(endpoint, env):
    async with FloClient(endpoint, namespace=env) as client:
        yield client


def emit(http, name, data=None):
    return call(http, "Emit", event=name, data=data or {})["eventId"]


def test_one_connection_carries_several_subscriptions(line, http, rpc, url, env):
    one, rest = line.subscribe("order.*"), line.subscribe("events:order.eu.>")
    topic = line.subscribe("topic:order.*")
    assert len({one, rest, topic}) == 3
    with line_to(url, env + "-other") as stranger:
        stranger.subscribe("events:>")
        emit(http, "order")
        placed = emit(http, "order.placed", {"id": 7})
        assert line.next() == {
            "type": "event",
            "subscriptionId": one,
            "topic": "events:order.placed",
            "data": {"id": 7},
            "eventId": placed,
        }
        stranger.subscribe("none")  # Its response is the first frame.
    emit(http, "order.eu.de.paid")
    assert line.next()["subscriptionId"] == rest
    line.send("unsubscribe", subscriptionId=one)
    assert line.subscribe("topic:order.*") == topic
    emit(http, "order.placed")
    publish(rpc, "order.sent", 1)
    publish(rpc, "order.sent", 2)
    assert line.data(2) == [1, 2]


def test_a_reconnect_keeps_the_id_and_resumes_at_a_sequence(rpc, url, env):
    sent = [publish(rpc, "a", n) for n in range(3)]
    with line_to(url, env) as line:
        before = line.subscribe("topic:a", replay=2, includeMetadata=True)
        meta = line.next()["meta"]
    assert meta["sequence"] == sent[1].sequence
    assert meta["timestamp"].endswith("Z")
    for cursor in (meta["sequence"], str(meta["sequence"])):
        with line_to(url, env) as line:
            assert (
                line.subscribe("topic:a", startAfterSequence=cursor, includeMetadata=True) == before
            )
            assert line.data(1) == [2]


def test_replays_beside_a_writer_have_no_hole_and_no_double(rpc, url, env):
    def follow(_):
        with line_to(url, env) as line:
            line.subscribe("topic:n", replay=5)
            seen = line.data(1)
            while seen[-1] < 99:
                seen += line.data(1)
            return seen

    with ThreadPoolExecutor(8) as pool:
        following = []
        for n in range(100):
            publish(rpc, "n", n)
            if n % 12 == 5:
                following.append(pool.submit(follow, n))
        for seen in [each.result() for each in following]:
            assert len(seen) >= 5
            assert seen == list(range(int(seen[0]), 100))


def test_a_filter_chooses_also_what_is_replayed(line, http, rpc):
    for total in (500, 300, 1, "text", 2):
        emit(http, "order.placed", {"total": total})
    text = (
        "data.total > 100 && name == 'order.placed' && topic == 'events:order.placed'"
        " && timestamp(timestamp) > timestamp('2020-01-01T00:00:00Z')"
    )
    line.subscribe("order.*", filter=text, replay=1)
    for data in ({}, {"total": 5}, {"total": 101}):
        emit(http, "order.placed", data)
    assert line.data(2) == [{"total": 300}, {"total": 101}]
    found = first(rpc, "order.*", 3, filter=text, start_after_sequence=0)
    assert [each.data.to_python()["total"] for each in found] == [500, 300, 101]


def test_appends_have_topics_of_their_entity(line, http, rpc):
    emit(http, "placed", {"entity": {"id": "o.1", "type": "order"}})
    rpc.streams.append_event(appending("o2", "placed"))
    done = rpc.streams.append_event(appending("o.1", "placed", data={"n": 1}, metadata={"by": "x"}))
    line.subscribe("entity:order.o.1.>", replay=5)
    (event,) = line.events(1)
    assert (event["topic"], event["eventId"]) == ("entity:order.o.1.placed", done.event_id)
    wanted = {"id": done.event_id, "name": "placed", "data": {"n": 1}, "entityVersion": 1}
    assert event["data"].items() >= (wanted | {"version": 1, "metadata": {"by": "x"}}).items()
    other, last = first(rpc, "system.stream.>", 2, replay=5)
    assert (other.topic, last.sequence) == ("system.stream.o2.appended", done.sequence)
    assert last.data.to_python() == {
        "entity_id": "o.1",
        "entity_type": "order",
        "entity_version": 1,
        "event_id": done.event_id,
        "event_name": "placed",
    }


def test_system_topics_announce_functions_secrets_and_runs(line, http):
    line.subscribe("system.function.f.>")
    call(http, "RegisterFunction", id="f", triggers=[{"event": "go"}], preferredMode="pull")
    assert line.next()["topic"] == "system.function.f.registered"
    line.subscribe("system.secret.*")
    http.post("/api/v1/secrets", json={"name": "token", "value": "x"}).raise_for_status()
    assert line.next()["topic"] == "system.secret.token.created"
    line.subscribe("system.run.>")
    (run,) = call(http, "Emit", event="go", data={})["runIds"]
    assert line.next()["topic"] == f"system.run.{run}.created"
    poller = Poller(http, "f")
    poller.put(poller.job(), status="completed", output={"n": 1}).raise_for_status()
    while (event := line.next())["topic"] != f"system.run.{run}.completed":
        assert event["topic"] == f"system.run.{run}.updated"
    assert event["data"].items() >= {"id": run, "functionId": "f", "output": {"n": 1}}.items()


def test_only_patterns_that_may_fit_runs_switch_them_on(line, endpoint, env):
    for pattern in ("system.secret.>", "system.runner.>", "run.>", "topic:run.>"):
        line.subscribe(pattern)
    assert announced(endpoint, env) == 4 * [None]
    line.subscribe("system.*.*.failed")
    assert announced(endpoint, env) == 4 * [b""]


async def test_a_partition_that_is_down_joins_in_later(flo, endpoint, env, monkeypatch):
    is_up, ask = asyncio.Event(), Gateway.ask

    async def held_up(self, body, slot, wait_ms=0):
        if self is flo.runs._gateway and isinstance(body, SystemKeysRead) and slot == 2:
            await is_up.wait()
        return await ask(self, body, slot, wait_ms)

    monkeypatch.setattr(Gateway, "ask", held_up)
    monkeypatch.setattr(_subscribing, "BEGIN_S", 0.05)
    async with asyncio.timeout(TIMEOUT_S), flo.subscribe("system.run.>"):
        while await asyncio.to_thread(announced, endpoint, env) != [b"", b"", None, b""]:
            pass
        is_up.set()
        while await asyncio.to_thread(announced, endpoint, env) != 4 * [b""]:
            pass


def test_manual_acks_limit_and_repeat_deliveries_without_a_group(line, rpc, monkeypatch):
    monkeypatch.setattr(groups, "WAIT_MS_DEFAULT", 1000 * TIMEOUT_S)
    monkeypatch.setattr(groups, "INFLIGHT_DEFAULT", 3)
    for n in range(5):
        publish(rpc, "a", n)
    line.subscribe("topic:a", ackMode="manual", replay=5)
    zero, one, two = line.events(3)
    line.ack(zero, "nak", redeliverDelay=20)
    assert line.data(1) == [0]
    line.ack(one, "term")
    (three,) = line.events(1)
    assert three["data"] == 3
    line.ack(zero)
    line.ack(zero)
    (four,) = line.events(1)
    for each in (two, three, four):
        line.ack(each)
    monkeypatch.setattr(groups, "WAIT_MS_DEFAULT", 20)
    publish(rpc, "a", 5)
    assert line.data(3) == [5, 5, 5]


def test_an_ack_counts_for_one_of_two_subscriptions(line, rpc, monkeypatch):
    monkeypatch.setattr(groups, "WAIT_MS_DEFAULT", 1000 * TIMEOUT_S)
    ids = {line.subscribe(each, ackMode="manual") for each in ("topic:a", "topic:*")}
    publish(rpc, "a")
    one, two = line.events(2)
    assert {one["subscriptionId"], two["subscriptionId"]} == ids
    line.ack(two, subscriptionId=two["subscriptionId"])
    line.ack(one, "nak")
    assert line.next() == one


def test_mistakes_are_told_and_the_connection_goes_on(line, monkeypatch):
    for text, pattern, options in [
        ("only be last", "a.>.b", {}),
        ("no variable 'status'", "a", {"filter": "status == 1"}),
        ("replay must be a whole number", "a", {"replay": "3"}),
        ("out of range", "a", {"startAfterSequence": -1}),
        ("auto or manual", "a", {"ackMode": "never"}),
    ]:
        result = line.ask(pattern, **options)
        assert (result["status"], result["code"]) == ("error", "invalid_argument")
        assert text in result["message"]
    for frame in ("{", "[]", '{"type":"subscribe"}', '{"type":"ack","eventId":"e","ackType":"x"}'):
        line.socket.send(frame)
        assert line.next().items() >= {"type": "error", "code": "invalid_argument"}.items()
    monkeypatch.setattr(sockets, "CONNECTION_MAX", 1)
    only = line.subscribe("a")
    assert line.ask("b")["code"] == "resource_exhausted"
    line.send("unsubscribe", subscriptionId=only)
    line.subscribe("b")


def test_a_subscriber_that_does_not_read_holds_up_no_other(line, rpc, served, env):
    address = served.url.removeprefix("http://")
    raw = socket.socket()
    raw.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
    raw.connect((address.partition(":")[0], served.node.config.ironflow_port))
    with connect(f"ws://{address}/ws?env={env}", sock=raw, max_queue=1) as opened:
        slow = Line(opened)
        assert slow.subscribe("topic:big") == line.subscribe("topic:big")
        sent = [f"{n}" + 400_000 * "x" for n in range(25)]
        for data in sent:
            publish(rpc, "big", data)
        assert line.data(25) == sent
        assert slow.data(25) == sent


def test_subscribers_with_other_forms_share_no_encoding(rpc, http):
    sent = publish(rpc, "a", 1)
    with (
        subscribe(rpc, "topic:a", replay=1) as plain,
        subscribe(rpc, "topic:a", replay=1, include_metadata=True) as full,
    ):
        assert (next(plain).metadata, next(full).metadata is None) == (None, False)
        sent = publish(rpc, "a", 2)
        one, two = next(plain), next(full)
    assert (one.event_id, two.event_id) == (sent.event_id, sent.event_id)
    assert (one.metadata, two.metadata is None) == (None, False)


async def test_python_follows_replays_and_resumes(flo, rpc):
    await flo.emit("order.old", 0)
    async with flo.subscribe("order.*") as orders:
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(anext(orders), 0.02)
        sent = [await flo.emit(name, 1) for name in ("order.a", "user.a", "order.b")]
        a, b = await take(orders, 2)
    assert [each async for each in orders] == []
    assert (a.id, a.name, a.data, b.id) == (sent[0].id, "order.a", 1, sent[2].id)
    assert await take(flo.subscribe("order.>", replay=2), 2) == [a, b]
    assert await take(flo.subscribe("events:order.*", after=a.sequence), 1) == [b]
    assert (await take(flo.subscribe(">", after=0), 1))[0].name == "order.old"
    rpc.streams.append_event(appending("o1", "paid"))
    (paid,) = await take(flo.subscribe("entity:order.*.paid", replay=1), 1)
    assert (paid.name, paid.entity_id, paid.entity_version) == ("paid", "o1", 1)
    for pattern, options in [
        ("", {}),
        (b"a", {}),
        ("a", {"replay": 1, "after": 0}),
        ("a", {"after": -1}),
    ]:
        with pytest.raises(ValidationError):
            flo.subscribe(pattern, **options)


def test_the_blocking_twin(endpoint, env, rpc):
    with sync.FloClient(endpoint, namespace=env) as client:
        with client.subscribe("topic:a") as messages:
            publish(rpc, "a", 1)
            publish(rpc, "a", 2)
            found = [(each.name, each.data) for each in islice(messages, 2)]
        assert (found, list(messages)) == ([("topic:a", 1), ("topic:a", 2)], [])


def test_patterns_agree_with_a_plain_matcher():
    def fits(wanted, parts):
        if wanted == [">"] or not wanted or not parts:
            return bool(wanted) == bool(parts)
        return wanted[0] in ("*", parts[0]) and fits(wanted[1:], parts[1:])

    chance = random.Random(16)
    for _ in range(3000):
        wanted = chance.choices(["run", "ru", "b", "*"], k=chance.randint(0, 3))
        wanted.append(chance.choice(["run", "b", "*", ">"]))
        parts = chance.choices(["run", "ru", "b"], k=chance.randint(1, 4))
        pattern = ".".join(wanted)
        assert WildcardPattern(pattern).fits(".".join(parts)) == fits(wanted, parts)
        if fits(wanted, parts) and parts[0] == "run":
            assert _subscribing.TopicFilter("system." + pattern).may_fit_runs
