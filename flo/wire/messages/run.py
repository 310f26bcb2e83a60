"""Requests and responses about functions and their runs; `run_terms` has the numbers and limits.

A `run` is the 16 bytes of an id, which lead to its partition. A request about functions names a
`slot` or a partition's number; a function's *home* is the slot of a key with its name. Errors are
UTF-8 text. Times are unix milliseconds of the partition, and 0 where there is none.
"""

from __future__ import annotations

from typing import Any, TypeAlias

from flo.wire.messages.kv_ranges import KvRanges, KvRangesRead
from flo.wire.messages.named_tuple import NamedTuple
from flo.wire.messages.run_rules import FunctionRunSettings as FunctionRunSettings
from flo.wire.messages.run_rules import RunSchedulingRules
from flo.wire.messages.run_tags import tags_in
from flo.wire.run_terms import DEFAULT_PRIORITY

Post: TypeAlias = tuple[object, ...]
"""A request that is carried out exactly once, without a response: `KvPut`, `KvDelete` and `KvIncr`
without conditions, `QueueEnqueue`, `StreamAppend`, `StreamAppendKeyed`, `RunStart`,
`RunSendSignal`, `RunControl`, `RunDeliverEvent` or `FunctionDefineWithRules`."""

Headers: TypeAlias = tuple[tuple[bytes, bytes], ...]
"""Names and values, as UTF-8 text, that go from the starter of a run to its workers."""


class FunctionDefine(NamedTuple):
    """Answered by `FunctionPage` with the present definition; without one after
    `FunctionDefineMode.DELETE`."""

    namespace: bytes
    slot: int
    function: bytes
    mode: int = 0
    settings: FunctionRunSettings = FunctionRunSettings()
    about: bytes = b""
    """A JSON object. The state machine reads only `keep_failed_ms`, `lost_leases_max`,
    `keeps_place`, `release_backoff` and `throttle_per_s`."""


class FunctionList(NamedTuple):
    """Lists the functions of one partition by name."""

    namespace: bytes
    slot: int
    prefix: bytes = b""
    after: bytes = b""
    limit: int = 100


class FunctionInfo(NamedTuple):
    name: bytes
    revision: int
    """How often it was defined."""
    deleted: bool
    """It is listed only because it has runs."""
    settings: FunctionRunSettings
    about: bytes
    counts: tuple[int, ...]
    """Its runs by `RunState`."""
    wanted_version: int
    """The highest version among its ready runs."""
    rules: RunSchedulingRules = RunSchedulingRules()


class FunctionPage(NamedTuple):
    functions: tuple[FunctionInfo, ...]
    more: bool = False


class RunStart(NamedTuple):
    """Starts a run unless it exists. The function must be defined in the run's partition.

    The fields from `idempotency_key` on are its *origin*. A cluster below level 16 drops them.
    """

    namespace: bytes
    run: bytes
    function: bytes
    input: bytes
    delay_ms: int = 0
    priority: int = DEFAULT_PRIORITY
    """The highest is taken first."""
    labels: tuple[bytes, ...] = ()
    """Each is `key=value` with the value as JSON. Only a worker with all of them gets the run."""
    version: int = 0
    """Only a worker with at least this version gets the run. The first one sets it to its own."""
    idempotency_key: bytes = b""
    """From which `run` was derived."""
    headers: Headers = ()
    scheduled_ms: int = 0
    """The time that the run stands for, such as a slot of a schedule; 0: the end of its delay."""

    @property
    def tags(self) -> tuple[str, ...]:
        """For tests that look at the outbox of `flo.testing.run`."""
        return tuple([each.decode(errors="replace") for each in tags_in(self.headers)])


def bytes_of_origin(origin: tuple[Any, ...]) -> int:
    """The size of key and headers, the first two of these fields; 0 without fields."""
    if not origin:
        return 0
    return len(origin[0]) + sum([len(pair[0]) + len(pair[1]) for pair in origin[1]])


class RunStarted(NamedTuple):
    existed: bool


