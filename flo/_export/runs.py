"""Converts the parts of a run (`flo.wire.messages.export_runs`) to one JSON document and back."""

from collections.abc import Sequence
from enum import IntEnum
from typing import Any, cast

from flo._export.fields import Document, EnumField, Field, Malformed, Number, Text
from flo.wire import run_terms as terms
from flo.wire.errors import ProtocolError
from flo.wire.limits import NAMESPACE_BYTES_MAX, TTL_MS_MAX, U8_MAX, U32_MAX
from flo.wire.messages.engine_terms import SYSTEM_KEY_BYTES_MAX, home_of, system_key
from flo.wire.messages.export import ExportRowKind, Row
from flo.wire.messages.export import Field as Value
from flo.wire.messages.export_runs import (
    COUNT_MAX,
    KEPT_MESSAGES_MAX,
    MESSAGE_KEYS_BYTES_MAX,
    SEQ_MAX,
    STORED_STEPS_MAX,
    TIME_MS_MAX,
    AssembledExportedRun,
)
from flo.wire.messages.run import FunctionRunSettings, Headers
from flo.wire.messages.run_edits import EDITED_BYTES_MAX
from flo.wire.messages.run_ids import format_id, parse_id
from flo.wire.run_terms import (
    DATA_BYTES_MAX,
    LARGE_DATA_BYTES_MAX,
    NAME_BYTES_MAX,
    STEPS_MAX,
    TEXT_BYTES_MAX,
    RunState,
)
from flo.wire.runs.run_shapes import HEADERS


class _NameField(Text):
    """Any bytes, but at least one."""

    def __init__(self, name: str) -> None:
        super().__init__(name, NAME_BYTES_MAX)

    def read(self, document: Document) -> bytes:
        data = super().read(document)
        if not data:
            raise Malformed(f"{self.names[0]!r} is empty")
        return data


class _RunIdField:
    def __init__(self, name: str, *, optional: bool = False) -> None:
        self.names = (name,)
        self._optional = optional

    def write(self, document: Document, value: Value) -> None:
        if value:
            document[self.names[0]] = format_id(cast(bytes, value))

    def read(self, document: Document) -> bytes:
        given = document.get(self.names[0])
        if given is None and self._optional:
            return b""
        run = parse_id(given) if isinstance(given, str) else None
        if run is None:
            raise Malformed(
                f"{self.names[0]!r} must be the id of a run: 'r' followed by 26 characters"
            )
        return run


class ListField:
    """A list of objects, which is omitted if empty."""

    def __init__(self, name: str, most: int, *fields: Field) -> None:
        self.name = name
        self._most = most
        self._fields = fields
        self._known = _names_of(fields)

    def write(self, document: Document, items: Sequence[Sequence[Any]]) -> None:
        if items:
            document[self.name] = [_write(self._fields, item) for item in items]

    def read(self, document: Document) -> list[Row]:
        given = document.get(self.name, [])
        if not isinstance(given, list) or not all(isinstance(item, dict) for item in given):
            raise Malformed(f"{self.name!r} must be a list of objects")
        if len(given) > self._most:
            raise Malformed(f"{self.name!r} has {len(given)} items: at most {self._most} allowed")
        rows: list[Row] = []
        for number, item in enumerate(given):
            try:
                rows.append(_read(self._fields, item, self._known))
            except Malformed as error:
                raise Malformed(f"{self.name}[{number}]: {error}") from error
        return rows


class _LabelsField:
    names = ("labels",)

    def __init__(self) -> None:
        self._list = ListField("labels", terms.LABELS_MAX, _NameField("label"))

    def write(self, document: Document, value: Value) -> None:
        self._list.write(document, [(label,) for label in cast("tuple[bytes, ...]", value)])

    def read(self, document: Document) -> tuple[bytes, ...]:
        return tuple(cast(bytes, row[0]) for row in self._list.read(document))


