"""The messages of the Connect methods that are served, for both JSON and protobuf.

A field is `name:number:type`, and a list has `*` after its type. The number 0 marks a field that
only JSON has. A payload has two numbers: that of its object, and that of its twin for other values.
Beside the scalars, `span` is a Duration, `mask` a FieldMask, `map` a map of texts, and `json` bytes
that hold JSON. The package `messages` has the fields of each service.
"""

from functools import cache
from typing import NamedTuple

from cluster.engine.ironflow.messages import (
    entities,
    environments,
    history,
    projections,
    pubsub,
    runs,
    schemas,
    webhooks,
    workers,
)

INTEGERS = {"i32": range(-(2**31), 2**31), "i64": range(-(2**63), 2**63), "u64": range(2**64)}
ITEMS_MAX = 10_000
"""Of a list in a request, outside payloads."""

_SERVICES = (entities, environments, history, projections, pubsub, runs, schemas, webhooks, workers)

METHODS: dict[str, tuple[str, str]] = {
    name: shapes for each in _SERVICES for name, shapes in each.METHODS.items()
}
"""The request and the reply of each: its fields, or the name of a shared message."""
MESSAGES: dict[str, str] = {
    name: fields for each in _SERVICES for name, fields in each.MESSAGES.items()
}


class Enum(NamedTuple):
    prefix: str
    """Of the full names, which JSON has."""
    numbers: dict[str, int]


def _enum(prefix: str, names: str, first: int = 1) -> Enum:
    return Enum(prefix, {name: number for number, name in enumerate(names.split(), first)})


ENUMS = {
    "AckMode": _enum("ACK_MODE_", "auto manual"),
    "AckResultCode": _enum("ACK_RESULT_CODE_", "ok invalid_argument internal not_found"),
    "AckType": _enum("ACK_TYPE_", "ack nak term"),
    "BackpressureMode": _enum("BACKPRESSURE_MODE_", "drop block buffer"),
    "ConsumerGroupStatus": _enum("CONSUMER_GROUP_STATUS_", "active paused deleted"),
    "ExecutionMode": _enum("EXECUTION_MODE_", "push pull"),
    "FunctionStatus": _enum("FUNCTION_STATUS_", "active paused archived"),
    "JobNackReason": _enum("JOB_NACK_REASON_", "at_capacity draining"),
    "LeaseState": _enum("LEASE_STATE_", "refreshed stale unknown"),
    "ProjectionEventKind": _enum("PROJECTION_EVENT_KIND_", "event heartbeat open"),
    "RunStatus": _enum(
        "RUN_STATUS_", "running completed failed cancelled paused waiting_for_capacity waiting", 2
    ),
    "StepStatus": _enum(
        "STEP_STATUS_", "pending running completed failed sleeping waiting timed_out retrying dead"
    ),
    "StepType": _enum("STEP_TYPE_", "invoke sleep wait_for_event compensate invoke_function"),
    "WaitStreamFrameKind": _enum("WAIT_STREAM_FRAME_KIND_", "progress heartbeat done"),
}

NULL = object()
"""A payload that is sent as null. One that is None is left out."""


class Field(NamedTuple):
    name: str
    number: int
    kind: str
    is_list: bool = False
    twin: int = 0
    """The number of a payload's field for what is no object."""


@cache
def fields_of(shape: str) -> dict[str, Field]:
    """`shape` is the name of a shared message, or a text of fields."""
    fields = {}
    for text in MESSAGES.get(shape, shape).split():
        name, numbers, kind = text.split(":")
        number, _, twin = numbers.partition("+")
        fields[name] = Field(name, int(number), kind.rstrip("*"), kind[-1] == "*", int(twin or 0))
    return fields


def clamped(kind: str, number: int) -> int:
    """For replies: a run may take more milliseconds than its field of 32 bits holds."""
    bounds = INTEGERS[kind]
    return max(bounds.start, min(int(number), bounds.stop - 1))
