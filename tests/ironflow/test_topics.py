"""Publishing, counting and subscribing."""

import json
from concurrent.futures import ThreadPoolExecutor
from itertools import islice

import pytest
from ironflow import IronflowRPC, IronflowRPCError
from ironflow.rpc import v1

from cluster.engine.ironflow import topic_counts
from flo import StreamTrimOptions
from flo.functions._sourcing.log import id_of, sequence_of
from flo.wire.messages.stream import StreamId
from tests.ironflow.conftest import TIMEOUT_S
from tests.ironflow.stores_kit import exported, with_flo
from tests.ironflow.topics_kit import counts, first, ids, publish, subscribe
from tests.support.waiting import until_sync

PUBLISH = "/ironflow.v1.PubSubService/Publish"


def stats(rpc, topic):
    return rpc.pubsub.get_topic_stats(v1.GetTopicStatsRequest(topic=topic))


def test_a_message_goes_to_subscribers_and_is_no_event(rpc, http, endpoint, env):
    sent = [publish(rpc, "order.paid", {"n": 1}), publish(rpc, "order.sent", [1, "é"], "key")]
    plain = http.post(PUBLISH, json={"topic": "order.lost", "data": "text"}).json()
    one, two, three = first(rpc, "topic:order.*", 3, replay=10)
    assert ids([one, two, three]) == [*ids(sent), (plain["eventId"], int(plain["sequence"]))]
    assert 0 < one.sequence < two.sequence < three.sequence < 1 << 53
    assert (one.topic, one.data.to_python(), one.metadata) == ("topic:order.paid", {"n": 1}, None)
    assert [each.data_value.to_python() for each in (two, three)] == [[1, "é"], "text"]
    streams = [each for each in exported(endpoint, env) if each["type"] == "stream"]
    assert [(each["stream"], each["max_age_ms"]) for each in streams] == [("@topics", 604_800_000)]


def test_a_key_publishes_once_for_each_topic(rpc):
    with ThreadPoolExecutor(4) as pool:
        answers = list(pool.map(lambda n: publish(rpc, "a", n, "key"), range(4)))
    other = publish(rpc, "b", 0, "key")
    answers.append(publish(rpc, "a", 5, "key"))
    assert len(set(ids(answers))) == 1
    assert sorted(each.duplicate for each in answers) == [False, True, True, True, True]
    assert ids(first(rpc, "topic:>", 2, replay=9)) == ids([answers[0], other])
    assert (counts(rpc), other.duplicate) == ([("a", 1), ("b", 1)], False)


def test_counts_follow_new_messages_and_retention(rpc, endpoint, env, monkeypatch):
    monkeypatch.setattr(topic_counts, "SPAN_RECORDS", 2)
    assert counts(rpc) == []
    sent = [publish(rpc, topic) for topic in "cabaa"]
    assert counts(rpc) == [("a", 3), ("b", 1), ("c", 1)]
    sent += [publish(rpc, topic) for topic in "ab"]
    found = stats(rpc, "a")
    assert (found.name, found.message_count, found.consumer_count, found.lag) == ("a", 4, 0, 0)
    assert (found.first_seq, found.last_seq) == (sent[1].sequence, sent[5].sequence)
    topic = rpc.pubsub.list_topics(v1.ListTopicsRequest()).topics[0]
    assert topic.first_message_at.to_datetime() <= topic.last_message_at.to_datetime()

    with_flo(endpoint, env, lambda flo: flo.stream.trim("@topics", StreamTrimOptions(max_len=4)))
    assert counts(rpc) == [("a", 3), ("b", 1)]
    assert (stats(rpc, "a").first_seq, stats(rpc, "c").message_count) == (sent[3].sequence, 0)


def test_subscribers_are_counted_with_what_they_have_not_got(rpc, monkeypatch):
    sent = [publish(rpc, topic) for topic in ("a.x", "a.x", "b", "a.x")]
    # Its first position is then the only one that a subscriber tells.
    monkeypatch.setattr(topic_counts, "_PROGRESS_S", 3600)
    with subscribe(rpc, "topic:a.*", start_after_sequence=sent[0].sequence) as events:
        next(events)
        assert (stats(rpc, "a.x").consumer_count, stats(rpc, "a.x").lag) == (1, 2)
        topics = rpc.pubsub.list_topics(v1.ListTopicsRequest()).topics
        assert [each.consumer_count for each in topics] == [1, 0]
    until_sync(lambda: stats(rpc, "a.x").consumer_count == 0)

    monkeypatch.setattr(topic_counts, "_PROGRESS_S", 0.02)
    with subscribe(rpc, "topic:a.*", replay=3) as events:
        next(events)
        until_sync(lambda: stats(rpc, "a.x").lag == 0)
        assert stats(rpc, "a.x").consumer_count == 1


