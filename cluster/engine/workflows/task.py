"""One task of a run: what it knows, and the report that it builds."""

from collections.abc import Sequence
from random import Random
from typing import NamedTuple, Protocol

from cluster.engine.workflows.cache import LoadedProgram, WorkflowCache
from cluster.engine.workflows.program import CallTarget, RetryPolicy
from cluster.engine.workflows.state import RunPhase, WorkflowState
from flo.wire import phrases
from flo.wire.limits import cut_text
from flo.wire.messages.engine_terms import MARK, WORKFLOW, marked
from flo.wire.messages.run import NewStep, RunHistoryEntry, RunStart, Step, Task
from flo.wire.run_terms import (
    DEFAULT_PRIORITY,
    HISTORY_BYTES_MAX,
    STEPS_MAX,
    NextRunAction,
    StepKind,
    StepStatus,
)

SUCCESS, FAILURE, TIMEOUT, PENDING = "success", "failure", "timeout", "pending"
NOT_FOUND, DISABLED, BROKEN = "target_not_found", "target_disabled", "execution_failure"
FAILURES = frozenset((FAILURE, NOT_FOUND, DISABLED, BROKEN))
NESTING_MAX = 64
"""For workflows that run one another."""

_DEPTH_MARK = MARK + b"depth="
_OPEN = StepStatus.OPEN.value
_DOUBLINGS_MAX = 48


class ClusterAccess(Protocol):
    """What a task may ask of the cluster. Most tasks await none of it."""

    @property
    def namespace(self) -> bytes: ...
    @property
    def chance(self) -> Random: ...
    def now_ms(self) -> int: ...
    def new_id(self, function: bytes) -> bytes: ...

    async def steps(self, first: int) -> Sequence[Step]:
        """A page of the run's steps, with at least one."""

    async def labels(self) -> tuple[bytes, ...]: ...

    async def serial(self, workflow: bytes, version: bytes) -> int | None:
        """None if the workflow has no such version."""

    async def events_end(self) -> bytes: ...

    async def quiet_until(self, events: list[str], after: bytes) -> bytes | None:
        """The end of the events, if none of these has come after the position."""


class StepResult(NamedTuple):
    """How a call or a step has ended."""

    outcome: str
    output: bytes = b""
    number: int | None = None
    """That of the run's step which has this output."""
    is_error: bool = False
    """The output is the text of an error, and the outcome is the engine's, not a worker's."""


class StepError(Exception):
    """The step cannot be carried out. Its arguments are the outcome and the reason."""

    @property
    def result(self) -> StepResult:
        return StepResult(self.args[0], self.args[1].encode(), is_error=True)


