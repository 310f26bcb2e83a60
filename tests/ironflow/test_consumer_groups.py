"""Consumer groups, by the official SDK, over WebSocket, and on a stream that goes both ways."""

import asyncio
import json
from concurrent.futures import ThreadPoolExecutor
from itertools import islice

import pyqwest
import pytest
from ironflow import IronflowRPC, IronflowRPCError
from ironflow._gen import pubsub_pb
from ironflow._gen.pubsub_connect import PubSubServiceClient
from ironflow.rpc import v1

from cluster.engine.ironflow.pubsub import acks, members, streams
from flo.functions._sourcing import group_reader, groups
from tests.access.kit import SECRET
from tests.ironflow.cluster_kit import leader_of, three  # noqa: F401
from tests.ironflow.conftest import ENVIRONMENT_HEADER, TIMEOUT_S, running_node
from tests.ironflow.groups_kit import LONG_MS, MANUAL, create, join
from tests.ironflow.keys_kit import Closed
from tests.ironflow.kit import request
from tests.ironflow.stores_kit import exported, with_flo
from tests.ironflow.subscriptions_kit import announced, line_to
from tests.ironflow.topics_kit import publish, subscribe
from tests.support.waiting import until_sync


def get(rpc, name="g", **fields):
    return rpc.pubsub.get_consumer_group(v1.GetConsumerGroupRequest(name=name, **fields))


def update(rpc, mask, **fields):
    given = {"group": {"name": "g", **fields}, "updateMask": mask}
    return rpc.pubsub.update_consumer_group(
        v1.UpdateConsumerGroupRequest.from_json(json.dumps(given))
    )


def delete(rpc, name="g"):
    rpc.pubsub.delete_consumer_group(v1.DeleteConsumerGroupRequest(name=name))


def ack(rpc, event, kind="ACK", **fields):
    fields |= {"consumer_id": event.subscription_id, "event_id": event.event_id}
    rpc.pubsub.ack_event(
        request(v1.AckEventRequest, group_name="g", ack_type=f"ACK_TYPE_{kind}", **fields)
    )


def seen(event):
    return event.data_value.to_python(), event.delivery_attempt


def fill(rpc, count):
    for n in range(count):
        publish(rpc, "a", n)


def refusal(code, text, work, *given, **fields):
    with pytest.raises(IronflowRPCError, match=text) as caught:
        work(*given, **fields)
    assert caught.value.code == code


@pytest.fixture(params=["same engine", "other engine"])
def anywhere(request, monkeypatch):
    """AckEvent finds the subscriber in memory, or does not."""
    if request.param == "other engine":

        class Elsewhere(dict):
            def get(self, key):
                return None

        def init(self, site, made=acks.AckingSubscribers.__init__):
            made(self, site)
            self.by_id = Elsewhere()

        monkeypatch.setattr(
            acks,
            "AckingSubscribers",
            type("Holders", (acks.AckingSubscribers,), {"__init__": init}),
        )