def test_a_subscription_begins_where_it_is_told_and_goes_on(rpc):
    sent = [publish(rpc, topic) for topic in ("a.x", "a.x.y", "b.x", "a.y", "b.x")]
    assert ids(first(rpc, "topic:a.>", 3, start_after_sequence=0)) == ids([*sent[:2], sent[3]])
    assert ids(first(rpc, "topic:*.x", 1, start_after_sequence=sent[2].sequence)) == ids(sent[4:])
    with subscribe(rpc, "topic:a.>", replay=2) as events:
        assert ids(islice(events, 2)) == ids([sent[1], sent[3]])
        later = [publish(rpc, topic) for topic in ("b.x", "a.z")]
        assert ids([next(events)]) == ids(later[1:])

    publish(rpc, "c")
    with ThreadPoolExecutor(1) as pool:
        waiting = pool.submit(first, rpc, "topic:c", 1)
        until_sync(lambda: stats(rpc, "c").consumer_count)
        new = publish(rpc, "c")
        assert ids(waiting.result()) == ids([new])


def test_a_replay_finds_messages_of_long_ago(rpc, endpoint, env):
    publish(rpc, "a")
    stream, record = (each for each in exported(endpoint, env) if each.get("stream"))
    old = [
        {**record, "id": f"{ms}-0", "payload": json.dumps({"name": "topic:a", "id": str(ms)})}
        for ms in (int(record["id"].split("-")[0]) - ago for ago in (86_400_000, 5000, 101, 0))
    ]
    with_flo(
        endpoint, env, lambda flo: flo.import_objects([stream, *old], source=env, overwrite=True)
    )
    wanted = [json.loads(each["payload"])["id"] for each in old]
    for count in (3, 9):
        found = first(rpc, "topic:a", min(count, 4), replay=count)
        assert [each.event_id for each in found] == wanted[-count:]


def test_events_and_system_messages(rpc, client, endpoint, env):
    async def emit(flo):
        await flo.emit("user.new", {})
        await flo.stream.append("@events", b"no event")
        return await flo.emit("order.paid", {"n": 1})

    emitted = with_flo(endpoint, env, emit)
    for pattern in ("events:order.*", "order.>"):
        (event,) = first(rpc, pattern, 1, replay=5, include_metadata=True)
        assert (event.event_id, event.topic) == (emitted.id, "events:order.paid")
        assert (event.data.to_python(), event.metadata.namespace) == ({"n": 1}, env)
        assert event.metadata.timestamp.seconds == id_of(event.sequence).timestamp_ms // 1000

    publish(rpc, "secret.token.created")
    client.request("POST", "/api/v1/secrets", body={"name": "token", "value": "x"})
    for pattern in ("system.secret.*", "system.secret.*.created", "system.>"):
        assert first(rpc, pattern, 1, replay=5)[0].topic == "system.secret.token.created"
    assert counts(rpc) == [("secret.token.created", 1)]


def test_the_sdk_decodes_data_up_to_the_documented_depth(rpc, http):
    for depth in (50, 60):
        data = json.loads('{"a":' * depth + "1" + "}" * depth)
        http.post(PUBLISH, json={"topic": f"deep.{depth}", "data": data}).raise_for_status()
    assert first(rpc, "topic:deep.50", 1, replay=1)
    with pytest.raises(IronflowRPCError, match="depth"):
        first(rpc, "topic:deep.60", 1, replay=1)


def test_environments_have_their_own_topics_and_keys(rpc, url, env):
    publish(rpc, "a", 1, "key")
    with IronflowRPC(url, timeout=TIMEOUT_S, environment=env + "-other") as other:
        assert counts(other) == []
        own = publish(other, "a", 2, "key")
        assert not own.duplicate
        assert ids(first(other, "topic:>", 1, start_after_sequence=0)) == ids([own])


def test_bad_messages_are_refused(http):
    reserved = ("events:a", "system.a", "entity:a", "public.a", "topic:a")
    for text, request in [
        *[("reserved prefix", {"topic": each}) for each in reserved],
        *[("expected a name", {"topic": each}) for each in ("", "a b", "a..b", "a\0", "a" * 241)],
        ("wildcards", {"topic": "a.*"}),
        ("at most 255 bytes", {"topic": "a", "idempotencyKey": "é" * 128}),
        ("without spaces", {"topic": "a", "idempotencyKey": "a b"}),
        ("at most 524288", {"topic": "a", "data": "x" * (512 << 10)}),
    ]:
        answer = http.post(PUBLISH, json=request)
        assert (answer.status_code, text in answer.json()["message"]) == (400, True), answer.text


def test_bad_subscriptions_are_named(rpc):
    for code, text, pattern, options in [
        ("invalid_argument", "no variable 'run'", "topic:a", {"filter": "run.x > 1"}),
        ("invalid_argument", "without spaces", "topic:a", {"consumer_group": "a b"}),
        (
            "invalid_argument",
            "own position",
            "a",
            {"consumer_group": "g", "start_after_sequence": 0},
        ),
        ("invalid_argument", "expected one such as", "topic:", {}),
        ("invalid_argument", "only be last", "topic:>.a", {}),
        ("invalid_argument", "invalid replay -1", "topic:a", {"replay": -1}),
        ("invalid_argument", "either", "topic:a", {"replay": 1, "start_after_sequence": 0}),
    ]:
        with pytest.raises(IronflowRPCError, match=text) as caught:
            first(rpc, pattern, 1, **options)
        assert caught.value.code == code


def test_a_sequence_never_skips_a_record():
    records = [StreamId(1_800_000_000_000, n) for n in (0, 4095, 9999)]
    assert [id_of(sequence_of(each)) for each in records] == [*records[:2], records[1]]
    assert sequence_of(records[2]) < sequence_of(StreamId(1_800_000_000_001, 0))
