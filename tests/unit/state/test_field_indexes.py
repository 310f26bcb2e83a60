"""Each constant that ends in `_AT` is the index of the field that it names."""

import pytest

from cluster.primitives.group import layouts as group
from cluster.primitives.kv import layouts as kv
from cluster.primitives.queue import layouts as queue
from cluster.primitives.runs import delivery, record, rows
from cluster.primitives.runs import layouts as runs
from cluster.primitives.stream import layouts as stream
from cluster.primitives.table import COMMANDS, REQUESTS
from cluster.state import commands
from cluster.state.commands import ARGUMENTS_AT, NESTED_SHIFT
from cluster.state.fields import HEAD, CommandListField, ListOf, Number, SequenceOf
from flo._export.documents import _BY_NUMBER
from flo.wire.messages import export, export_runs, run
from flo.wire.messages.export import ExportRowKind
from flo.wire.messages.stream import StreamId
from flo.wire.runs import run_shapes as shapes
from flo.wire.shapes import Int, ListShape, NamedTupleShape


def assert_named(module, prefix, names, first=0, **spelled):
    """`spelled` has the names of fields whose constants have another one."""
    indexes = {
        name[len(prefix) + 1 : -len("_AT")].lower(): at
        for name, at in vars(module).items()
        if name.startswith(f"{prefix}_") and name.endswith("_AT") and name != f"{prefix}_AT"
    }
    assert indexes
    assert indexes == {name: first + list(names).index(spelled.get(name, name)) for name in indexes}


def arguments_of(shape):
    omitted = () if shape is shapes.RULE else ("slot", "wait_ms")
    return [name for name in shape.names if name not in omitted]


def test_the_arguments_follow_the_head():
    assert len(HEAD) == ARGUMENTS_AT == commands.NESTED_ARGUMENTS_AT + NESTED_SHIFT
    assert commands.NAME_AT == commands.NESTED_NAME_AT + NESTED_SHIFT
    assert commands.NAME_AT == commands.ARG_NAME_AT + ARGUMENTS_AT


@pytest.mark.parametrize(
    "name",
    [
        "PUBLISH",
        *("DEFINE", "RULE", "START", "REPORT", "ORDER", "HEAR", "SEND_ONCE", "TAKE", "TOUCH"),
        *("ENGINE_TAKE", "SYSTEM_COMMIT", "SEND_OR_START"),
    ],
)
def test_commands_of_runs_have_the_fields_of_their_requests(name):
    assert_named(runs, name, arguments_of(getattr(shapes, name)), ARGUMENTS_AT)


@pytest.mark.parametrize("name", ["ENGINE_TAKE", "SEARCH", "SYSTEM_READ"])
def test_arguments_of_runs_have_the_fields_of_their_requests(name):
    assert_named(runs, f"ARG_{name}", arguments_of(getattr(shapes, name)))


def test_posts_have_steps_and_data_where_the_level_check_looks():
    layouts = delivery.ALL_POSTS.layouts
    for code, at in delivery._DATA_AT.items():
        assert layouts[code][at - ARGUMENTS_AT] is shapes.LARGE_DATA
    for code, at in delivery._STEP_AT.items():
        field = layouts[code][at - ARGUMENTS_AT]
        assert getattr(field, "shape", field) is shapes.STEP_NUMBER
    assert ARGUMENTS_AT + len(layouts[runs.START_CHILD]) == runs.CHILD_END
    assert ARGUMENTS_AT + len(shapes.PLAIN_START) == runs.START_END == runs.CHILD_PARENT_AT
    assert len(shapes.ORIGIN) == len(shapes.START.defaults)


