"""Events as they are stored: JSON records in the stream `@events`. The form never changes."""

import json
from collections.abc import Mapping
from hashlib import blake2b
from os import urandom
from typing import Any, NamedTuple

from flo._validation.checks import within
from flo.exceptions import ValidationError, ValueTooLargeError
from flo.functions._store.arguments import name_of
from flo.functions._store.values import codec_of
from flo.wire.limits import U32_MAX
from flo.wire.messages.engine_terms import EventWait, match_value, value_at
from flo.wire.messages.run_ids import format_id, new_id, parse_id
from flo.wire.run_terms import DATA_BYTES_MAX, NAME_BYTES_MAX

EVENT_BYTES_MAX = 512 << 10
"""For the data. The rest of a record's megabyte is for the runs that it starts."""
METADATA_BYTES_MAX = 8 << 10
MATCH_BYTES_MAX = 4096
"""A longer value, as JSON, matches nothing."""
HEAD = "@event"
"""The field of an input that has its event, without the data."""

_OF_EVENT = b"ev"
_INTO_HEAD = f"{HEAD}.".encode()
_DATA = b',"data":'
_write = json.JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(",", ":")).encode


class TriggeredRun(NamedTuple):
    """A run that an event starts."""

    function: str
    run: bytes
    version: int = 0
    cancel_on: tuple[str, ...] = ()
    """The events to which the run listens from its start."""
    with_head: bool = False
    """Its input is made by `headed`."""
    when: tuple[str, ...] = ()
    """Filters that the emitter has left to the engine. If there are any, one must hold."""


class EntityReference(NamedTuple):
    """The entity to which an event was appended, and the version that this gave it."""

    id: str
    type: str
    version: int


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
    starts: tuple[TriggeredRun, ...] = ()
    version: int = 1
    """That of its data's schema."""
    metadata: Mapping[str, object] | None = None
    entity: EntityReference | None = None

    def head(self) -> dict[str, object]:
        fields: dict[str, object] = {"id": self.id, "name": self.name, "time_ms": self.time_ms}
        if self.source:
            fields["source"] = self.source
        if self.key is not None:
            fields["key"] = self.key
        if self.version != 1:
            fields["version"] = self.version
        if self.metadata:
            fields["metadata"] = self.metadata
        if self.entity is not None:
            fields["entity"] = self.entity._asdict()
        return fields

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
        raise ValidationError(
            f"event name {name!r}: only on= and waits take patterns; pass the full event name"
        )
    return name


def path_of(what: str, path: object) -> bytes:
    if not isinstance(path, str) or not path.isprintable() or not all(path.split(".")):
        raise ValidationError(
            f'{what} of {path!r}: expected a field, such as "id" or "customer.id"'
        )
    return name_of(what, path)


def new_event(
    name: str,
    data: object,
    now_ms: int,
    key: str | None = None,
    *,
    schema_version: int = 1,
    metadata: Mapping[str, object] | None = None,
) -> Event:
    """Checks the arguments, and gives the event its id."""
    encoded = codec_of(Any).encode(data, f"the data of {event_name(name)!r}")
    if len(encoded) > EVENT_BYTES_MAX:
        raise ValueTooLargeError(
            f"the data of {name!r} has {len(encoded)} bytes: at most {EVENT_BYTES_MAX} allowed. "
            "Store it elsewhere, and pass its key"
        )
    if key is not None:
        name_of("key", key)
    return Event(
        new_event_id(now_ms),
        name,
        now_ms,
        encoded,
        key=key,
        version=within("schema_version", schema_version, 1, U32_MAX),
        metadata=None if metadata is None else checked_metadata(metadata),
    )


def checked_metadata(metadata: object) -> dict[str, object]:
    """As it will be read back."""
    if not isinstance(metadata, Mapping):
        raise ValidationError("metadata must be an object")
    encoded = codec_of(Any).encode(dict(metadata), "metadata") if metadata else b"{}"
    if len(encoded) > METADATA_BYTES_MAX:
        raise ValidationError(
            f"metadata of {len(encoded)} bytes: at most {METADATA_BYTES_MAX} allowed"
        )
    return dict(json.loads(encoded))


def new_event_id(now_ms: int) -> str:
    return "e" + format_id(new_id(0, now_ms, int.from_bytes(urandom(8))))[1:]