def test_groups_are_created_listed_updated_and_deleted(rpc, url, env):
    made = create(rpc, metadata={"team": "x"})
    assert (made.max_inflight, made.max_redeliveries, made.redeliver_delay_ms) == (100, 3, 5000)
    assert (made.namespace, made.ack_mode, get(rpc)) == ("default", v1.AckMode.AUTO, made)
    create(rpc, namespace="eu")
    create(rpc, "f", "order.*")
    changed = update(rpc, "maxInflight,status", maxInflight=7, status=2, pattern="ignored")
    assert (changed.max_inflight, changed.pattern, changed.id) == (7, "topic:a", made.id)
    assert changed.metadata.to_python() == {"team": "x"}

    def listed(**fields):
        page = rpc.pubsub.list_consumer_groups(request(v1.ListConsumerGroupsRequest, **fields))
        return [f"{each.namespace}/{each.name}" for each in page.groups], page

    names, page = listed(limit=2)
    assert (names, page.total_count) == (["default/f", "default/g"], 3)
    names, page = listed(limit=2, cursor=page.next_cursor)
    assert (names, page.next_cursor) == (["eu/g"], "")
    assert (listed(namespace="eu")[0], listed(status=2)[0]) == (["eu/g"], ["default/g"])
    refusal("already_exists", "exists", create, rpc)
    refusal("invalid_argument", "expected 1 to 1000", create, rpc, "h", max_inflight=1001)
    refusal("invalid_argument", "expected one such as", create, rpc, "h", "")
    refusal("invalid_argument", "no variable", create, rpc, "h", filter_expr="x")
    refusal("invalid_argument", "updatable fields are", update, rpc, "id")
    refusal("invalid_argument", "another log", update, rpc, "pattern", pattern="events:>")
    refusal("invalid_argument", "subscription_id", ack, rpc, v1.SubscriptionEvent(event_id="e"))
    with IronflowRPC(url, timeout=TIMEOUT_S, environment=env + "-other") as stranger:
        refusal("not_found", "create it first", get, stranger)
    delete(rpc)
    refusal("not_found", "create it first", delete, rpc)


def test_members_that_create_a_group_at_once_share_its_events(rpc, url, endpoint, env):
    with line_to(url, env) as one, line_to(url, env) as two, ThreadPoolExecutor(2) as pool:
        joining = [
            pool.submit(each.subscribe, "topic:a", consumerGroup="g", ackMode="manual")
            for each in (one, two)
        ]
        assert len({each.result() for each in joining}) == 1
        assert (get(rpc).member_count, get(rpc).ack_mode) == (2, v1.AckMode.MANUAL)
        assert len(with_flo(endpoint, env, lambda flo: flo.stream.groups("@topics"))) == 1
        assert one.ask("topic:b", consumerGroup="g")["code"] == "failed_precondition"
        update(rpc, "maxInflight,redeliverDelayMs", maxInflight=3, redeliverDelayMs=LONG_MS)
        fill(rpc, 7)
        ones, twos = one.events(3), two.events(3)
        one.ack(ones[0])
        ones += one.events(1)
        assert sorted(each["data"] for each in ones + twos) == list(range(7))
        for each in ones:
            one.ack(each)
        two.socket.close()
        assert sorted(one.data(3)) == sorted(each["data"] for each in twos)
    until_sync(lambda: get(rpc).member_count == 0)


def test_a_nak_redelivers_and_ack_and_term_do_not(rpc, anywhere):
    create(rpc, max_inflight=1, max_redeliveries=1, **MANUAL)
    fill(rpc, 5)
    with join(rpc) as events:
        for wanted, kind, delay_ms in [
            ((0, 1), "ACK", 0),
            ((1, 1), "NAK", 0),
            ((1, 2), "NAK", 0),
            ((2, 1), "NAK", LONG_MS),
            ((3, 1), "TERM", 0),
        ]:
            event = next(events)
            assert seen(event) == wanted
            ack(rpc, event, kind, redeliver_delay_ms=delay_ms)
        ack(rpc, event)
        event = next(events)
        assert seen(event) == (4, 1)
        ack(rpc, event, "NAK", redeliver_delay_ms=30)
        assert seen(next(events)) == (4, 2)
    # That was its last attempt, which a departure does not use up.
    with join(rpc) as events:
        assert seen(next(events)) == (4, 2)


def test_a_nak_redelivers_without_a_group(rpc, anywhere, monkeypatch):
    monkeypatch.setattr(groups, "WAIT_MS_DEFAULT", LONG_MS)
    fill(rpc, 2)
    with subscribe(rpc, "topic:a", replay=2, ack_mode=v1.AckMode.MANUAL) as events:
        zero, one = islice(events, 2)
        ack(rpc, zero)
        ack(rpc, one, "NAK")
        assert seen(next(events)) == (1, 2)