class ServedFunction(NamedTuple):
    """A function that a worker has. With version None it takes runs of any version."""

    function: bytes
    version: int | None = None


class RunTaskPoll(NamedTuple):
    """Leases the next ready runs of functions of one partition."""

    namespace: bytes
    slot: int
    functions: tuple[ServedFunction, ...]
    worker: bytes
    limit: int = 1
    labels: tuple[bytes, ...] = ()
    suspects: int = 0
    wait_ms: int = 0


class Step(NamedTuple):
    """A stored step. Steps are numbered from 0, in the order in which they were reported."""

    id: bytes
    name: bytes
    kind: int
    status: int
    output: bytes
    """The result, message or error."""
    child: bytes
    detail: bytes
    """Of a call: the child's outcome, or `failed`, `cancelled`, `timed_out` or `refused`."""
    order: int
    """1 for the step that ended first, and so on; 0 while it is open."""
    began_ms: int
    ended_ms: int
    """While it is open: when its time is over."""


class Resumption(NamedTuple):
    """What has happened to a run since the report that left it in a cache; see `run_cache`."""

    task: int
    """That of this report."""
    is_whole: bool
    """False if the ends are too large for a take, and left out."""
    numbers: tuple[int, ...]
    steps: tuple[Step, ...]
    """Those among the report's numbers that have ended."""


class Task(NamedTuple):
    """A run that is leased to a worker."""

    run: bytes
    task: int
    function: bytes
    input: bytes
    version: int
    attempt: int
    """How often the run was taken, this time included, and releases not."""
    failures: int
    lease_ms: int
    created_ms: int
    parent: bytes
    """The run that started it, or empty."""
    parent_function: bytes
    memo: bytes
    order: int
    """The highest `order` among its steps. Later pages may show steps that have ended since."""
    step_count: int
    steps: tuple[Step, ...]
    """The first steps; `RunGet` reads the others."""
    key: bytes = b""
    headers: Headers = ()
    scheduled_ms: int = 0
    """The slot of its schedule, or the end of its delay; 0 if it was started with neither."""
    size_class: int = 0
    """A `RunSizeClass`."""
    resumption: Resumption | None = None
    """In place of `steps`, for the cache that has the run."""


class LeasedTasks(NamedTuple):
    tasks: tuple[Task, ...]


class NewStep(NamedTuple):
    """A step as a worker reports it.

    An open `CALL` waits for `child`: a `RunStart` among the report's posts, or a run that exists.
    """

    id: bytes
    name: bytes
    kind: int
    status: int
    output: bytes = b""
    ms: int | None = None
    """The longest time of a wait, None for no limit; else how long the step took."""
    child: bytes = b""
    pooled: bool = False
    """If this wait ends as `DONE`, it only counts towards `least`, and does not wake the run.
    With this flag a `POST` asks for a receipt."""


class RunHistoryEntry(NamedTuple):
    """A line of a run's history. The server writes the kinds `failed`, `lost`, `cancelled`,
    `paused`, `resumed`, `retried`, `continued`, `rejected`, `skipped`, `unread`, `patched`,
    `edited` and `blocked`."""

    kind: bytes
    detail: bytes
    at_ms: int = 0


class RunTaskReport(NamedTuple):
    """What a task has done, and what comes next; refused with STALE_REPORT if the task is over.

    `number` counts the reports of the task from 1; a repeated one is answered and does nothing.
    With `task` 0, `worker` must be the holder, and the report has no steps or posts. If the run
    would exceed a limit, it fails, and the report is refused with OUT_OF_RANGE.
    """

    namespace: bytes
    run: bytes
    task: int
    number: int
    worker: bytes
    next: int
    output: bytes = b""
    """The result, or the error."""
    outcome: bytes = b""
    amount: int | None = None
    """`WAIT`: *least*, the number of pooled waits that wake the run; those that ended during the
    task count. `AGAIN`, `RELEASE`: a pause in milliseconds, in place of the usual one."""
    steps: tuple[NewStep, ...] = ()
    abandoned: tuple[int, ...] = ()
    """Numbers of earlier waits whose end the code will not use; closed before `steps` are added.
    A message that one has taken goes to the next wait. Other ended waits stay as they are."""
    memo: bytes | None = None
    notes: tuple[RunHistoryEntry, ...] = ()
    posts: tuple[Post, ...] = ()


