"""The calls that publish to topics and count their messages."""

import json
from contextlib import suppress

from cluster.engine.ironflow.calls import Call, Message, Route, UnaryRpc, invalid
from cluster.engine.ironflow.topic_counts import TopicCountCache, subscribers
from cluster.engine.ironflow.topic_log import KEEP_MS, TopicEventLog
from cluster.engine.ironflow.values import dump
from flo.exceptions import ConflictError
from flo.functions._sourcing.log import EventLogReader, sequence_of
from flo.functions._store import system_keys as system
from flo.functions._store.event_records import EVENT_BYTES_MAX, Event
from flo.functions._store.topics import PUBLISHED, TOPICS, append_of, new_message
from flo.wire.messages.engine import SystemKeyChange
from flo.wire.messages.engine_terms import system_key
from flo.wire.messages.stream import Appended, StreamId
from flo.wire.run_terms import NAME_BYTES_MAX

_TOPIC_BYTES_MAX = 240
_RESERVED = ("events:", "system.", "entity:", "public.", PUBLISHED)


async def publish(call: Call, request: Message) -> Message:
    topic, key = _topic_of(request), request.get("idempotency_key", "")
    if key and not _is_word(key, NAME_BYTES_MAX):
        raise invalid(
            f"invalid idempotency key {key!r:.80}: expected at most {NAME_BYTES_MAX} bytes "
            "without spaces or control characters"
        )
    data = dump(request.get("data", {}))
    if len(data) > EVENT_BYTES_MAX:
        raise invalid(
            f"the data has {len(data)} bytes: at most {EVENT_BYTES_MAX}. Store it elsewhere, and"
            " publish its key"
        )
    run, log = call.headers.get("x-ironflow-run-id", ""), TopicEventLog(call)
    source = run if _is_word(run, NAME_BYTES_MAX) else ""
    message = new_message(PUBLISHED + topic, data, call.gateway.now_ms(), source)
    await log.keep()
    if key:
        return await _publish_once(log, message, system_key(TOPICS, f"key/{topic} {key}".encode()))
    done: Appended = await call.gateway.write(append_of(call.gateway.namespace, message), log.slot)
    return {"event_id": message.id, "sequence": sequence_of(done.id)}


async def _publish_once(log: EventLogReader, message: Event, key: bytes) -> Message:
    """A commit does not answer with the ids of its records. So the key has the message's id and a
    position shortly before it, and the first call finds the record as a repetition does."""
    gateway, after = log.gateway, (await log.info()).last
    write = SystemKeyChange(key, dump({"id": message.id, "after": after}), KEEP_MS)
    post = append_of(gateway.namespace, message)
    while True:
        with suppress(ConflictError):
            await system.commit(gateway, log.slot, {key: 0}, (write,), (post,))
            first = message.id
            break
        if row := await system.get(gateway, log.slot, key):
            known = json.loads(row.value)
            first, after = known["id"], StreamId(*known["after"])
            break
    record = await log.find(first, after)  # Somebody may have trimmed it from the stream.
    sequence = 0 if record is None else sequence_of(record.id)
    return {"event_id": first, "sequence": sequence, "duplicate": first != message.id}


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
    topic, log = _topic_of(request), TopicEventLog(call)
    tally = call.site.part(TopicCountCache).of(call.gateway.namespace)
    positions = [position for pattern, position in await subscribers(log) if pattern.fits(topic)]
    stats: Message = {"name": topic, "consumer_count": len(positions)}
    if count := (await tally.counts(log)).get(PUBLISHED + topic):
        stats["message_count"] = count.messages
        stats["first_seq"], stats["last_seq"] = sequence_of(count.first), sequence_of(count.last)
    if positions and (unsent := (await tally.counts(log, min(positions))).get(PUBLISHED + topic)):
        stats["lag"] = unsent.messages
    return stats


def _topic_of(request: Message) -> str:
    topic: str = request.get("topic", "")
    if not _is_word(topic, _TOPIC_BYTES_MAX) or not all(topic.split(".")):
        raise invalid(
            f"invalid topic {topic!r:.80}: expected a name such as order.paid, of at most "
            f"{_TOPIC_BYTES_MAX} bytes, without spaces or empty segments"
        )
    if "*" in topic or ">" in topic:
        raise invalid(f"invalid topic {topic!r:.80}: wildcards are allowed only in subscriptions")
    for prefix in _RESERVED:
        if topic.startswith(prefix):
            raise invalid(
                f"the topic {topic!r:.80} has the reserved prefix {prefix!r}: remove the prefix"
            )
    return topic


def _is_word(text: str, bytes_max: int) -> bool:
    return text.isprintable() and " " not in text and len(text.encode()) <= bytes_max


ROUTES: tuple[Route, ...] = (
    UnaryRpc("PubSubService/Publish", publish),
    UnaryRpc("PubSubService/ListTopics", list_topics),
    UnaryRpc("PubSubService/GetTopicStats", get_topic_stats),
)
