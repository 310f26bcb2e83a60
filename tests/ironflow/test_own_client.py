"""Topics, filters, groups and webhooks of Flo's own client, beside clients of Ironflow's API."""

import asyncio
import json
import random
from collections import Counter

import pytest

import flo.sync
import flo.testing
from flo import (
    App,
    ConflictError,
    Context,
    FloClient,
    NotConnectedError,
    NotFoundError,
    UpcastError,
    Upcasters,
    ValidationError,
    Webhook,
)
from flo.functions._sourcing import group_member, group_reader
from flo.functions._store.events import KEEP_S
from tests.ironflow import topics_kit
from tests.ironflow.conftest import TIMEOUT_S
from tests.ironflow.subscriptions_kit import line_to
from tests.support.waiting import until

LONG = "1h"


@pytest.fixture
async def own(endpoint, env, monkeypatch):
    monkeypatch.setattr(group_member, "LOOK_S", 0.01)
    async with FloClient(endpoint, namespace=env) as client:
        yield client


async def data_of(subscription, count):
    return [(await anext(subscription)).data for _ in range(count)]


async def group_has(own, **wanted):
    async with asyncio.timeout(TIMEOUT_S):
        while True:
            info = await own.subscription_groups.get("g")
            if wanted == {name: getattr(info, name) for name in wanted}:
                return info
            await asyncio.sleep(0.005)


async def test_both_clients_share_topics_and_their_keys(own, rpc, url, env):
    with line_to(url, env) as line:
        line.subscribe("topic:a.*")
        async with own.subscribe("topic:a.*") as messages:
            first = await own.publish("a.b", 1, key="k", schema_version=2, metadata={"t": "x"})
            again = topics_kit.publish(rpc, "a.b", 9, key="k")
            other = topics_kit.publish(rpc, "a.c", 2, key="k")
            await own.publish("b", 9)
            repeated = await own.publish("a.c", 9, key="k")
            await own.publish("a.b", 3)
            event = await anext(messages)
            assert await data_of(messages, 2) == [2, 3]
        assert line.data(3) == [1, 2, 3]
    assert (again.event_id, again.sequence, first.existed) == (first.id, first.sequence, False)
    assert repeated == flo.Published(other.event_id, other.sequence, existed=True)
    assert (event.id, event.sequence, event.name) == (first.id, first.sequence, "topic:a.b")
    assert (event.schema_version, event.metadata) == (2, {"t": "x"})


async def test_a_function_publishes_once_through_replays(own):
    app, ids = App(edition=2), []

    @app.function(backoff=0)
    async def pack(ctx: Context) -> str:
        ids.append(await ctx.publish("a", 1))
        await ctx.step(lambda: None)
        if len(ids) == 1:
            raise OSError("once")
        return await ctx.publish("a", 2)

    outbox = []
    last = await flo.testing.run(pack, outbox=outbox)
    posted = [json.loads(each.records[0].payload) for each in outbox]
    assert [(each["id"], each["data"]) for each in posted] == [(ids[0], 1), (last, 2)]
    ids.clear()
    worker = own.new_worker(app)
    working = asyncio.create_task(worker.run())
    run = await own.start(pack)
    async with own.subscribe("topic:a", after=0) as messages:
        found = [await anext(messages) for _ in range(2)]
    assert [each.id for each in found] == [ids[0], await run.result()]
    assert (len(ids), len(set(ids)), found[0].source) == (2, 1, run.id)
    streams = [each async for each in own.export(own.namespace) if each.get("stream") == "@topics"]
    assert streams[0]["max_age_ms"] == 1000 * KEEP_S
    worker.stop()
    await working


