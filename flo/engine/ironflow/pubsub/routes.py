"""PubSubService/Subscribe: follows `@topics` or `@events`, and sends what fits a pattern."""

from collections import deque
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from os import urandom
from typing import NamedTuple

from flo.engine.ironflow.calls import ApiError, Call, Message, Route, ServerStream, invalid
from flo.engine.ironflow.topic_counts import Subscriber, present
from flo.engine.ironflow.topic_log import SharedLog
from flo.engine.ironflow.values import stored
from flo.engine.ironflow.wildcards import Pattern
from flo.functions._log import Log, before, id_of, name_in, sequence_of
from flo.functions._topics import PUBLISHED, TOPICS
from flo.wire.engine_terms import EVENTS
from flo.wire.stream_messages import StreamId, StreamRecord

_REPLAY_MAX = 100_000
_EMITTED, _SYSTEM = "events:", "system."
_MISSING = {
    "system.run": "the topics of runs",
    "system.function": "the topics of functions",
    "system.worker": "the topics of workers",
    "system.stream": "the topics of entity streams",
    "entity": "entity streams",
}


class _Choice(NamedTuple):
    """The records whose name is `prefix`, and a rest that fits."""

    stream: bytes
    prefix: str
    rest: str
    pattern: Pattern

    def fits(self, record: StreamRecord) -> bool:
        name, skip = name_in(record), len(self.prefix)
        return len(name) > skip and name.startswith(self.prefix) and self.pattern.fits(name[skip:])


async def subscribe(call: Call, request: Message) -> AsyncIterator[Message]:
    options: Message = request.get("options") or {}
    _check(options)
    choice = _choice_of(request.get("pattern", ""))
    log, subscription_id = SharedLog(call, choice.stream), "sub_" + urandom(8).hex()
    if choice.stream == TOPICS:
        await log.keep()
    subscriber = Subscriber(choice.rest, await _start(log, choice, options))
    async with AsyncExitStack() as stack:
        if choice.prefix == PUBLISHED:
            await stack.enter_async_context(present(call, subscriber))
        while True:
            for record in await log.wait(subscriber.position):
                if choice.fits(record) and (event := _event_of(log, record)):
                    if not options.get("include_metadata"):
                        del event["metadata"]
                    yield {"subscription_id": subscription_id, **event}
                subscriber.position = record.id


def _check(options: Message) -> None:
    if options.get("filter"):
        raise _unimplemented("filters of subscriptions")
    if options.get("consumer_group") or options.get("ack_mode") == "manual":
        raise _unimplemented("consumer groups and manual acks")
    replay = options.get("replay", 0)
    if not 0 <= replay <= _REPLAY_MAX:
        raise invalid(f"replay of {replay}: give 0 to {_REPLAY_MAX}, or use start_after_sequence")
    if replay and "start_after_sequence" in options:
        raise invalid("give either replay or start_after_sequence")


def _choice_of(text: str) -> _Choice:
    for head, name in _MISSING.items():
        if text.startswith((head + ".", head + ":") if "." in head else head + ":"):
            raise _unimplemented(name)
    prefix = next((each for each in (PUBLISHED, _EMITTED, _SYSTEM) if text.startswith(each)), "")
    rest = text.removeprefix(prefix)
    if not rest:
        raise invalid(f"the pattern {text!r}: give one such as topic:order.* or events:>")
    if text == "system.secret.*":
        rest = "secret.>"  # What JavaScript's `patterns.allSecrets()` means.
    if prefix in ("", _EMITTED):
        return _Choice(EVENTS, "", rest, Pattern(rest))
    return _Choice(TOPICS, prefix, rest, Pattern(rest))


def _unimplemented(name: str) -> ApiError:
    return ApiError("unimplemented", f"{name} are not implemented")


async def _start(log: Log, choice: _Choice, options: Message) -> StreamId:
    """The position behind which the subscription begins."""
    if "start_after_sequence" in options:
        return id_of(options["start_after_sequence"])
    info, wanted = await log.info(), options.get("replay", 0)
    start, end, window_ms = info.last, info.last, 100
    # Streams are read forwards, so this looks back through ever longer windows.
    while wanted and info.record_count and end >= info.first:
        after = before(StreamId(max(0, end.timestamp_ms - window_ms), 0))
        found: deque[StreamId] = deque(maxlen=wanted)
        async for record in log.between(after, end):
            if choice.fits(record):
                found.append(record.id)
        if found:
            start, wanted = before(found[0]), wanted - len(found)
        if after >= end:
            break
        end, window_ms = after, 4 * window_ms
    return start


def _event_of(log: Log, record: StreamRecord) -> Message | None:
    """None for what is no message, as anybody may append to the streams."""
    fields = stored(record.payload)
    match fields:
        case {"id": str(event_id), "name": str(name)}:
            source, custom = fields.get("source"), fields.get("metadata")
        case _:
            return None
    return {
        "event_id": event_id,
        "topic": _EMITTED + name if log.stream == EVENTS else name,
        "data": fields.get("data"),
        "sequence": sequence_of(record.id),
        "delivery_attempt": 1,
        "metadata": {
            "timestamp": record.id.timestamp_ms,
            "source": source if isinstance(source, str) else None,
            "namespace": log.gateway.namespace.decode(),
            "custom": custom if isinstance(custom, dict) else None,
        },
    }


ROUTES: tuple[Route, ...] = (ServerStream("PubSubService/Subscribe", subscribe),)