class _HeadersField:
    names = ("headers",)

    def __init__(self) -> None:
        name, value = (_text(each, terms.HEADERS_BYTES_MAX) for each in ("name", "value"))
        self._list = ListField("headers", terms.HEADERS_MAX, name, value)

    def write(self, document: Document, value: Value) -> None:
        self._list.write(document, cast(Headers, value))

    def read(self, document: Document) -> Headers:
        try:
            return cast(Headers, HEADERS.read(self._list.read(document), "'headers'"))
        except ProtocolError as error:
            raise Malformed(error.refusal.message) from error


class _CancelOnField:
    names = ("cancel_on",)

    def __init__(self) -> None:
        self._list = ListField("cancel_on", terms.CANCEL_ON_MAX, _NameField("event"), _text("path"))

    def write(self, document: Document, value: Value) -> None:
        self._list.write(document, cast("tuple[tuple[bytes, bytes], ...]", value))

    def read(self, document: Document) -> tuple[tuple[bytes, bytes], ...]:
        return cast("tuple[tuple[bytes, bytes], ...]", tuple(self._list.read(document)))


class _SystemKeyField:
    def __init__(self) -> None:
        self._home, self._name = (
            _text("home", SYSTEM_KEY_BYTES_MAX),
            _text("name", SYSTEM_KEY_BYTES_MAX),
        )
        self.names = (*self._name.names, *self._home.names)

    def write(self, document: Document, value: Value) -> None:
        key = cast(bytes, value)
        home = home_of(key) or b""
        self._home.write(document, home)
        self._name.write(document, key[len(home) + 1 :])

    def read(self, document: Document) -> bytes:
        return system_key(*(cast(bytes, each.read(document)) for each in (self._home, self._name)))


def _names_of(fields: Sequence[Field]) -> set[str]:
    return {name for field in fields for name in field.names}


def _write(fields: Sequence[Field], values: Sequence[Any]) -> Document:
    document: Document = {}
    for field, value in zip(fields, values, strict=True):
        field.write(document, value)
    return document


def _read(fields: Sequence[Field], document: Document, known: set[str]) -> Row:
    unknown = document.keys() - known
    if unknown:
        plain = ", ".join(sorted(name for name in known if not name.endswith("_base64")))
        raise Malformed(f"unknown field {min(unknown)!r}: the valid fields are {plain}")
    return tuple(field.read(document) for field in fields)


def _numbers(most: int, *names: str) -> list[Field]:
    return [Number(name, most=most, without=0) for name in names]


def _text(name: str, bytes_max: int = NAME_BYTES_MAX) -> Field:
    return Text(name, bytes_max, optional=True)


def _choice(name: str, values: type[IntEnum]) -> Field:
    return EnumField(name, *(each.name.lower() for each in values))


