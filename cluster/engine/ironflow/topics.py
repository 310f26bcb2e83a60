"""The calls that publish to topics and count their messages."""

from cluster.engine.ironflow.calls import Call, Message, Route, UnaryRpc, invalid
from cluster.engine.ironflow.topic_counts import TopicCountCache, subscribers
from cluster.engine.ironflow.topic_log import TopicEventLog
from cluster.engine.ironflow.values import dump
from flo.functions._sourcing import publishing
from flo.functions._sourcing.log import sequence_of
from flo.functions._store.event_records import EVENT_BYTES_MAX
from flo.functions._store.topics import PUBLISHED, check_topic, is_word, new_message
from flo.wire.run_terms import NAME_BYTES_MAX


async def publish(call: Call, request: Message) -> Message:
    topic, key = check_topic(request.get("topic", "")), request.get("idempotency_key") or None
    data = dump(request.get("data", {}))
    if len(data) > EVENT_BYTES_MAX:
        raise invalid(
            f"the data has {len(data)} bytes: at most {EVENT_BYTES_MAX}. Store it elsewhere, and"
            " publish its key"
        )
    run, log = call.headers.get("x-ironflow-run-id", ""), TopicEventLog(call)
    source = run if is_word(run, NAME_BYTES_MAX) else ""
    message = new_message(PUBLISHED + topic, data, call.gateway.now_ms(), source)
    await log.keep()
    done = await publishing.publish(log, message, key)
    reply: Message = {"event_id": done.id, "sequence": done.sequence}
    return reply if key is None else {**reply, "duplicate": done.existed}


async def list_topics(call: Call, _request: Message) -> Message:
    log = TopicEventLog(call)
    counts = await call.site.part(TopicCountCache).of(call.gateway.namespace).counts(log)
    patterns = [pattern for pattern, _ in await subscribers(log)]
    topics = [
        {
            "name": topic,
            "message_count": count.messages,
            "consumer_count": sum(pattern.fits(topic) for pattern in patterns),
            "first_message_at": count.first.timestamp_ms,
            "last_message_at": count.last.timestamp_ms,
        }
        for name, count in sorted(counts.items())
        if (topic := name.removeprefix(PUBLISHED)) != name
    ]
    return {"topics": topics}


async def get_topic_stats(call: Call, request: Message) -> Message:
    topic, log = check_topic(request.get("topic", "")), TopicEventLog(call)
    tally = call.site.part(TopicCountCache).of(call.gateway.namespace)
    positions = [position for pattern, position in await subscribers(log) if pattern.fits(topic)]
    stats: Message = {"name": topic, "consumer_count": len(positions)}
    if count := (await tally.counts(log)).get(PUBLISHED + topic):
        stats["message_count"] = count.messages
        stats["first_seq"], stats["last_seq"] = sequence_of(count.first), sequence_of(count.last)
    if positions and (unsent := (await tally.counts(log, min(positions))).get(PUBLISHED + topic)):
        stats["lag"] = unsent.messages
    return stats


ROUTES: tuple[Route, ...] = (
    UnaryRpc("PubSubService/Publish", publish),
    UnaryRpc("PubSubService/ListTopics", list_topics),
    UnaryRpc("PubSubService/GetTopicStats", get_topic_stats),
)