@pytest.mark.parametrize(
    ("expression", "numbers"),
    [("data.n > 1", [2, 3]), ("n:2", [2]), ("event.version == 3 || event.metadata.n == 1", [1, 3])],
)
async def test_a_filter_chooses_events_also_in_a_replay(own, expression, numbers):
    for n in (1, 2, 3, 0):
        await own.emit("e", {"n": n}, schema_version=n or 1, metadata={"n": n})
    await own.emit("e", "no fields")
    for group in (None, "g"):
        async with own.subscribe("e", filter=expression, replay=len(numbers), group=group) as found:
            assert await data_of(found, len(numbers)) == [{"n": n} for n in numbers]


async def test_mistakes_are_named_at_once(own):
    for text, options in [
        ("line 1, column", {"filter": "data.n >"}),
        ("no variable 'total'", {"filter": "total > 1"}),
        ("expected a string", {"filter": None}),
        ("without spaces", {"group": "a b"}),
        ("omit after", {"group": "g", "after": 0}),
    ]:
        with pytest.raises(ValidationError, match=text):
            own.subscribe("e", **options)
    groups = own.subscription_groups
    assert await groups.create("g", "e") == await groups.create("g", "events:e")
    for text, call in [
        ("wildcards", own.publish("a.*")),
        ("reserved prefix", own.publish("topic:a")),
        ("invalid topic 7", own.publish(7)),
        ("idempotency key", own.publish("a", key="")),
        ("with group=", own.subscribe("e").ack(None)),
        ("delivered Event", own.subscribe("e", group="g").ack("e1")),
        ("at most a day", own.subscribe("e", group="g").nack(None, delay="2d")),
        ("has the pattern 'e'", anext(own.subscribe("f", group="g"))),
        ("attempts of 256", groups.create("h", "e", attempts=256)),
        ("ack_wait of 0", groups.create("h", "e", ack_wait=0)),
        ("another log", groups.update("g", pattern="topic:a")),
    ]:
        with pytest.raises(ValidationError, match=text):
            await call
    with pytest.raises(ConflictError, match="already exists"):
        await groups.create("g", "e", attempts=9)
    assert [each.name for each in await groups.list()] == ["g"]


async def test_a_member_of_each_client_shares_one_group(own, url, env):
    await own.subscription_groups.create("g", "topic:a", ack_wait=LONG, max_pending=1)
    for n in (1, 2, 3):
        await own.publish("a", n)
    async with own.subscribe("topic:a", group="g") as python:
        held = await anext(python)
        with line_to(url, env) as line:
            line.subscribe("topic:a", consumerGroup="g", ackMode="manual")
            (second,) = line.events(1)
            line.ack(second)
            assert (held.data, second["data"], line.data(1)) == (1, 2, [3])
            assert (await own.subscription_groups.get("g")).members == 2
        assert [await python.ack(held), await python.ack(held)] == [True, False]
        left = await anext(python)
        assert (left.data, left.attempt) == (3, 2)
        await python.ack(left)
    await group_has(own, members=0, pending=0, lag=0, dead=0)


async def test_failures_make_dead_letters_that_can_be_requeued(own):
    group = await own.subscription_groups.create("g", "e", attempts=2, ack_wait=LONG)
    await own.emit("e", 1)
    async with own.subscribe("e", group="g") as events:
        for attempt in (1, 2):
            event = await anext(events)
            assert (event.data, event.attempt) == (1, attempt)
            assert await events.nack(event, delay=0)
        await own.emit("e", 2)
        await events.nack(await anext(events), to_dlq=True)
        await group_has(own, dead=2, pending=0)
        await own.stream.group_dlq_requeue(group.stream, group.id)
        assert sorted(await data_of(events, 2)) == [1, 2]


async def test_only_an_error_of_the_block_uses_up_the_last_attempt(own):
    upcasters = Upcasters()
    upcasters.register("e", from_version=1)(lambda data: data["missing"])
    await own.subscription_groups.create("g", "e", attempts=1, ack_wait=LONG)
    await own.emit("e", {})
    async with own.subscribe("e", group="g") as events:
        await anext(events)
    with pytest.raises(UpcastError):
        async with own.subscribe("e", group="g", upcasters=upcasters) as events:
            await anext(events)
    await group_has(own, dead=1, pending=0, members=0)


