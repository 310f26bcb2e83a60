"""Messages of topics as they are stored: records of the stream `@topics`. The form never changes.

A record has the form of an event that starts no run. Its name is the topic as subscribers see it:
`topic:<name>` if a client has published it, and `system.<...>` if the server has. The name is also
the record's key, so a consumer group can keep the order of each topic.
"""

import json
from collections.abc import Mapping

from flo.exceptions import ValidationError
from flo.functions._store.event_records import Event, encode_event, new_event, new_event_id
from flo.wire.messages.engine_terms import TOPICS as TOPICS
from flo.wire.messages.stream import StreamAppend, StreamItem

PUBLISHED = "topic:"

_TOPIC_BYTES_MAX = 240
_RESERVED = ("events:", "system.", "entity:", "public.", PUBLISHED)


def check_topic(topic: str) -> str:
    """Raises ValidationError."""
    if not is_word(topic, _TOPIC_BYTES_MAX) or not all(topic.split(".")):
        raise ValidationError(
            f"invalid topic {topic!r:.80}: expected a name such as order.paid, of at most "
            f"{_TOPIC_BYTES_MAX} bytes, without spaces or empty segments"
        )
    if "*" in topic or ">" in topic:
        raise ValidationError(
            f"invalid topic {topic!r:.80}: wildcards are allowed only in subscriptions"
        )
    for prefix in _RESERVED:
        if topic.startswith(prefix):
            raise ValidationError(
                f"the topic {topic!r:.80} has the reserved prefix {prefix!r}: remove the prefix"
            )
    return topic


def is_word(text: object, bytes_max: int) -> bool:
    if not isinstance(text, str):
        return False
    return text.isprintable() and " " not in text and len(text.encode()) <= bytes_max


def new_message(topic: str, data: bytes, now_ms: int, source: str = "") -> Event:
    """`data` is JSON."""
    return Event(new_event_id(now_ms), topic, now_ms, data, source)


def checked_message(
    topic: str, data: object, now_ms: int, version: int, metadata: Mapping[str, object] | None
) -> Event:
    """Of Python values, with the limits of an event. Raises ValidationError."""
    name = PUBLISHED + check_topic(topic)
    return new_event(name, data, now_ms, schema_version=version, metadata=metadata)


def append_of(namespace: bytes, message: Event) -> StreamAppend:
    record = StreamItem(encode_event(message))
    return StreamAppend(namespace, TOPICS, (record,), partition_key=message.name.encode())


def announcement(namespace: bytes, topic: str, data: object, now_ms: int) -> StreamAppend:
    """A post that tells subscribers of a topic such as `system.secret.x.created`."""
    encoded = json.dumps(data, allow_nan=False, separators=(",", ":")).encode()
    return append_of(namespace, new_message(topic, encoded, now_ms, "system"))
