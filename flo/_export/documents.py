"""Converts exported rows to JSON documents and back.

docs/reference/formats.md describes the documents, `flo.wire.messages.export` the rows.
"""

from typing import cast

from flo._export.fields import (
    U64_MAX,
    DeliveryCountField,
    DigestField,
    Document,
    EnumField,
    Field,
    HeadersField,
    Malformed,
    Number,
    RecordIdField,
    ScoreField,
    Text,
)
from flo._export.runs import (
    FUNCTION_FIELDS,
    LATER_RULE_FIELDS,
    RULE_FIELDS,
    SYSTEM_FIELDS,
    run_parts,
)
from flo.wire.limits import (
    GROUP_DELIVERIES_MAX,
    GROUP_NAME_BYTES_MAX,
    GROUP_STANDBYS_MAX,
    KEY_WITH_NAMESPACE_BYTES_MAX,
    LEASE_MS_MAX,
    NAMESPACE_BYTES_MAX,
    QUEUE_ATTEMPTS_MAX,
    STREAM_PARTITIONS_MAX,
    TTL_MS_MAX,
)
from flo.wire.messages.export import (
    ELEMENT_KINDS,
    ELEMENT_POSITION_AT,
    FIELD_FIELD_AT,
    PLACE_FIELDS,
    POSITION,
    ROW_KIND_AT,
    ROW_NAMES_END,
    ROW_NAMESPACE_AT,
    ExportRowKind,
    Place,
    Row,
    member_digest,
)
from flo.wire.messages.export_runs import LAST_PART, PART_FIELDS_AT, PART_RUN_AT
from flo.wire.messages.outcomes import RetryBackoff
from flo.wire.messages.run_ids import format_id

_VALUE_BYTES_MAX = 1 << 31
_SHOWN_BYTES_MAX = 60
_U32_MAX = (1 << 32) - 1
_I64_MAX = (1 << 63) - 1
_NAMESPACE = Text("namespace", NAMESPACE_BYTES_MAX, is_name=True)
_KEY, _QUEUE, _STREAM = (
    Text(name, KEY_WITH_NAMESPACE_BYTES_MAX, is_name=True) for name in ("key", "queue", "stream")
)
_GROUP = Text("group", GROUP_NAME_BYTES_MAX, is_name=True)
_VALUE, _PAYLOAD = Text("value", _VALUE_BYTES_MAX), Text("payload", _VALUE_BYTES_MAX)
_MEMBER = Text("member", _VALUE_BYTES_MAX)

_EXPIRES = Number("expires_at_ms", without=0, most=TTL_MS_MAX)
_DELIVERIES = DeliveryCountField("delivery_count")

_NAMES: dict[ExportRowKind, str] = {
    ExportRowKind.VERSION: "version",
    ExportRowKind.KEY: "key",
    ExportRowKind.MEMBER: "member",
    ExportRowKind.FIELD: "field",
    ExportRowKind.SET_MEMBER: "set_member",
    ExportRowKind.ELEMENT: "element",
    ExportRowKind.QUEUE: "queue",
    ExportRowKind.MESSAGE: "message",
    ExportRowKind.DEDUP: "dedup",
    ExportRowKind.STREAM: "stream",
    ExportRowKind.RECORD: "record",
    ExportRowKind.STREAM_DEDUP: "stream_dedup",
    ExportRowKind.GROUP: "group",
    ExportRowKind.CONSUMER: "consumer",
    ExportRowKind.PENDING: "pending",
    ExportRowKind.FUNCTION: "function",
    ExportRowKind.SYSTEM: "system",
}