async def test_the_current_event_stays_leased_and_an_earlier_one_comes_again(own, monkeypatch):
    renewed, report = Counter(), group_member.GroupAcknowledger.report

    async def counted(acknowledger, reports):
        lost = await report(acknowledger, reports)
        renewed.update(each.key for each in reports if each.outcome.name == "HELD")
        return lost

    monkeypatch.setattr(group_member.GroupAcknowledger, "report", counted)
    await own.subscription_groups.create("g", "e", ack_wait=0.1)
    await own.emit("e", 1)
    async with own.subscribe("e", group="g") as events:
        first = await anext(events)
        await until(lambda: renewed.total() >= 2)
        again = await anext(events)
        assert (again.id, again.attempt) == (first.id, 2)
        assert not await events.nack(first)
        renewed.clear()
        await until(renewed.total)


async def test_the_loss_of_the_current_event_is_logged(own, monkeypatch, caplog):
    report = group_member.GroupAcknowledger.report

    async def lose_renewals(acknowledger, reports):
        lost = [at for at, each in enumerate(reports) if each.outcome.name == "HELD"]
        return lost or await report(acknowledger, reports)

    monkeypatch.setattr(group_member.GroupAcknowledger, "report", lose_renewals)
    await own.subscription_groups.create("g", "e", ack_wait=0.1)
    await own.emit("e", 1)
    async with own.subscribe("e", group="g") as events:
        event = await anext(events)
        await until(lambda: f"event {event.id}: its lease expired" in caplog.text)


async def test_a_dropped_subscription_leaves_its_group(own):
    await own.subscription_groups.create("g", "e", attempts=1, ack_wait=LONG)
    await own.emit("e", 1)
    with pytest.raises(ZeroDivisionError):
        [event.data / 0 async for event in own.subscribe("e", group="g")]
    await group_has(own, members=0)
    async with own.subscribe("e", group="g") as events:
        await own.emit("e", 2)
        await events.ack(await anext(events))
        await group_has(own, dead=1, pending=0)


async def test_no_event_is_taken_ahead_in_its_last_attempt(own, monkeypatch):
    monkeypatch.setattr(group_member.DurationEstimator, "ahead", lambda *_: 9)
    await own.subscription_groups.create("g", "e", attempts=2, ack_wait=LONG)
    for n in range(4):
        await own.emit("e", n)
    async with own.subscribe("e", group="g") as events:
        await anext(events)
        await group_has(own, pending=4)
        await data_of(events, 3)
    async with own.subscribe("e", group="g") as one, own.subscribe("e", group="g") as other:
        for n, events in enumerate([one, other, one, other]):
            event = await anext(events)
            assert (event.data, event.attempt, events._member._ahead) == (n, 2, {})


async def test_members_follow_a_pause_and_a_deletion(own, monkeypatch):
    monkeypatch.setattr(group_reader, "_READ_MS", 20)
    groups = own.subscription_groups
    async with own.subscribe("e", group="g") as events:
        assert (await groups.update("g", paused=True, filter="n:2")).paused
        for n in (1, 2):
            await own.emit("e", {"n": n})
        reading = asyncio.ensure_future(anext(events))
        await until(lambda: events._member._reader.group.status == "paused")
        assert not reading.done()
        reading.cancel()
        await groups.update("g", paused=False)
        event = await anext(events)
        assert (event.data, event.attempt) == ({"n": 2}, 1)
        assert [await groups.delete("g"), await groups.delete("g")] == [True, False]
        assert not await events.ack(event)
        with pytest.raises(NotFoundError, match="was deleted"):
            await anext(events)