class RunReportResult(NamedTuple):
    """The run's state after a report. Unless it is `HELD` the task is over, as after a pause.

    A checkpoint of a run that was stopped during the task (`run_sagas`) gets the state in which the
    run will end. That task continues, and should begin nothing new.
    """

    state: int


class Lease(NamedTuple):
    """With `task` 0, the worker must be the holder."""

    run: bytes
    task: int


class RunTouch(NamedTuple):
    """Renews leases of one partition, for `ms` or the function's time; or releases their runs.
    For a task whose run was stopped, this applies to the concurrency slot that its code keeps."""

    namespace: bytes
    slot: int
    worker: bytes
    leases: tuple[Lease, ...]
    ms: int = 0
    release: bool = False


class RunTouchResult(NamedTuple):
    reasons: tuple[int, ...]
    """For each lease 0, STALE_REPORT or NOT_FOUND."""


class RunSendSignal(NamedTuple):
    """Ends the first open wait for `name`, or is kept for the next one. Answered by
    `RunReportResult`; refused with CONDITION_FAILED if the run has ended."""

    namespace: bytes
    run: bytes
    name: bytes
    data: bytes


class RunControl(NamedTuple):
    """Applies a `RunControlAction`; refused with CONDITION_FAILED in a state that does not allow
    it."""

    namespace: bytes
    run: bytes
    order: int
    step: int | None = None
    data: bytes = b""
    """The output of a patch, or the reason to cancel."""


class RunControlResult(NamedTuple):
    changed: bool
    """False if there was nothing to do, as when an ended run is cancelled."""
    state: int


class RunSummary(NamedTuple):
    run: bytes
    function: bytes
    state: int
    paused: bool
    change: int
    """Rises whenever state, steps, messages or notes change."""
    version: int
    priority: int
    attempt: int
    failures: int
    worker: bytes
    """The present or latest holder."""
    created_ms: int
    taken_ms: int
    ended_ms: int
    due_ms: int
    """When a delayed run becomes ready."""
    step_count: int
    waits: int
    messages: int
    order: int
    blocked: bytes = b""
    """Why a delayed run is blocked, if it is."""
    key: bytes = b""
    """Its idempotency key; a listing has it if `detailed`, a read of steps or news if `whole`."""
    error: bytes = b""
    """The beginning of its latest error; only in a `detailed` listing."""
    tags: tuple[bytes, ...] = ()
    """Sent wherever `key` is."""
    rollback: int = 0
    """Its state, from `run_sagas`. Sent in every listing, and wherever `key` is."""
    not_undone: bytes = b""
    """What an unfinished rollback has left. A listing has the beginning, if it is `detailed`."""
    has_stopped_code: bool = False
    """A cancel or the deadline has ended a task whose code may still execute. Not in listings."""


INPUT_OMITTED = b"-"


class RunGet(NamedTuple):
    """Reads a run. With `wait_ms` it waits until `change` differs from `seen`.

    With `first_step` and `seen`, a node from 0.18 on also sends the fields from `output` on, for a
    reader that follows the run. The input is then `INPUT_OMITTED`, and notes of marks are empty.
    """

    namespace: bytes
    run: bytes
    first_step: int | None = None
    """Asks for a page of steps."""
    whole: bool = False
    """Asks for the fields from `output` on."""
    seen: int | None = None
    wait_ms: int = 0