_FIELDS: dict[ExportRowKind, tuple[Field, ...]] = {
    ExportRowKind.VERSION: (_NAMESPACE, _KEY, Number("version"), Number("at_ms"), _VALUE),
    ExportRowKind.KEY: (_NAMESPACE, _KEY, Number("version"), Number("at_ms"), _EXPIRES, _VALUE),
    ExportRowKind.MEMBER: (_NAMESPACE, _KEY, _EXPIRES, ScoreField(), _MEMBER),
    ExportRowKind.FIELD: (_NAMESPACE, _KEY, _EXPIRES, Text("field", _VALUE_BYTES_MAX), _VALUE),
    ExportRowKind.SET_MEMBER: (_NAMESPACE, _KEY, _EXPIRES, _MEMBER),
    ExportRowKind.ELEMENT: (
        *(_NAMESPACE, _KEY, _EXPIRES),
        *(Number("position", least=-_I64_MAX, most=_I64_MAX, without=0), _VALUE),
    ),
    ExportRowKind.QUEUE: (
        *(_NAMESPACE, _QUEUE, EnumField("delivery", "lease", "consume")),
        Number("visibility_ms", least=1, most=LEASE_MS_MAX),
        Number("max_attempts", least=1, most=QUEUE_ATTEMPTS_MAX),
        Number("last_seq"),
    ),
    ExportRowKind.MESSAGE: (
        *(_NAMESPACE, _QUEUE, Number("seq", least=1)),
        EnumField("state", "ready", "delayed", "leased", "dead"),
        *(Number("until_ms", without=0), Number("death", without=0)),
        *(_DELIVERIES, Number("priority", most=255)),
        *(Number("enqueued_at_ms"), _PAYLOAD),
    ),
    ExportRowKind.DEDUP: (
        *(_NAMESPACE, _QUEUE, DigestField("key_hash", 16), Number("seq", least=1)),
        Number("until_ms"),
    ),
    ExportRowKind.STREAM: (
        *(_NAMESPACE, _STREAM, Number("partitions", without=0, most=STREAM_PARTITIONS_MAX)),
        *(Number("maxlen", without=0, most=U64_MAX), Number("max_age_ms", without=0)),
        *(Number("maxbytes", without=0, most=U64_MAX), RecordIdField("last_id")),
    ),
    ExportRowKind.RECORD: (
        *(
            _NAMESPACE,
            _STREAM,
            RecordIdField("id"),
            Number("partition", most=STREAM_PARTITIONS_MAX - 1),
        ),
        *(Number("key_hash", without=0, most=_U32_MAX), HeadersField(), _PAYLOAD),
    ),
    ExportRowKind.STREAM_DEDUP: (
        *(_NAMESPACE, _STREAM, DigestField("key_hash", 16), RecordIdField("id")),
        Number("until_ms"),
    ),
    ExportRowKind.GROUP: (
        *(_NAMESPACE, _STREAM, _GROUP, EnumField("mode", "shared", "exclusive", "key-shared")),
        Number("ack_timeout_ms", most=LEASE_MS_MAX),
        Number("max_deliver", most=GROUP_DELIVERIES_MAX),
        Number("max_standbys", most=GROUP_STANDBYS_MAX),
        *(Number("slots", least=1, most=0xFFFF), RecordIdField("cursor", is_cursor=True)),
        *(Number("lease_until_ms", without=0), Text("holder", GROUP_NAME_BYTES_MAX, optional=True)),
    ),
    ExportRowKind.CONSUMER: (
        *(_NAMESPACE, _STREAM, _GROUP, Text("consumer", GROUP_NAME_BYTES_MAX, is_name=True)),
        Number("seen_ms", without=0),
    ),
    ExportRowKind.PENDING: (
        *(_NAMESPACE, _STREAM, _GROUP, RecordIdField("id")),
        EnumField("state", "parked", "leased", "delayed", "due"),
        *(
            Number("due_ms", without=None, most=U64_MAX),
            _DELIVERIES,
        ),
        Number("delivered_ms", without=0),
        Text("consumer", GROUP_NAME_BYTES_MAX, optional=True),
    ),
    ExportRowKind.FUNCTION: FUNCTION_FIELDS,
    ExportRowKind.SYSTEM: SYSTEM_FIELDS,
}

_PAUSES = (
    Number("first_pause_ms", without=RetryBackoff().first_ms, most=_U32_MAX),
    Number("longest_pause_ms", without=RetryBackoff().max_ms, most=_U32_MAX),
)
_IS_COUNTER = Number("is_counter", without=0, most=1)
_EXCUSED = DeliveryCountField("excused_count", without=0)
_MORE_FIELDS: dict[ExportRowKind, tuple[Field, ...]] = {
    ExportRowKind.VERSION: (_IS_COUNTER,),
    ExportRowKind.KEY: (_IS_COUNTER,),
    ExportRowKind.QUEUE: _PAUSES,
    ExportRowKind.MESSAGE: (_EXCUSED, DigestField("key_hash", 16, optional=True)),
    ExportRowKind.DEDUP: (Number("until_delivered", without=0, most=1),),
    ExportRowKind.STREAM: (Number("key_expires_at_ms", most=TTL_MS_MAX),),
    ExportRowKind.GROUP: _PAUSES,
    ExportRowKind.FUNCTION: RULE_FIELDS,
    ExportRowKind.PENDING: (
        *(_EXCUSED, Number("paused", without=0, most=1), Number("dead", without=0, most=1)),
    ),
}
"""Fields at the end of a row, which it has only if one of them is no default."""
_LATEST_FIELDS = {ExportRowKind.FUNCTION: LATER_RULE_FIELDS}
"""The same for each further group of fields behind these."""

