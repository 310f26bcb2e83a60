"""Publishes a message to a topic, once for each idempotency key."""

import json
from contextlib import suppress

from flo.exceptions import ConflictError, ValidationError
from flo.functions._sourcing.log import EventLogReader, sequence_of
from flo.functions._store import system_keys as system
from flo.functions._store.event_records import Event
from flo.functions._store.plain_json import dump
from flo.functions._store.topics import PUBLISHED, TOPICS, append_of, is_word
from flo.functions.topic_types import Published
from flo.wire.messages.engine import SystemKeyChange
from flo.wire.messages.engine_terms import KEEP_S, system_key
from flo.wire.messages.stream import Appended, StreamId
from flo.wire.run_terms import NAME_BYTES_MAX


async def publish(log: EventLogReader, message: Event, key: str | None) -> Published:
    """Raises ValidationError."""
    gateway = log.gateway
    if key is None:
        done: Appended = await gateway.write(append_of(gateway.namespace, message), log.slot)
        return Published(message.id, sequence_of(done.id))
    if not (key and is_word(key, NAME_BYTES_MAX)):
        raise ValidationError(
            f"invalid idempotency key {key!r:.80}: expected text of at most {NAME_BYTES_MAX} bytes "
            "without spaces or control characters"
        )
    topic = message.name.removeprefix(PUBLISHED)
    return await _publish_once(log, message, system_key(TOPICS, f"key/{topic} {key}".encode()))


async def _publish_once(log: EventLogReader, message: Event, key: bytes) -> Published:
    """A commit does not answer with the ids of its records. So the key has the message's id and a
    position shortly before it, and the first call finds the record as a repetition does."""
    gateway, after = log.gateway, (await log.info()).last
    write = SystemKeyChange(key, dump({"id": message.id, "after": after}), 1000 * KEEP_S)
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
    return Published(first, sequence, existed=first != message.id)