_NAMES = (Text("namespace", NAMESPACE_BYTES_MAX, is_name=True), _NameField("function"))
FUNCTION_FIELDS: tuple[Field, ...] = (
    *(*_NAMES, *_numbers(1, "spread", "deleted"), Number("revision", most=COUNT_MAX)),
    Number("attempts", least=1, most=U32_MAX),
    *(Number(name, most=TTL_MS_MAX) for name in FunctionRunSettings._fields[1:-1]),
    *(*_numbers(1, "counts_all"), _text("about", TEXT_BYTES_MAX)),
)
RULE_FIELDS: tuple[Field, ...] = (
    *(*_numbers(1, "engine"), *_numbers(U32_MAX, "version"), *_numbers(1, "disabled")),
    *(_text("lane_key"), *_numbers(U32_MAX, "concurrency")),
    *(*_numbers(TTL_MS_MAX, "debounce_ms", "debounce_max_ms", "throttle_ms"), _CancelOnField()),
)
LATER_RULE_FIELDS: tuple[tuple[Field, ...], ...] = (
    (*_numbers(1, "release_paused"), *_numbers(TTL_MS_MAX, "sticky_ms")),
    (*_numbers(1, "throttle_retries", "release_waiting"), _text("actor_key")),
)
SYSTEM_FIELDS: tuple[Field, ...] = (
    _NAMES[0],
    _SystemKeyField(),
    *_numbers(TTL_MS_MAX, "expires_at_ms"),
    Text("value", DATA_BYTES_MAX),
)
_RUN: tuple[Field, ...] = (
    *(*_NAMES, Number("seq", most=SEQ_MAX), _RunIdField("run"), _choice("state", RunState)),
    *(*_numbers(1, "paused", "suspect", "only_called"), Number("priority", most=U8_MAX)),
    *(_LabelsField(), *_numbers(U32_MAX, "asked_version", "version")),
    *(_RunIdField("parent", optional=True), _text("parent_function")),
    *(*_numbers(COUNT_MAX, "attempt", "failures"), _text("worker")),
    *_numbers(TIME_MS_MAX, "created_ms", "taken_ms", "ended_ms", "until_ms", "deadline_ms"),
    *(*_numbers(STEPS_MAX, "wakes_after"), _text("memo", terms.MEMO_BYTES_MAX)),
    *(_text("output", LARGE_DATA_BYTES_MAX), _text("outcome"), _text("error", TEXT_BYTES_MAX)),
    Text("input", LARGE_DATA_BYTES_MAX),
    *(
        _text("idempotency_key", terms.KEY_BYTES_MAX),
        _HeadersField(),
        *_numbers(TIME_MS_MAX, "scheduled_ms"),
    ),
    _text("message_keys", MESSAGE_KEYS_BYTES_MAX),
)
_STEP: tuple[Field, ...] = (
    *(_text("id", terms.STEP_ID_BYTES_MAX), _text("name")),
    *(_choice("kind", terms.StepKind), _choice("status", terms.StepStatus)),
    *(_text("output", LARGE_DATA_BYTES_MAX), _RunIdField("child", optional=True), _text("detail")),
    *(*_numbers(STORED_STEPS_MAX, "order"), *_numbers(TIME_MS_MAX, "began_ms", "ended_ms")),
    *_numbers(1, "pooled"),
)
_MESSAGE = (_NameField("name"), Text("data", DATA_BYTES_MAX))
_NOTE = (_NameField("kind"), _text("detail", EDITED_BYTES_MAX), Number("at_ms", most=TIME_MS_MAX))
_LISTS = {
    int(ExportRowKind.RUN_MESSAGE): ListField("messages", KEPT_MESSAGES_MAX, *_MESSAGE),
    int(ExportRowKind.RUN_NOTE): ListField("notes", terms.HISTORY_MAX, *_NOTE),
    int(ExportRowKind.RUN_STEP): ListField("steps", STORED_STEPS_MAX, *_STEP),
}
_KNOWN = {"type", *_names_of(_RUN), *(each.name for each in _LISTS.values())}


def run_document(parts: list[Row]) -> Document:
    """The document of a run. If it went on while its parts were read, its new steps are left out,
    and a wait that has ended wakes it."""
    whole = AssembledExportedRun(parts)
    head, steps = whole.head, whole.steps[: whole.head.steps]
    if head.state == RunState.WAITING and any(step.order > head.order for step in steps):
        head = head._replace(state=int(RunState.READY), wakes_after=0)
    values = (*parts[0][1:5], *head[:-2], whole.input, *(whole.origin or (b"", (), 0)))
    document = {"type": "run", **_write(_RUN, (*values, whole.message_keys))}
    lists: list[Sequence[Sequence[Any]]] = [whole.messages, whole.notes, steps]
    for kind, items in zip(_LISTS.values(), lists, strict=True):
        kind.write(document, items)
    return document


def run_parts(document: Document) -> list[Row]:
    """The parts of a run. Raises Malformed."""
    *fields, data, key, headers, scheduled_ms, digests = _read(_RUN, document, _KNOWN)
    later: Row = (key, headers, scheduled_ms, digests) if digests else (key, headers, scheduled_ms)
    of = fields[:4]
    parts: list[Row] = [(int(ExportRowKind.RUN), *fields)]
    parts += [(kind, *of, *item) for kind, items in _LISTS.items() for item in items.read(document)]
    parts.append((int(ExportRowKind.RUN_INPUT), *of, data, *(later if any(later) else ())))
    flaw = AssembledExportedRun(parts).flaw()
    if flaw:
        raise Malformed(flaw)
    return parts
