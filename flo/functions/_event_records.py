"""Events as they are stored: JSON records in the stream `@events`. The form never changes."""

import json
from collections.abc import Mapping
from hashlib import blake2b
from os import urandom
from typing import Any, NamedTuple

from flo.exceptions import ValidationError, ValueTooLargeError
from flo.functions._arguments import name_of
from flo.functions._values import codec_of
from flo.wire.engine_terms import Listen, match_value
from flo.wire.limits import U32_MAX
from flo.wire.run_ids import format_id, new_id, parse_id
from flo.wire.run_terms import DATA_BYTES_MAX, NAME_BYTES_MAX

EVENT_BYTES_MAX = 512 << 10
"""For the data. The rest of a record's megabyte is for the runs that it starts."""
MATCH_BYTES_MAX = 4096
"""A longer value, as JSON, matches nothing."""

_OF_EVENT = b"ev"
_DATA = b',"data":'
_write = json.JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(",", ":")).encode


class Start(NamedTuple):
    """A run that an event starts."""

    function: str
    run: bytes
    version: int = 0
    cancel_on: tuple[str, ...] = ()
    """The events to which the run listens from its start."""


class Event(NamedTuple):
    id: str
    name: str
    time_ms: int
    """By the clock of its emitter."""
    data: bytes
    """JSON."""
    source: str = ""
    """Who has emitted it, such as the id of a run."""
    key: str | None = None
    starts: tuple[Start, ...] = ()

    def run_id(self, slot: int, function: str) -> bytes:
        chance = blake2b(f"{self.id} {function}".encode(), digest_size=6).digest()
        return new_id(slot, self.time_ms, int.from_bytes(_OF_EVENT + chance))


def is_of_event(run: bytes) -> bool:
    """Whether an event has named this run; by chance also true of a few others."""
    return run[8:10] == _OF_EVENT


def event_name(name: str, *, is_pattern: bool = False) -> str:
    name_of("event name", name)
    if not name.isprintable() or " " in name:
        raise ValidationError(f"event name {name!r}: use no spaces or control characters")
    if "*" in name and not is_pattern:
        raise ValidationError(f"event name {name!r}: only on= takes patterns; give the whole name")
    return name


def path_of(what: str, path: object) -> bytes:
    if not isinstance(path, str) or not path.isprintable() or not all(path.split(".")):
        raise ValidationError(f'{what} of {path!r}: give a field, such as "id" or "customer.id"')
    return name_of(what, path)


def new_event(name: str, data: object, now_ms: int, key: str | None = None) -> Event:
    """Checks the arguments, and gives the event its id."""
    encoded = codec_of(Any).encode(data, f"the data of {event_name(name)!r}")
    if len(encoded) > EVENT_BYTES_MAX:
        raise ValueTooLargeError(
            f"the data of {name!r} has {len(encoded)} bytes: at most {EVENT_BYTES_MAX}. Store it"
            " elsewhere, and pass its key"
        )
    if key is not None:
        name_of("key", key)
    chance = int.from_bytes(urandom(8))
    return Event("e" + format_id(new_id(0, now_ms, chance))[1:], name, now_ms, encoded, key=key)


def listen_of(match: Mapping[str, object] | None) -> Listen:
    """What a wait matches, still without its position."""
    if match is None:
        return Listen(b"")
    fields: object = match
    if not isinstance(fields, Mapping) or len(match) != 1:
        raise ValidationError(
            f'match of {match!r:.80}: give one field with its value, such as {{"order_id": 7}}'
        )
    ((path, given),) = match.items()
    value = match_value(json.loads(codec_of(Any).encode(given, f"the match of {path!r}")))
    if value is None or len(value) > MATCH_BYTES_MAX:
        raise ValidationError(
            f"match of {given!r:.80}: give a number, a bool, or text of at most {MATCH_BYTES_MAX}"
            " bytes as JSON"
        )
    return Listen(b"", path_of("match", path), value)


def fits(pattern: str, name: str) -> bool:
    """Whether a name fits a pattern, in which `*` stands for any text."""
    first, *parts = pattern.split("*")
    if not parts or not name.startswith(first):
        return pattern == name
    at = len(first)
    for part in parts[:-1]:
        at = name.find(part, at)
        if at < 0:
            return False
        at += len(part)
    return name[at:].endswith(parts[-1])


def encode_event(event: Event) -> bytes:
    fields: dict[str, object] = {"id": event.id, "name": event.name, "time_ms": event.time_ms}
    if event.source:
        fields["source"] = event.source
    if event.key is not None:
        fields["key"] = event.key
    if event.starts:
        fields["runs"] = list(map(_fields_of, event.starts))
    return b"".join((_write(fields)[:-1].encode(), _DATA, event.data, b"}"))


def data_of(heard: bytes) -> bytes:
    """The data in what `encode_event` has made. Anything else is data, which a patch has given."""
    _, mark, rest = heard.partition(_DATA)
    return rest[:-1] if mark and heard.startswith(b'{"id":"e') else heard


def _fields_of(start: Start) -> dict[str, object]:
    fields = {"function": start.function, "run": format_id(start.run), "version": start.version}
    return {**fields, "cancel_on": start.cancel_on} if start.cancel_on else fields


def decode_event(payload: bytes) -> tuple[Event, object]:
    """The event and its decoded data. Raises ValueError, as anybody may append to the stream."""
    try:
        fields = json.loads(payload)
        key, data = fields.get("key"), fields.get("data")
        event = Event(
            _name(fields["id"]),
            _name(fields["name"]),
            _number(fields["time_ms"], 1 << 47),
            _write(data).encode(),
            _name(fields["source"]) if "source" in fields else "",
            None if key is None else _name(key),
            tuple(map(_start_of, fields.get("runs", ()))),
        )
    except (KeyError, TypeError, AttributeError, RecursionError) as error:
        raise ValueError(f"{type(error).__name__}: {error}") from None
    if len(event.data) > DATA_BYTES_MAX - (16 << 10):
        raise ValueError("its data is too large")
    return event, data


def _start_of(fields: dict[str, Any]) -> Start:
    run = parse_id(fields["run"])
    if run is None:
        raise ValueError("it names a run without an id")
    cancel_on = tuple(map(_name, fields.get("cancel_on", ())))
    return Start(_name(fields["function"]), run, _number(fields["version"], U32_MAX), cancel_on)


def _name(value: object) -> str:
    if not isinstance(value, str) or not 0 < len(value.encode()) <= NAME_BYTES_MAX:
        raise ValueError(f"{value!r:.80} is no name")
    return value


def _number(value: object, most: int) -> int:
    if type(value) is not int or not 0 <= value <= most:
        raise ValueError(f"{value!r:.80} is no number from 0 to {most}")
    return value