class RunDetails(NamedTuple):
    summary: RunSummary | None
    """None if `change` is still `seen`."""
    steps: tuple[Step, ...] = ()
    output: bytes = b""
    outcome: bytes = b""
    error: bytes = b""
    """That of the latest failure, also while the run is tried again."""
    input: bytes = b""
    labels: tuple[bytes, ...] = ()
    """From 0.18 on, also in the response to a read of the summary alone."""
    parent: bytes = b""
    notes: tuple[RunHistoryEntry, ...] = ()
    """The latest ones, with edits cut; `RunHistoryRead` reads all."""
    memo: bytes = b""
    headers: Headers = ()
    scheduled_ms: int = 0


class RunAwait(NamedTuple):
    """Waits for the end of a run."""

    namespace: bytes
    run: bytes
    wait_ms: int = 0


class RunAwaitResult(NamedTuple):
    state: int | None
    """None if the run has not ended."""
    output: bytes = b""
    """The result, or the error."""
    outcome: bytes = b""


class RunList(NamedTuple):
    """Lists the runs of a function in one partition, newest first.

    A cluster below level 16 ignores the fields from `labels` on; see `RunPage.is_filtered`.
    """

    namespace: bytes
    slot: int
    function: bytes
    states: int = 0xFF
    """A bit for each `RunState`, or `OF_BLOCKED`. Then each page with runs has a cursor, from
    which a later listing gets the runs that were blocked since."""
    cursor: int = 0
    limit: int = 100
    labels: tuple[bytes, ...] = ()
    """Only runs that have all of these."""
    since_ms: int = 0
    until_ms: int = 0
    """Only runs with `since_ms` <= `created_ms` < `until_ms`; 0 for no bound."""
    detailed: bool = False
    """Asks for the key and the error of each run."""


class RunPage(NamedTuple):
    runs: tuple[RunSummary, ...]
    cursor: int
    """0 on the last page. Other pages may be empty too."""
    is_filtered: bool = False
    """The request has set a field from `labels` on, and the node has applied them all."""


class ExpectedVersion(NamedTuple):
    """The version that a key must have; 0 if it must not exist."""

    key: bytes
    version: int


class KvCommitWithOutbox(NamedTuple):
    """Makes changes of one partition's keys and posts, all or none; answered by `TxnCommitted`."""

    namespace: bytes
    slot: int
    expected: tuple[ExpectedVersion, ...] = ()
    changes: tuple[Post, ...] = ()
    """`KvPut`, `KvDelete`, `KvIncr` and `KvExpire`, with their conditions."""
    posts: tuple[Post, ...] = ()


Condition: TypeAlias = tuple[int | bytes, ...]
"""A kind, and the fields of that kind."""


class KvCommitIf(NamedTuple):
    """A `KvCommitWithOutbox` with further conditions, from level 21 on."""

    namespace: bytes
    slot: int
    expected: tuple[ExpectedVersion, ...] = ()
    changes: tuple[Post, ...] = ()
    posts: tuple[Post, ...] = ()
    conditions: tuple[Condition, ...] = ()


class TxnCommitWithOutbox(NamedTuple):
    """Commits an open transaction together with posts; answered by `TxnCommitted`."""

    namespace: bytes
    txn: int
    posts: tuple[Post, ...]


class TxnClaimOutbox(NamedTuple):
    """Makes the leader refuse a commit that lacks the posts of `holder`, a random number."""

    namespace: bytes
    txn: int
    holder: int


class TxnOutboxClaimed(NamedTuple):
    holder: int


_OfWorkers: TypeAlias = FunctionDefine | RunTaskPoll | RunTaskReport | RunTouch
_OfCallers: TypeAlias = (
    RunStart | RunSendSignal | RunControl | KvCommitWithOutbox | KvCommitIf | TxnCommitWithOutbox
)
_Reads: TypeAlias = FunctionList | RunGet | RunAwait | RunList | KvRangesRead
RunBody: TypeAlias = _OfWorkers | _OfCallers | _Reads | TxnClaimOutbox
RunResult: TypeAlias = (
    FunctionPage
    | RunStarted
    | LeasedTasks
    | RunReportResult
    | RunTouchResult
    | RunControlResult
    | RunDetails
    | RunAwaitResult
    | RunPage
    | KvRanges
    | TxnOutboxClaimed
)
