"""Requests and responses of level 9: rules of functions, runs of the engine, events, system keys.

The terms are those of `run.py`; `engine_terms` has the names and stored forms.
"""

from __future__ import annotations

from typing import TypeAlias

from flo.wire.messages.named_tuple import NamedTuple
from flo.wire.messages.run import ExpectedVersion, Post, RunHistoryEntry, Task  # noqa: TC001  (mypyc needs them)
from flo.wire.messages.run_rules import FunctionRunSettings, RunSchedulingRules


class FunctionDefineWithRules(NamedTuple):
    """A `FunctionDefine` with rules; that one replaces them with none. It can be posted."""

    namespace: bytes
    slot: int
    function: bytes
    mode: int = 0
    settings: FunctionRunSettings = FunctionRunSettings()
    about: bytes = b""
    rules: RunSchedulingRules = RunSchedulingRules()


class EngineTaskPoll(NamedTuple):
    """Leases the next ready runs of the engine in one partition, of all namespaces."""

    namespace: bytes
    slot: int
    worker: bytes
    limit: int = 1
    suspects: int = 0
    wait_ms: int = 0


class EngineTask(NamedTuple):
    namespace: bytes
    task: Task
    """Its `steps` has only the last step."""


class EngineTasks(NamedTuple):
    tasks: tuple[EngineTask, ...]


class RunHistoryRead(NamedTuple):
    """Reads the notes of a run, oldest first. They are numbered from 0."""

    namespace: bytes
    run: bytes
    first: int = 0
    limit: int = 100


class RunHistoryPage(NamedTuple):
    first: int
    """The number of the first note here: higher than asked if the older ones are gone."""
    notes: tuple[RunHistoryEntry, ...]
    """Their numbers have no gap, so the next page begins at `first + len(notes)`."""
    more: bool


class EventMatchPathsRequest(NamedTuple):
    """Asks by which paths the runs of one partition match these events."""

    namespace: bytes
    slot: int
    events: tuple[bytes, ...]


class EventMatchPaths(NamedTuple):
    paths: tuple[tuple[bytes, ...], ...]
    """For each event. The empty path matches every record; no path means that nobody listens.
    For one of `pattern_groups`, each is a pattern, a line feed and a path."""


class EventPathValue(NamedTuple):
    """What the record at `position` has at a path; no value for the empty path. `event` is the
    record's name, or a pattern that it fits."""

    event: bytes
    path: bytes
    value: bytes
    position: bytes


class EventListenersRequest(NamedTuple):
    """Asks who listens in one partition, and began to before the position of a match."""

    namespace: bytes
    slot: int
    matches: tuple[EventPathValue, ...]
    limit: int = 100


class EventListener(NamedTuple):
    match: int
    """The index of the first match that concerns it."""
    run: bytes
    step: int | None
    """Its wait; None if the event cancels the run."""


class EventListenerPage(NamedTuple):
    listeners: tuple[EventListener, ...]
    """In the order of the matches."""
    more: bool


class RunDeliverEvent(NamedTuple):
    """Ends a listener's wait with `data`; or cancels its run, with `data` as the reason.

    It does nothing if the listener has gone, or began at `position` or later. Answered by
    `RunControlResult`. It can be posted.
    """

    namespace: bytes
    run: bytes
    step: int | None
    position: bytes
    data: bytes


class SystemKeysRead(NamedTuple):
    """Reads the system keys of one partition that begin with `prefix`, in order.

    With `wait_ms` it waits until the page's `digest` differs from `seen`. It is woken by a change
    of the key `prefix`, and of keys whose last `/` ends `prefix`.
    """

    namespace: bytes
    slot: int
    prefix: bytes
    after: bytes = b""
    limit: int = 1
    seen: int | None = None
    wait_ms: int = 0


class SystemKeyRow(NamedTuple):
    key: bytes
    value: bytes
    version: int


class SystemKeyPage(NamedTuple):
    digest: int | None
    """None if it is still `seen`."""
    rows: tuple[SystemKeyRow, ...] = ()
    more: bool = False


class SystemKeyChange(NamedTuple):
    key: bytes
    value: bytes | None
    """None deletes the key."""
    ttl_ms: int = 0


class SystemKeysCommit(NamedTuple):
    """A `KvCommitWithOutbox` of system keys, which live where `slot` says.

    The `commit_index` of its `TxnCommitted` is their new version. Refused with CAS_MISMATCH.
    """

    namespace: bytes
    slot: int
    expected: tuple[ExpectedVersion, ...] = ()
    writes: tuple[SystemKeyChange, ...] = ()
    posts: tuple[Post, ...] = ()


_Writes: TypeAlias = FunctionDefineWithRules | EngineTaskPoll | RunDeliverEvent | SystemKeysCommit
EngineBody: TypeAlias = (
    _Writes | RunHistoryRead | EventMatchPathsRequest | EventListenersRequest | SystemKeysRead
)
EngineResult: TypeAlias = (
    EngineTasks | RunHistoryPage | EventMatchPaths | EventListenerPage | SystemKeyPage
)