class WorkflowTask:
    def __init__(
        self,
        loaded: LoadedProgram,
        state: WorkflowState,
        task: Task,
        world: ClusterAccess,
        memory: WorkflowCache,
    ) -> None:
        self.loaded = loaded
        self.program = loaded.program
        self.state = state
        self.task = task
        self.world = world
        self.memory = memory
        self.next = NextRunAction.WAIT
        self.output = b""
        self.least: int | None = None
        self.signal = ""
        self.steps: list[NewStep] = []
        self.abandoned: tuple[int, ...] = ()
        self.notes: list[RunHistoryEntry] = []
        self.posts: list[RunStart] = []
        self.nbytes = 0
        """What steps, notes and posts take of the report."""
        self._labels: tuple[bytes, ...] | None = None
        self._serials: dict[tuple[str, str], int | None] = {}

    @property
    def step_count(self) -> int:
        return self.task.step_count + len(self.steps)

    def note(self, kind: bytes, detail: str | bytes) -> None:
        data = detail.encode() if isinstance(detail, str) else detail
        if len(data) > HISTORY_BYTES_MAX or data is detail:
            data = cut_text(data, HISTORY_BYTES_MAX)
        self.notes.append(RunHistoryEntry(kind, data))
        self.nbytes += len(data) + 32

    def add(self, new: NewStep) -> int:
        """Adds a step, and returns its number. Its id is `<step>#<number>` and what `new` has."""
        number = self.step_count
        if number >= STEPS_MAX:
            remedy = "divide the work among child workflows"
            raise StepError(BROKEN, f"a run can have at most {STEPS_MAX} calls and waits: {remedy}")
        step_id = b"%b#%d%b" % (self.state.step.encode(), number, new.id)
        self.steps.append(NewStep(step_id, *new[1:]))
        self.nbytes += len(step_id) + len(new.name) + len(new.output) + 48
        return number

    def wait(self, phase: RunPhase, kind: StepKind, name: str, ms: int | None) -> None:
        self.add(NewStep(b"", name.encode(), kind.value, _OPEN, ms=ms))
        self.state.phase, self.state.advances = phase, 0

    def pause(self, ms: int) -> None:
        self.wait(RunPhase.PAUSE, StepKind.SLEEP, self.state.step, ms)

    async def call(
        self,
        target: CallTarget,
        data: bytes,
        *,
        delay_ms: int = 0,
        timeout_ms: int = 0,
        item: int | None = None,
    ) -> int:
        """Starts a child, and returns the number of the step that waits for it."""
        function, version = target["function"].encode(), 0
        labels: tuple[bytes, ...] = ()
        if function.startswith(WORKFLOW):
            version, labels = await self._serial(target), (await self._deeper(),)
        world = self.world
        child = world.new_id(function)
        ms = delay_ms + timeout_ms if timeout_ms else None
        suffix, pooled = (b"", False) if item is None else (b"[%d]" % item, True)
        number = self.add(
            NewStep(suffix, function, StepKind.CALL.value, _OPEN, b"", ms, child, pooled)
        )
        start = (world.namespace, child, function, data, delay_ms, DEFAULT_PRIORITY)
        self.posts.append(RunStart(*start, labels, version))
        self.nbytes += len(function) + len(data) + 160
        self.state.phase = RunPhase.CALL if item is None else RunPhase.ITEMS
        self.state.advances = 0
        return number

    async def labels(self) -> tuple[bytes, ...]:
        if self._labels is None:
            self._labels = await self.world.labels()
        return self._labels

    async def _serial(self, target: CallTarget) -> int:
        key = function, version = target["function"], target["version"]
        if not version:
            return 0
        if key not in self._serials:
            name = function.encode().removeprefix(WORKFLOW)
            self._serials[key] = await self.world.serial(name, version.encode())
        serial = self._serials[key]
        if serial is None:
            self.note(b"action_not_found", f"{function}:{version}")
            raise StepError(NOT_FOUND, f"{function} has no version {version!r}: deploy it")
        return serial

    async def _deeper(self) -> bytes:
        """The mark of a child workflow, which ends a recursion without an end."""
        depth = 0
        if self.task.parent_function.startswith(WORKFLOW):
            written = marked(await self.labels(), _DEPTH_MARK) or b""
            depth = int(written) if written.isdigit() else 0
        if depth >= NESTING_MAX:
            raise StepError(
                BROKEN, f"workflows can be nested at most {NESTING_MAX} deep: use a loop"
            )
        return b"%b%d" % (_DEPTH_MARK, depth + 1)

    def result_of(self, call: Step, number: int) -> StepResult:
        """What the end of a call means."""
        if call.status == StepStatus.DONE:
            is_patched = call.detail in (b"", b"refused")
            outcome = SUCCESS if is_patched else call.detail.decode(errors="replace")
            return StepResult(outcome, call.output, number)
        if call.status == StepStatus.ELAPSED:
            return StepResult(TIMEOUT, b"the call did not end within its timeout_ms", is_error=True)
        outcome = FAILURE
        if call.detail == b"refused":
            outcome = BROKEN
            if b"'" + phrases.UNDEFINED in call.output:
                outcome = NOT_FOUND
            elif b"'" + phrases.DISABLED in call.output:
                outcome = DISABLED
        elif call.detail == b"timed_out" and not call.name.startswith(WORKFLOW):
            outcome = TIMEOUT
        return StepResult(outcome, call.output, is_error=True)

    def note_end(self, function: bytes, result: StepResult) -> None:
        if result.is_error and result.outcome in (NOT_FOUND, DISABLED):
            is_missing = result.outcome == NOT_FOUND
            self.note(b"action_not_found" if is_missing else b"action_disabled", function)
        else:
            self.note(b"action_completed", result.outcome)

    def backoff_ms(self, rule: RetryPolicy, before: int) -> int:
        """The pause after `before` earlier ones."""
        ms, backoff = rule["first_ms"], rule["backoff"]
        if backoff == "linear":
            ms *= before + 1
        elif backoff != "constant":
            ms <<= min(before, _DOUBLINGS_MAX)
        ms = min(ms, rule["max_ms"])
        if backoff == "exponential_jitter":
            ms += self.world.chance.randint(0, ms // 4)
        return ms

    def retry_ms(self, rule: RetryPolicy | None, tries: int, spent_ms: int) -> int | None:
        """The pause after so many failed attempts; None if there is no further one."""
        if rule is None or tries >= rule["attempts"]:
            return None
        ms = self.backoff_ms(rule, tries - 1)
        return None if 0 < rule["within_ms"] < spent_ms + ms else ms


def is_failure(result: StepResult) -> bool:
    """Whether `retry` applies."""
    return result.is_error or result.outcome in FAILURES
