"""How workflows are stored. The engine writes these forms, and nodes read them.

A workflow is the function `@workflow/<name>`. Each deployed text gets the next *serial*, from 1,
which is the `version` of the runs that start with it. Its system keys are in the function's home.
"""

from __future__ import annotations

from enum import IntEnum
from hashlib import sha256
from typing import Final, NamedTuple

from flo.wire.messages.engine_terms import WORKFLOW, system_key
from flo.wire.messages.run_rules import FunctionRunSettings, RunSchedulingRules

WORKFLOW_NAME_BYTES_MAX: Final = 200
"""For names of workflows and of their runs, and for versions."""
SOURCE_BYTES_MAX: Final = 512 << 10
MEMO_FORMAT: Final = 1

DEPLOY_SETTINGS: Final = FunctionRunSettings(
    attempts=3, lease_ms=5000, task_ms=60_000, keep_ms=60_000
)
DEPLOY_RULES: Final = RunSchedulingRules(engine=True, concurrency=1)
"""Whoever starts a deployment defines `@deploy` with these, if it is absent."""
REFUSED: Final = b"refused"
UNKNOWN: Final = b"unknown"
"""Outcomes of a deployment that has changed nothing, for a mistake in the text or for a name
without a workflow. Its output is the message."""


class DeployAction(IntEnum):
    CREATE = 0
    DISABLE = 1
    ENABLE = 2


class WorkflowDeployInput(NamedTuple):
    """The input of a run of `@deploy`, as msgpack."""

    verb: int
    name: bytes
    source: bytes = b""


class WorkflowVersion(NamedTuple):
    """The value of `serial_key` and of `version_key`, as msgpack.

    The function's `about` is a JSON object with these fields of the newest one.
    """

    serial: int
    version: str
    idempotency: str
    """`none`, `optional` or `required`."""
    created_ms: int


class WorkflowRunCheckpoint(NamedTuple):
    """The memo of a run, as msgpack. A run has none before its first task."""

    format: int
    version: str
    step: str
    """The present step, or the last one of an ended run."""
    is_waiting: bool
    """It waits for a signal or a timer, not for an action or a child."""
    signal: str
    attributes: str
    """The search attributes, as a JSON object."""
    state: bytes
    """Only the interpreter reads it."""


def function_name(workflow: bytes) -> bytes:
    return WORKFLOW + workflow


def permit_key(namespace: bytes, source: bytes) -> bytes:
    """A system key of `ENGINE`, in the partition of the namespace's `@deploy`. It says that a
    caller who may read other namespaces has sent this text, so its trigger may follow a stream
    there. The value has those namespaces, joined by NUL; it is empty for all."""
    return system_key(b"", b"permit/" + sha256(namespace + b"\x00" + source).hexdigest().encode())


def version_key(workflow: bytes, version: bytes) -> bytes:
    """Leads to the latest text with this `version`."""
    return system_key(WORKFLOW + workflow, b"version/" + version)


def serial_key(workflow: bytes, serial: int) -> bytes:
    return system_key(WORKFLOW + workflow, b"serial/%010d" % serial)


def source_key(workflow: bytes, serial: int) -> bytes:
    """Holds the text, byte for byte."""
    return system_key(WORKFLOW + workflow, b"source/%010d" % serial)


def program_key(workflow: bytes, serial: int) -> bytes:
    return system_key(WORKFLOW + workflow, b"program/%010d" % serial)