def headed(head: Mapping[str, object], data: object) -> dict[str, object]:
    """An input with the head of its event. The fields of the data stay where they are, so a path
    finds the same as in an input without a head."""
    if isinstance(data, dict) and HEAD not in data:
        return {HEAD: head, **data}
    return {HEAD: {**head, "data": data}}


def headed_input(head: Mapping[str, object], data: object) -> bytes:
    return _write(headed(head, data)).encode()


def value_in(event: Event, data: object, path: bytes) -> bytes | None:
    """What a wait with this path compares. `data` is decoded."""
    return value_at(headed(event.head(), data) if path.startswith(_INTO_HEAD) else data, path)


def listen_of(match: Mapping[str, object] | None) -> EventWait:
    """What a wait matches, still without its position."""
    if match is None:
        return EventWait(b"")
    fields: object = match
    if not isinstance(fields, Mapping) or len(match) != 1:
        raise ValidationError(
            f"invalid match {match!r:.80}: expected one field with its value, such as "
            f'{{"order_id": 7}}'
        )
    ((path, given),) = match.items()
    value = match_value(json.loads(codec_of(Any).encode(given, f"the match of {path!r}")))
    if value is None or len(value) > MATCH_BYTES_MAX:
        raise ValidationError(
            f"invalid match {given!r:.80}: expected a number, a bool, or text of at most "
            f"{MATCH_BYTES_MAX} bytes as JSON"
        )
    return EventWait(b"", path_of("match", path), value)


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
    fields = event.head()
    if event.starts:
        fields["runs"] = list(map(_fields_of, event.starts))
    return b"".join((_write(fields)[:-1].encode(), _DATA, event.data, b"}"))


def data_of(heard: bytes) -> bytes:
    """The data in what `encode_event` has made. Anything else is data, which a patch has given."""
    head, mark, rest = heard.partition(_DATA)
    if not mark or not heard.startswith(b'{"id":"e'):
        return heard
    if b',"metadata":' not in head:
        return rest[:-1]
    try:
        return decode_event(heard)[0].data
    except ValueError:
        return heard


def _fields_of(start: TriggeredRun) -> dict[str, object]:
    fields = {"function": start.function, "run": format_id(start.run), "version": start.version}
    rare = {"cancel_on": start.cancel_on, "with_head": start.with_head, "when": start.when}
    return fields | {name: value for name, value in rare.items() if value}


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
            _number(fields.get("version", 1), U32_MAX),
            _metadata(fields.get("metadata")),
            _subject(fields["entity"]) if "entity" in fields else None,
        )
    except (KeyError, TypeError, AttributeError, RecursionError) as error:
        raise ValueError(f"{type(error).__name__}: {error}") from None
    if len(event.data) > DATA_BYTES_MAX - (16 << 10):
        raise ValueError("the event's data is too large")
    return event, data


def _start_of(fields: dict[str, Any]) -> TriggeredRun:
    run = parse_id(fields["run"])
    if run is None:
        raise ValueError("invalid event record: a run that it triggers has an invalid id")
    cancel_on = tuple(map(_name, fields.get("cancel_on", ())))
    version, when = _number(fields["version"], U32_MAX), tuple(map(str, fields.get("when", ())))
    with_head = bool(fields.get("with_head"))
    return TriggeredRun(_name(fields["function"]), run, version, cancel_on, with_head, when)


def _subject(fields: dict[str, Any]) -> EntityReference:
    return EntityReference(
        _name(fields["id"]), _name(fields["type"]), _number(fields["version"], 1 << 53)
    )


def _metadata(value: object) -> dict[str, object] | None:
    if value is None:
        return None
    if not isinstance(value, dict) or len(_write(value).encode()) > METADATA_BYTES_MAX:
        raise ValueError(
            f"the event's metadata is not an object of up to {METADATA_BYTES_MAX} bytes"
        )
    return value


def _name(value: object) -> str:
    if not isinstance(value, str) or not 0 < len(value.encode()) <= NAME_BYTES_MAX:
        raise ValueError(f"{value!r:.80} is not a valid name")
    return value


def _number(value: object, most: int) -> int:
    if type(value) is not int or not 0 <= value <= most:
        raise ValueError(f"{value!r:.80} is not a number from 0 to {most}")
    return value
