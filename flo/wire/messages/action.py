"""Requests and responses about actions, which are functions as the official SDKs know them.

Here a `run` is an id as text. `action_runs` translates to the messages about runs.
"""

from __future__ import annotations

from typing import Final, TypeAlias

from flo.wire.messages.named_tuple import NamedTuple
from flo.wire.run_terms import DEFAULT_PRIORITY

AWAIT_MS_DEFAULT: Final = 30_000


class ActionRegister(NamedTuple):
    """Creates an action, or replaces its settings. `description` is the owner in v2."""

    namespace: bytes
    action: bytes
    timeout_ms: int = 30_000
    attempts: int = 3
    description: bytes = b""


class ActionInvoke(NamedTuple):
    """Starts a run. v2 has only the fields up to `labels`, a JSON object."""

    namespace: bytes
    action: bytes
    input: bytes
    labels: bytes | None = None
    priority: int = DEFAULT_PRIORITY
    delay_ms: int = 0
    idempotency_key: bytes | None = None
    is_plain: bool = False
    """It came without the field of labels, as only flo-js sends it."""


class ActionInvoked(NamedTuple):
    run: bytes


class ActionStatusRequest(NamedTuple):
    namespace: bytes
    run: bytes


class ActionRun(NamedTuple):
    """`status` is 0 pending, 1 running, 2 completed, 3 failed, 4 cancelled or 5 timed out."""

    run: bytes
    status: int
    created_ms: int
    started_ms: int | None = None
    ended_ms: int | None = None
    attempt: int = 0
    output: bytes | None = None
    error: bytes | None = None
    worker: bytes | None = None


class ActionList(NamedTuple):
    """Lists actions by name; the cursor is the name after which to begin."""

    namespace: bytes
    prefix: bytes = b""
    limit: int = 100
    cursor: bytes = b""


class ActionEntry(NamedTuple):
    name: bytes
    version: int
    timeout_ms: int
    attempts: int
    description: bytes


class ActionPage(NamedTuple):
    actions: tuple[ActionEntry, ...]
    cursor: bytes | None


class ActionListRuns(NamedTuple):
    """Lists the newest runs of an action."""

    namespace: bytes
    action: bytes
    limit: int = 100


class ActionRuns(NamedTuple):
    """Only the fields up to `ended_ms` of each run are sent."""

    action: bytes
    runs: tuple[ActionRun, ...]


class ActionDelete(NamedTuple):
    namespace: bytes
    action: bytes


class ActionTaskPoll(NamedTuple):
    """Leases one run of any of the actions."""

    namespace: bytes
    worker: bytes
    actions: tuple[bytes, ...]
    wait_ms: int = AWAIT_MS_DEFAULT


class AssignedTask(NamedTuple):
    run: bytes
    action: bytes
    created_ms: int
    attempt: int
    input: bytes
    caller: bytes = b""
    """The run that started it, or empty."""
    caller_function: bytes = b""
    task: int = 0
    """The number of the task, which is not sent."""


class ActionTaskPollResult(NamedTuple):
    assignment: AssignedTask | None = None


class ActionComplete(NamedTuple):
    namespace: bytes
    worker: bytes
    action: bytes
    run: bytes
    result: bytes
    outcome: bytes = b"success"
    unread_bytes: int = 0
    """The length of a result that was too long for a frame, and was left out."""


class ActionFail(NamedTuple):
    namespace: bytes
    worker: bytes
    action: bytes
    run: bytes
    error: bytes
    retry: bool = True


class ActionTouch(NamedTuple):
    namespace: bytes
    worker: bytes
    action: bytes
    run: bytes
    extend_ms: int = 30_000


ActionReport: TypeAlias = ActionComplete | ActionFail | ActionTouch
ActionBody: TypeAlias = (
    ActionRegister
    | ActionInvoke
    | ActionStatusRequest
    | ActionList
    | ActionListRuns
    | ActionDelete
    | ActionTaskPoll
    | ActionReport
)
ActionAnswer: TypeAlias = ActionInvoked | ActionRun | ActionPage | ActionRuns | ActionTaskPollResult