def test_an_event_comes_again_after_the_ack_wait_and_ends_as_a_dead_letter(rpc, endpoint, env):
    create(rpc, ack_mode="ACK_MODE_MANUAL", redeliver_delay_ms=150, max_redeliveries=2)
    fill(rpc, 1)
    with join(rpc) as events:
        assert list(map(seen, islice(events, 3))) == [(0, 1), (0, 2), (0, 3)]
        until_sync(
            lambda: with_flo(endpoint, env, lambda flo: flo.stream.read("@topics.dlq")).records
        )

    async def age_limits(flo):
        rows = [row async for row in flo.export(flo.namespace) if row["type"] == "stream"]
        return {row["stream"]: row.get("max_age_ms") for row in rows}

    assert not with_flo(endpoint, env, age_limits)["@topics.dlq"]


def test_a_group_passes_what_it_does_not_want_and_keeps_its_position(rpc, endpoint, env):
    publish(rpc, "a", -1)
    create(rpc, max_inflight=1, filter_expr="data != 1", redeliver_delay_ms=LONG_MS)
    with_flo(endpoint, env, lambda flo: flo.stream.append_batch("@topics", 1000 * [b"noise"]))
    fill(rpc, 3)
    with subscribe(rpc, "topic:a", consumer_group="g") as events:
        assert list(map(seen, islice(events, 2))) == [(0, 1), (2, 1)]
    until_sync(lambda: get(rpc).member_count == 0)
    publish(rpc, "a", 3)
    with join(rpc) as events:
        assert seen(next(events)) == (3, 1)


def test_members_follow_a_pause_a_new_pattern_and_a_deletion(rpc, url, endpoint, env, monkeypatch):
    monkeypatch.setattr(members, "LOOK_S", 0.02)
    monkeypatch.setattr(group_reader, "_READ_MS", 50)
    fill(rpc, 2)
    with line_to(url, env) as line:
        joined = line.subscribe("topic:a", consumerGroup="g", replay=1)
        assert line.data(1) == [1]
        update(rpc, "status", status=2)
        publish(rpc, "a", 2)
        publish(rpc, "b", 3)
        update(rpc, "status,pattern", status=1, pattern="topic:b")
        assert line.data(1) == [3]
        delete(rpc)
        told = {"type": "subscription_error", "subscriptionId": joined, "code": "not_found"}
        assert line.next().items() >= (told | {"retrying": False}).items()
    until_sync(lambda: not with_flo(endpoint, env, lambda flo: flo.stream.groups("@topics")))


def test_runs_are_announced_for_as_long_as_a_group_wants_them(rpc, url, endpoint, env):
    create(rpc, "g", "system.run.>")
    create(rpc, "h", "system.>")
    with line_to(url, env) as line:
        line.subscribe("system.run.>")
    delete(rpc, "h")
    assert announced(endpoint, env) == 4 * [b"lasting"]
    delete(rpc, "g")
    assert announced(endpoint, env) == 4 * [b""]


def test_an_import_brings_a_group_with_its_position(rpc, endpoint, env, tmp_path):
    create(rpc, **MANUAL)
    fill(rpc, 2)
    with join(rpc) as events:
        ack(rpc, next(events))
    until_sync(lambda: get(rpc).member_count == 0)
    documents = exported(endpoint, env)
    with running_node(tmp_path, partition_count=3) as other:
        with_flo(other.endpoint, env, lambda flo: flo.import_objects(documents, source="old"))
        with (
            IronflowRPC(other.url, timeout=TIMEOUT_S, environment=env) as there,
            join(there) as events,
        ):
            assert seen(next(events))[0] == 1