_KINDS = {name: kind for kind, name in _NAMES.items()}
_BY_NUMBER = {
    int(kind): (
        _NAMES[kind],
        sum(_LATEST_FIELDS.get(kind, ()), fields + _MORE_FIELDS.get(kind, ())),
    )
    for kind, fields in _FIELDS.items()
}
_KNOWN = {
    kind: frozenset(("type", *(name for field in _BY_NUMBER[kind][1] for name in field.names)))
    for kind in _FIELDS
}


def to_document(row: Row) -> Document:
    """Converts a row to a document."""
    name, fields = _BY_NUMBER[cast(int, row[ROW_KIND_AT])]
    document: Document = {"type": name}
    for field, value in zip(fields, row[ROW_NAMESPACE_AT:], strict=False):
        field.write(document, value)
    return document


def to_rows(document: Document) -> list[Row]:
    """The parts of a run, or the one row of another document. Raises Malformed."""
    return run_parts(document) if document.get("type") == "run" else [to_row(document)]


def to_row(document: Document) -> Row:
    """Converts a document to a row. Raises Malformed."""
    name = document.get("type")
    kind = _KINDS.get(name) if isinstance(name, str) else None
    if kind is None:
        raise Malformed(f"'type' is {name!r}: one of {', '.join(_KINDS)}, run expected")
    unknown = document.keys() - _KNOWN[kind]
    if unknown:
        known = ", ".join(sorted(_KNOWN[kind]))
        raise Malformed(f"{min(unknown)!r} is not a field of a {name}, whose fields are: {known}")
    row = (int(kind), *(field.read(document) for field in _FIELDS[kind]))
    groups = [_MORE_FIELDS.get(kind, ()), *_LATEST_FIELDS.get(kind, ())]
    while groups and not any(name in document for field in groups[-1] for name in field.names):
        groups.pop()
    row = (*row, *(field.read(document) for group in groups for field in group))
    most = KEY_WITH_NAMESPACE_BYTES_MAX
    if sum(map(len, cast("tuple[bytes, bytes]", row[ROW_NAMESPACE_AT:ROW_NAMES_END]))) > most:
        raise Malformed(f"namespace and name have more than {most} bytes together")
    return row


def place_of(row: Row) -> Place:
    """The place of a row, after which a read continues."""
    if row[ROW_KIND_AT] == ExportRowKind.RUN_INPUT:
        return int(ExportRowKind.RUN), *row[ROW_NAMESPACE_AT:PART_FIELDS_AT], LAST_PART
    if row[ROW_KIND_AT] == ExportRowKind.ELEMENT:
        position = cast(int, row[ELEMENT_POSITION_AT])
        return *row[:ROW_NAMES_END], POSITION.pack(position >= 0, position)
    if row[ROW_KIND_AT] in ELEMENT_KINDS:
        return *row[:ROW_NAMES_END], member_digest(_element_in(row))
    return row[: PLACE_FIELDS[cast(int, row[ROW_KIND_AT])]]


def _element_in(row: Row) -> bytes:
    return cast(bytes, row[FIELD_FIELD_AT] if row[ROW_KIND_AT] == ExportRowKind.FIELD else row[-1])


def describe(row: Row) -> str:
    """Describes a row in words: message seq 7 of queue 'mail'."""
    if row[ROW_KIND_AT] == ExportRowKind.RUN_INPUT:
        function = describe((ExportRowKind.FUNCTION, *row[ROW_NAMESPACE_AT:ROW_NAMES_END]))
        return f"run {format_id(cast(bytes, row[PART_RUN_AT]))} of {function}"
    if row[ROW_KIND_AT] in ELEMENT_KINDS:
        noun = _BY_NUMBER[row[ROW_KIND_AT]][0].removeprefix("set_")
        element = _element_in(row)[:_SHOWN_BYTES_MAX].decode(errors="replace")
        key = describe((ExportRowKind.KEY, *row[ROW_NAMESPACE_AT:ROW_NAMES_END]))
        return f"{key} (for its {noun} {element!r})"
    document = to_document(row)
    kind, fields = _BY_NUMBER[cast(int, row[ROW_KIND_AT])]
    names = [field.names[0] for field in fields[1 : len(place_of(row)) - 1]]
    words = " of ".join(f"{name} {document.get(name, '...')!r}" for name in reversed(names))
    namespace = document.get("namespace")
    where = "" if namespace == "default" else f" in namespace {namespace!r}"
    return (words if words.startswith(kind) else f"{kind} {words}") + where