async def test_a_member_of_a_paused_group_leaves_right_after_an_ack(own, monkeypatch):
    monkeypatch.setattr(group_reader, "_READ_MS", 20)
    monkeypatch.setattr(group_member, "LOOK_S", TIMEOUT_S)
    async with asyncio.timeout(TIMEOUT_S), own.subscribe("e", group="g") as events:
        await own.emit("e")
        event = await anext(events)
        await own.subscription_groups.update("g", paused=True)
        reading = asyncio.ensure_future(anext(events, "ended"))
        await until(lambda: events._member._has_room._waiters)
        assert await events.ack(event)
    assert await reading == "ended"


async def test_members_that_come_and_go_at_random_handle_every_event_once(own):
    await own.subscription_groups.create(
        "g", "topic:a", attempts=0, ack_wait=LONG, filter="ok:true"
    )
    await asyncio.gather(*(own.publish("a", {"n": n, "ok": n % 3 > 0}) for n in range(120)))
    wanted, acked, chance = [n for n in range(120) if n % 3], [], random.Random(7)

    async def member():
        while True:
            async with own.subscribe("topic:a", group="g") as events:
                async for event in events:
                    if (luck := chance.random()) < 0.1:
                        break
                    if luck < 0.3:
                        await events.nack(event, delay=0)
                    elif await events.ack(event):
                        acked.append(event.data["n"])

    members = [asyncio.create_task(member()) for _ in range(3)]
    await until(lambda: len(acked) >= len(wanted))
    await group_has(own, pending=0, lag=0, dead=0)
    for task in members:
        task.cancel()
    await asyncio.wait(members)
    assert sorted(acked) == wanted


async def test_a_waiting_read_ends_with_its_block_and_fails_with_its_client(own):
    async with own.subscribe("e", group="g") as events:
        reading = asyncio.ensure_future(anext(events, "ended"))
        await until(lambda: events._member._taking)
    assert await reading == "ended"
    async with events:
        reading = asyncio.ensure_future(anext(events))
        await until(lambda: events._member._taking)
        await own.close()
        with pytest.raises(NotConnectedError):
            await reading


def test_the_blocking_client_and_its_close_gives_events_back(endpoint, env):
    with flo.sync.FloClient(endpoint, namespace=env) as client:
        client.subscription_groups.create("g", "topic:a", ack_wait=LONG)
        published = client.publish("a", 1)
        unclosed = client.subscribe("topic:a", group="g")
        assert next(unclosed).id == published.id
    with (
        flo.sync.FloClient(endpoint, namespace=env) as client,
        client.subscribe("topic:a", group="g") as events,
    ):
        assert events.nack(next(events), delay=0)
        event = next(events)
        assert (event.attempt, events.ack(event)) == (3, True)


async def test_a_webhook_starts_a_function_once(own):
    app, stripe = App(edition=2), Webhook("stripe", secret="whsec_1", schema_version=2)
    app.function(name="book", on="stripe.invoice.*")(lambda invoice: None)
    await own.new_worker(app).announce()
    body = b'{"id": "evt_1", "type": "invoice.paid"}'
    forged = await own.receive_webhook(stripe, body + b" ", stripe.sign(body))
    assert forged == flo.WebhookReply(401, {"error": "signature mismatch"})
    replies = await asyncio.gather(
        *(own.receive_webhook(stripe, body, stripe.sign(body)) for _ in range(3))
    )
    assert sorted(each.body["status"] for each in replies) == ["accepted", *2 * ["deduplicated"]]
    event = await anext(own.subscribe("stripe.>", after=0))
    assert {(each.status, each.body["event_id"]) for each in replies} == {(200, event.id)}
    assert (event.source, event.schema_version, event.data) == ("webhook", 2, json.loads(body))
    async with asyncio.timeout(TIMEOUT_S):
        while not (runs := await own.runs.list("book")):  # noqa: ASYNC110
            await asyncio.sleep(0.005)
    assert len(runs) == 1
    large = b'["%b"]' % (600_000 * b"x")
    for status, flawed in [(400, b"{"), (415, b"text"), (413, large), (413, 2 * large)]:
        assert (await own.receive_webhook(stripe, flawed, stripe.sign(flawed))).status == status