async def test_a_bidirectional_stream_carries_events_and_acks(rpc, url, env, monkeypatch):
    create(rpc, max_inflight=1, **MANUAL)
    fill(rpc, 2)
    monkeypatch.setattr(streams, "HEARTBEAT_S", 0.05)
    said, beats = asyncio.Queue(), []

    async def requests():
        while (fields := await said.get()) is not None:
            yield request(pubsub_pb.SubscribeBidirectionalRequest, **fields)

    async def hear(count):
        found = {}
        while len(found) < count:
            frame = json.loads((await anext(frames)).to_json())
            beats.append(frame.pop("heartbeat", None))
            found |= frame
        return found

    async with (
        asyncio.timeout(TIMEOUT_S),
        pyqwest.HTTPTransport(http_version=pyqwest.HTTPVersion.HTTP2) as transport,
    ):
        client = PubSubServiceClient(url, http_client=pyqwest.Client(transport))
        frames = client.subscribe_bidirectional(requests(), headers={ENVIRONMENT_HEADER: env})
        said.put_nowait({"join": {"groupName": "g"}})
        joined, event = (await hear(1))["joined"], (await hear(1))["event"]
        assert (joined["subscriptionId"], joined["pattern"]) == (event["subscriptionId"], "topic:a")
        said.put_nowait({"ack": {"eventId": event["eventId"], "ackId": 1}})
        assert (await hear(1))["ackResult"]["code"] == "ACK_RESULT_CODE_INVALID_ARGUMENT"
        said.put_nowait({"ack": {"eventId": event["eventId"], "ackId": 2, "ackType": 1}})
        found = await hear(2)
        assert (found["ackResult"]["ackId"], found["ackResult"]["code"]) == (
            "2",
            "ACK_RESULT_CODE_OK",
        )
        assert found["event"]["dataValue"] == 1
        assert json.loads((await anext(frames)).to_json()) == {"heartbeat": {}}
        said.put_nowait(None)
        async for frame in frames:
            assert json.loads(frame.to_json()) == {"heartbeat": {}}
    with join(rpc) as events:
        assert seen(next(events)) == (1, 2)


async def test_nothing_is_lost_with_the_node_of_a_member(three, env):  # noqa: F811
    nodes, urls = three
    leader = await leader_of(nodes, env, b"@topics")
    one, two = (
        IronflowRPC(url, timeout=TIMEOUT_S, environment=env)
        for n, url in urls.items()
        if n != leader
    )
    with one, two, line_to(urls[leader], env) as line:
        create(
            one,
            ack_mode="ACK_MODE_MANUAL",
            max_inflight=2,
            redeliver_delay_ms=1000,
            max_redeliveries=-1,
        )
        line.subscribe("topic:a", consumerGroup="g")
        async with (
            nodes.client(namespace=env, timeout_ms=1000 * TIMEOUT_S) as flo,
            flo.subscribe("topic:a") as plain,
        ):
            fill(one, 4)
            assert line.data(2) == [0, 1]
            await asyncio.to_thread(nodes.stop_node, leader)
            await asyncio.to_thread(nodes.wait_ready)
            await flo.stream.append("@topics", b'{"id":"e4","name":"topic:a","time_ms":1,"data":4}')
            assert [(await anext(plain)).data for _ in range(5)] == list(range(5))
        missing = set(range(5))
        with join(one) as events:
            while missing:
                ack(two, event := next(events))
                missing.discard(seen(event)[0])


def test_a_group_needs_the_right_to_write(tmp_path):
    with running_node(tmp_path, secret=SECRET, access="required") as served:
        closed = Closed(served)
        reader, writer = closed.key("read", "shop"), closed.key("write", "shop")
        with line_to(served.url, "shop", f"&token={reader}") as line:
            line.subscribe("system.run.>")
            assert line.ask("a", consumerGroup="g")["code"] == "permission_denied"
        with line_to(served.url, "shop", f"&token={writer}") as line:
            line.subscribe("a", consumerGroup="g")
        with (
            IronflowRPC(served.url, api_key=reader, timeout=TIMEOUT_S, environment="shop") as rpc,
            subscribe(rpc, "a", consumer_group="g") as events,
        ):
            refusal("permission_denied", "a consumer group", next, events)