@pytest.mark.parametrize(
    ("code", "field", "value", "at"),
    [
        (kv.PUT, "value", b"marked", kv.NESTED_PUT_VALUE_AT + NESTED_SHIFT),
        (kv.PUT, "ttl_ms", 77, kv.NESTED_PUT_TTL_MS_AT + NESTED_SHIFT),
        (kv.PUT, "cas", 77, kv.NESTED_PUT_CAS_AT + NESTED_SHIFT),
        (kv.PUT, "namespace", b"marked", commands.NAMESPACE_AT),
        (kv.PUT, "key", b"marked", commands.NAME_AT),
        (queue.DEQUEUE, "count", 77, queue.DEQUEUE_COUNT_AT),
        (stream.STREAM_TRIM, "dry_run", True, stream.TRIM_DRY_RUN_AT),
        (group.GROUP_READ, "limit", 77, group.READ_LIMIT_AT),
        (group.GROUP_CLAIM, "limit", 77, group.CLAIM_LIMIT_AT),
    ],
)
def test_the_field_of_a_request_arrives_at_its_index(code, field, value, at):
    kind = next(kind for kind, operation in REQUESTS.items() if operation.code == code)
    fields = dict.fromkeys(kind._fields, b"ab") | kind._field_defaults | {field: value}
    if code == group.GROUP_CLAIM:  # Compiled code checks the types.
        fields |= {"min_idle_ms": 0, "start": StreamId(0, 0)}
    assert COMMANDS[code].arguments(kind(**fields)).index(value) == at - ARGUMENTS_AT


def test_rows_at_and_lists_at_point_at_counts_and_lists():
    lists = (ListOf, SequenceOf, CommandListField, ListShape)
    for operation in COMMANDS.values():
        layout = (*HEAD, *operation.layout)
        assert all(isinstance(layout[at], lists) for at in operation.lists_at)
        if operation.rows_at is not None and not isinstance(layout[operation.rows_at], lists):
            count = layout[operation.rows_at]
            assert isinstance(count, Number | Int)
            assert count.least == 1


def test_rows_of_runs_have_the_fields_of_their_messages():
    assert_named(runs, "NEW_STEP", run.NewStep._fields)
    assert_named(rows, "STEP", run.Step._fields)
    assert_named(rows, "NOTE", run.RunHistoryEntry._fields, time="at_ms")
    origin = shapes.START.names[shapes.PLAIN_START_FIELDS :]
    assert_named(rows, "ORIGIN", origin, key="idempotency_key")
    first = export_runs.PART_FIELDS_AT
    assert_named(export_runs, "RUN_STEP", export_runs.StoredStep._fields, first)
    assert_named(export_runs, "RUN_NOTE", run.RunHistoryEntry._fields, first)


def test_the_record_of_a_run_is_read_where_it_is_written():
    indexes = {name[1:-3].lower(): at for name, at in vars(record).items() if name.endswith("_AT")}
    assert sorted(indexes.values()) == list(range(record._ROLLBACK_AT + 1))
    for name, at in indexes.items():
        written = record.Run(bytes(16))
        written.rollback = 2  # It makes the row whole.
        value = {bytes: b"marked", int: 77, bool: True}[type(getattr(written, name))]
        setattr(written, name, value)
        assert written.row().index(value) == at
        assert getattr(record.Run(written.key, written.row()), name) == value


@pytest.mark.parametrize(
    "name",
    [
        *("VERSION", "KEY", "MEMBER", "FIELD", "ELEMENT", "QUEUE", "MESSAGE", "DEDUP", "STREAM"),
        *("RECORD", "GROUP", "CONSUMER", "PENDING", "FUNCTION"),
    ],
)
def test_exported_rows_have_the_fields_of_their_documents(name):
    _, fields = _BY_NUMBER[ExportRowKind[name]]
    assert_named(
        export_runs if name == "FUNCTION" else export,
        name,
        ["kind", *[field.names[0] for field in fields]],
        name=name.lower(),
        expiry="expires_at_ms",
        key_expiry="key_expires_at_ms",
        settings="attempts",
    )


def test_a_shape_refuses_fields_in_another_order():
    with pytest.raises(AssertionError, match="has the fields"):
        NamedTupleShape(run.Lease, task=Int(0, 1), run=shapes.RUN)
