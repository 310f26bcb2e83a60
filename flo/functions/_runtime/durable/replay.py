"""Runs a durable function for one task: shows it the ends of its steps in their order, stores new
steps, and notices when it can only wait."""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from contextlib import suppress
from contextvars import Context
from heapq import heappop, heappush
from inspect import CORO_CREATED, getcoroutinestate
from typing import TYPE_CHECKING, Any, NoReturn

from flo.exceptions import ValidationError
from flo.functions._editions import WorkerPolicy
from flo.functions._runtime.determinism.matching import ReplayMismatch, StepMatcher
from flo.functions._runtime.determinism.progress import path_of
from flo.functions._runtime.durable import operator_waits, timers
from flo.functions._runtime.durable.awake import AwakeTime
from flo.functions._runtime.durable.branches import Branch, BranchActivity, BranchTree, current
from flo.functions._runtime.durable.refusals import reject
from flo.functions._runtime.task.journal import (
    GO_ON,
    Journal,
    JournalStepEntry,
    TaskOutcome,
    blocked,
)
from flo.functions._runtime.user_code.scope import TaskScope
from flo.functions._runtime.worker.host import ConcurrencySlot, WorkerRuntime
from flo.functions._store.gateway import BLOCK_MS, Gateway
from flo.functions._store.step_fingerprints import PAGE_STEPS, StepFingerprint
from flo.functions._store.step_ids import UNDO
from flo.functions._store.values import cut, describe, text_of
from flo.functions.outbox import UnsentMessage
from flo.functions.secret_types import NO_SECRETS
from flo.functions.upcasters import Upcasters
from flo.wire.messages.run import NewStep, RunDetails, RunHistoryEntry, Step, Task
from flo.wire.messages.run_ids import format_id
from flo.wire.messages.run_sagas import WIND_DOWN_STEPS
from flo.wire.run_terms import (
    EXECUTING,
    LARGE_STEPS_MAX,
    RESTING,
    STEPS_MAX,
    TEXT_BYTES_MAX,
    WAITS_MAX,
    WARNING,
    NextRunAction,
    StepKind,
    StepStatus,
)

if TYPE_CHECKING:
    from types import FrameType

    from flo.functions._runtime.durable.probe import Probe
    from flo.functions._runtime.durable.saga import Compensation
    from flo.functions._runtime.task.received_events import TriggeringEvent

CHECKPOINT_S = 0.05
"""How long a new step stays unreported while the function continues."""
_LOOK_S = 0.5
"""Between looks at branches that wait for something unknown, and at a pause."""
_SHARED_S = 2.0
"""How long a run with `has_shared_state` stays awake before it is replayed."""
_RECEIVERS_MANY = 8
"""With more open waits for messages, a run awaits the quiet period, as each would be a replay."""
_CALM_PASSES = 4
"""Passes of the loop in which the end of a task reaches those that gather it, and that is seen."""
_PASSES_MAX = 1000
"""A branch that spins on `sleep(0)` holds up the others for no more passes."""
_LATE_PAUSE_S = 1.0
CATCH_UP_S = 5.0
"""How long new work waits for branches that await something unknown before stored steps."""
_CATCH_UP_IDLE_S = 60.0
"""The same for open waits, whose ends are not shown meanwhile."""
_ASK_S = 1.0
"""Between the checkpoints by which a saga learns that it was cancelled or has timed out."""
_WIND_DOWN_S = 300.0
"""How long its running steps may take after that."""
_NO_UPCASTERS = Upcasters()
_STOPPED = TaskOutcome(NextRunAction.RELEASE)
_OVERDUE = (
    "the run is suspended at its timeout, although a task awaits something other than ctx. Only a"
    " durable wait or a periodic replay wakes it: move that await into a step"
)
_UNTRIED = (
    "step {} ({}) has got a value of the wrong type, and a second replay cannot tell whether the"
    " code handles that error, since it waits for something other than ctx, such as a lock. Patch"
    " the step's value, or move that await into a step"
)
_NO_ROOM = ValidationError(f"the run has more than {LARGE_STEPS_MAX} steps: start a new run")

_logger = logging.getLogger("flo.worker")


class _ParkedBranch:
    """A branch that waits until `need` of the entries have ended, or one has failed."""

    __slots__ = ("branch", "entries", "future", "is_pooled", "need", "new_id")

    def __init__(
        self, branch: Branch, entries: Sequence[JournalStepEntry] = (), need: int | None = None
    ) -> None:
        self.branch = branch
        self.entries = entries
        self.need = need or 1
        self.is_pooled = need is not None
        self.new_id = b""
        self.future: asyncio.Future[int] = asyncio.get_running_loop().create_future()

    def resume(self, turn: int) -> None:
        if not self.future.done():
            self.branch.tree.loose.add(self.branch)
            self.future.set_result(turn)


class _ParkedTimeout(_ParkedBranch):
    __slots__ = ("at_s", "expire")
    at_s: float
    """When it would expire if this replay had set it first."""
    expire: Callable[[], None] | None
    """None once it is cancelled."""

    def resume(self, turn: int) -> None:
        if self.expire is not None:
            self.expire()


def _turn_of(entries: Sequence[JournalStepEntry], need: int) -> int:
    """The turn with which such a wait is over; 0 if it is not."""
    if len(entries) == 1:
        return entries[0].turn
    ended = sorted((each.turn, each.step.status) for each in entries if each.turn)
    for count, (turn, status) in enumerate(ended, 1):
        if count == need or status != StepStatus.DONE:
            return turn
    return 0


class Replay:
    """`drive` runs in the worker's task; branches call the other methods."""

    # Without slots, CPython gives each instance of more than 30 attributes a slow dict.
    __slots__ = (
        "__weakref__",
        "_alarm",
        "_awake",
        "_beginning",
        "_doubts",
        "_ending",
        "_finishes_steps",
        "_has_retried",
        "_held_up_s",
        "_is_paused",
        "_judge_at_s",
        "_lagging_s",
        "_loop",
        "_must_ask",
        "_must_sync",
        "_needs_next_task",
        "_news",
        "_operations",
        "_readers",
        "_ready",
        "_resting",
        "_slot",
        "_timer",
        "_told",
        "_unknown_s",
        "_unreadable",
        "_waiting",
        "_watch",
        "cancelled",
        "encode_input",
        "expired",
        "failure",
        "followers",
        "handled",
        "has_due_timeouts",
        "has_received",
        "has_searched",
        "has_shared_state",
        "host",
        "is_cacheable",
        "is_sealed",
        "journal",
        "matcher",
        "policy",
        "probe",
        "refusal",
        "run_trial",
        "running",
        "searched_frame",
        "secrets",
        "shielded",
        "task",
        "tree",
        "trigger",
        "undos",
        "unstored_s",
        "upcasters",
        "verify_input",
        "withheld",
    )

    def __init__(
        self,
        host: WorkerRuntime,
        task: Task,
        journal: Journal,
        slot: ConcurrencySlot,
        policy: WorkerPolicy,
    ) -> None:
        self.policy, self.host, self.task, self.journal = policy, host, task, journal
        self.matcher = StepMatcher(task.run, journal, policy)
        self.secrets, self.upcasters = NO_SECRETS, _NO_UPCASTERS
        self.encode_input: Callable[[object], bytes] | None = None
        self.verify_input: Callable[[object, bytes], None] | None = None
        self.trigger: TriggeringEvent | None = None
        self.tree = BranchTree(task.run, self.wake)
        self.running = 0
        """Steps whose code runs."""
        self.unstored_s = 0.0
        """When the first step began whose end is not stored yet, by `perf_counter`; or 0."""
        self.cancelled: list[asyncio.Future[Any]] = []
        """The branches that were alive at the end."""
        self.undos: dict[bytes, Compensation] = {}
        self.shielded: dict[asyncio.Future[Any], list[object]] = {}
        """The async code of effects, and where each puts its result."""
        self.followers: set[asyncio.Task[None]] = set()
        """They wait for the results of effects that were cut off, and count as running steps."""
        self.probe: Probe | None = None
        self.run_trial: Callable[[JournalStepEntry], Awaitable[bool | None]] | None = None
        """Tells whether the code handles the error of a wait; None if that stays unknown."""
        self.handled: dict[int | None, bool] = {}
        """Its results, by the number of the wait."""
        self._unreadable: _ParkedBranch | None = None
        self.has_searched = False
        """The code of all branches was searched for `ctx.compensate`."""
        self.searched_frame: FrameType | None = None
        """The latest one that was searched for it, with its callers."""
        self.failure: TaskOutcome | None = None
        """A saga has failed for good, so its branches begin nothing new."""
        if task.step_count > LARGE_STEPS_MAX and journal.rollback is None:
            self.failure = TaskOutcome(NextRunAction.FAIL, describe(_NO_ROOM))
        self.is_sealed = False
        """Its rollback has begun: the code runs only to register the undos, and stores nothing."""
        self.withheld: list[tuple[NewStep, UnsentMessage | None]] = []
        """The new values and posts of a sealed replay. They are stored if a new undo follows."""
        self.refusal: ValidationError | None = None
        """Why a strict run fails without a rollback."""
        self.has_received = False
        self._told: object = None
        """The state for which `_listen` has last asked for a held message."""
        self.has_shared_state = False
        """A step may have left the run's objects in the context of a pooled connection. They then
        look exposed, but do not in a replay, which skips the step."""
        self.has_due_timeouts = False
        self.expired: timers.Timeout | None = None
        """The durable timeout since whose expiry the code has not used the context."""
        self.is_cacheable = False
        """If the run can only wait, `drive` may leave its code alive."""
        self._resting: dict[asyncio.Future[Any], Any] | None = None
        """While it stays so between two tasks: what each branch awaits."""
        self._slot, self._loop = slot, asyncio.get_running_loop()
        self._news: asyncio.Future[None] | None = None
        self._ending: TaskOutcome | None = None
        self._finishes_steps = False
        """The code is closed, but the ends of its running steps are still stored."""
        self._waiting: set[_ParkedBranch] = set()
        """Their turn is not known yet."""
        self._ready: list[tuple[int, int, _ParkedBranch]] = []
        self._beginning: list[_ParkedBranch] = []
        """They want to do something new."""
        self._readers: list[_ParkedBranch] = []
        """They wait for the delivery of outbox writes."""
        self._timer: asyncio.TimerHandle | None = None
        self._watch: asyncio.Task[RunDetails] | None = None
        self._alarm: asyncio.TimerHandle | None = None
        self._must_ask = self._must_sync = self._is_paused = self._has_retried = False
        self._needs_next_task = False
        """A step waits for the throttle, so the task ends when the running steps have ended."""
        self._held_up_s: float | None = None
        self._lagging_s: float | None = None
        """Since when the stored end of a timeout waits for a slow branch."""
        self._awake = AwakeTime(host, task.run)
        self._unknown_s = self._judge_at_s = 0.0
        """When `_judge` has first found a branch that can be woken from outside; its next time."""
        self._doubts: list[tuple[JournalStepEntry, str]] = []
        self._operations: list[tuple[Coroutine[Any, Any, Any], bytes]] = []
        """Those that the code may not have awaited, with their names."""

    # --- for branches ---

    def expect_await(self, name: bytes, work: Coroutine[Any, Any, Any]) -> Coroutine[Any, Any, Any]:
        operations = self._operations
        while operations and getcoroutinestate(operations[-1][0]) != CORO_CREATED:
            operations.pop()
        if not self.tree.is_closed:
            operations.append((work, name))
        return work

    def warn(self, text: str, *, is_noted: bool | None = None) -> None:
        """By default the run gets a note unless it needs the room for its marks."""
        journal = self.journal
        _logger.warning("run %s: %s", format_id(self.task.run), text)
        if is_noted or (is_noted is None and not journal.notes and journal.count < PAGE_STEPS):
            journal.notes += (RunHistoryEntry(WARNING, cut(text, TEXT_BYTES_MAX)),)

    def warn_of_unawaited(self, *, is_noted: bool) -> None:
        left = [name for it, name in self._operations if getcoroutinestate(it) == CORO_CREATED]
        if left:
            self.warn(
                f"operations of ctx were never awaited, and have not executed: {len(left)}, such as"
                f" {text_of(left[0])!r}. Add `await`, or close() one that is not needed",
                is_noted=is_noted,
            )

    def branch(self) -> Branch:
        branch = current.get()
        if branch is None or branch.tree is not self.tree:
            raise ValidationError(
                "ctx is used inside a step, or outside of its function: a replay would skip this"
                " call. Let the step return a value, and use ctx after it"
            )
        branch.uses_context = True
        if self.tree.has_forked:
            branch.polls, self.expired = 0, None
            for timeout in branch.timeouts:
                timeout.note_work()
        return branch

    def named_branch(self) -> Branch:
        """The present branch, for a use of its path."""
        branch = self.branch()
        if branch.is_shuffled:
            self.refuse(
                ValidationError(
                    "asyncio.as_completed starts coroutines in a different order in each replay, "
                    "so they would get each other's steps: pass it tasks from asyncio.create_task"
                )
            )
        return branch

    def late_pause_s(self) -> float:
        """How long a call after the end of the task waits before it raises. Without a pause, a loop
        that catches everything would block the worker for ever."""
        branch = self.branch()
        branch.late_calls += 1
        if branch.late_calls == STEPS_MAX:
            _logger.error(
                "run %s catches CancelledError in a loop, and so stays in the worker's memory:"
                " catch Exception there, not BaseException",
                format_id(self.task.run),
            )
        return _LATE_PAUSE_S if branch.late_calls >= STEPS_MAX else 0

    def check_open(self) -> None:
        if self.tree.is_closed:
            raise asyncio.CancelledError

    def ask(self, step_id: bytes, mark: StepFingerprint) -> None:
        """Gives a new step its mark, or compares that of the stored one. May end the task."""
        if not self.tree.is_closed and (mismatch := self.matcher.compare(step_id, mark)):
            self._block_for(mismatch)

    def add(self, step: NewStep, unsent: UnsentMessage | None = None) -> JournalStepEntry:
        if self._finishes_steps and step.kind in (StepKind.STEP, StepKind.TRY):
            self.wake()
            return self.journal.add(step)
        self.check_open()
        if self.is_sealed:
            raise asyncio.CancelledError
        if self._doubts and (reason := self.doubted()):
            self.block(reason)
        if (count := self.journal.count) >= STEPS_MAX and count >= self.journal.steps_max:
            self._exceed(self.journal.steps_max)
        self._sync_soon()
        return self.journal.add(step, unsent)

    def _exceed(self, steps_max: int) -> None:
        """Fails the run. A saga first stores what it has begun, and its rollback has room."""
        journal, error = self.journal, too_many_steps(self.journal.count + 1, steps_max)
        if journal.rollback is not None:
            return
        is_saga = journal.undos or journal.expects_undo
        if not is_saga or journal.count >= steps_max + WIND_DOWN_STEPS:
            self.refuse(error)
        self.failure = self.failure or TaskOutcome(NextRunAction.FAIL, describe(error))

    def finish(self, step: NewStep, *, stored_first: bool = False) -> JournalStepEntry:
        """Adds a step that has ended."""
        entry = self.add(step)
        if self.journal.is_guarded and (step.ms or 0) > 1000 * CHECKPOINT_S:
            stored_first = True  # A cancel during a long step shall prevent the next one.
        if self._waiting or self.journal.has_waits or stored_first:
            # A wait may have ended meanwhile. Only the log knows what later replays will see first.
            self._must_sync = True
        else:
            self.journal.give_turn(entry)
        return entry

    def may_begin(self) -> bool:
        """Whether `begin` would return at once."""
        tree = self.tree
        if self._doubts or self.matcher.is_behind:
            return False
        if tree.is_closed or (tree.size > 1 and self.task.step_count > 0):
            return False
        if self.journal.needs_guard:
            return False
        return self._slot.is_taken and not (self._is_leaving or self.failure)

    def is_checkpoint_overdue(self) -> bool:
        """Whether ended steps are unstored while code blocks the event loop. The next step may
        block it too, so it must wait for the checkpoint, which also tells of a cancel. So must
        one whose undo or beginning is not stored yet."""
        if self.journal.must_store or self.journal.is_storing:
            return True
        return bool(self.unstored_s) and self.host.stalls.endangers(self.unstored_s)

    def try_show(self, entry: JournalStepEntry) -> bool:
        """Replaces `until` if that would return at once."""
        if entry.turn <= 0 or self.tree.size != 1 or self.tree.is_closed:
            return False
        self.tree.shown = entry.turn
        return True

    async def begin(self, new_id: bytes) -> None:
        """Returns when the branch may do something new: after all stored ends were shown, one of
        which may cancel it."""
        if self.tree.is_closed and (pause_s := self.late_pause_s()):
            await asyncio.sleep(pause_s)
        self.check_open()
        if not self.may_begin():
            await self.begin_later(new_id)

    async def begin_later(self, new_id: bytes) -> None:
        """Like `begin`, but always lets the driver act first."""
        parked = _ParkedBranch(self.branch())
        parked.new_id = new_id
        self._beginning.append(parked)
        await self._park(parked)
        if self._doubts and (reason := self.doubted()):
            self.block(reason)

    async def after_writes(self, new_id: bytes) -> None:
        """Returns when the outbox writes have arrived. The task ends if they are late."""
        if self.journal.has_writes and not (self.is_sealed or self.tree.is_closed):
            parked = _ParkedBranch(self.branch())
            parked.new_id = new_id
            self._readers.append(parked)
            try:
                await self._park(parked)
            finally:
                self._readers.remove(parked)

    async def pass_throttle(self, new_id: bytes, pause: JournalStepEntry) -> None:
        """Returns if this task may retry a step. The throttle counts takes, so each task gets one
        retry, whose pause must have ended before the take."""
        is_counted = isinstance(pause.step, Step) and pause.step.order <= self.task.order
        if self._has_retried or not is_counted:
            await self.wait_for_next_task(new_id)
        self._has_retried = True

    async def wait_for_next_task(self, new_id: bytes) -> None:
        """Parks the branch until it is cancelled. The task ends after the running steps."""
        self.check_open()
        self._needs_next_task = True
        await self.begin_later(new_id)

    async def until(self, entries: Sequence[JournalStepEntry], need: int | None = None) -> int:
        """Waits for one entry, or until `need` pooled ones have ended or one of them has failed.
        Returns the turn of that end."""
        self.check_open()
        turn = _turn_of(entries, need or 1)
        if turn and self.tree.size == 1:
            self.tree.shown = turn
            return turn
        parked = _ParkedBranch(self.branch(), entries, need)
        if turn:
            heappush(self._ready, (turn, id(parked), parked))
        else:
            self._waiting.add(parked)
        try:
            return await self._park(parked)
        except asyncio.CancelledError:
            self._waiting.discard(parked)
            self.abandon(entries)
            raise

    async def handles(self, entry: JournalStepEntry, error: BaseException) -> bool:
        """Whether the code would handle the error of this wait. It sees no other end meanwhile."""
        if self.failure or self.run_trial is None:
            return False
        parked = self._unreadable = _ParkedBranch(self.branch(), (entry,))
        try:
            await self._park(parked)
        except asyncio.CancelledError:
            self.abandon((entry,))
            raise
        return self.handled[entry.number]

    async def _try_error(self, parked: _ParkedBranch) -> None:
        assert self.run_trial is not None
        (entry,), self._unreadable = parked.entries, None
        if (is_handled := await self.run_trial(entry)) is None:
            self.end(blocked(_UNTRIED.format(entry.number, text_of(entry.step.id))))
        else:
            self.handled[entry.number] = is_handled
            parked.resume(0)

    def call_at_end(
        self, entry: JournalStepEntry, expire: Callable[[], None], at_s: float
    ) -> Callable[[], None]:
        """Shows the end of a timeout in its turn. Returns what cancels that."""
        parked = _ParkedTimeout(Branch(self.tree, b""), (entry,))
        parked.expire, parked.at_s = expire, at_s
        if entry.turn:
            heappush(self._ready, (entry.turn, id(parked), parked))
        else:
            self._waiting.add(parked)
        self.wake()

        def cancel() -> None:
            parked.expire = None
            self._waiting.discard(parked)
            self.abandon(parked.entries)

        return cancel

    @property
    def open_waits(self) -> int:
        return sum(
            it.step.status == StepStatus.OPEN for each in self._waiting for it in each.entries
        )

    def abandon(self, entries: Sequence[JournalStepEntry]) -> None:
        if not self.tree.is_closed:
            for entry in entries:
                self.journal.abandon(entry)
            self._sync_soon()

    def refuse(self, error: ValidationError) -> NoReturn:
        """Fails the run in a way that its code cannot catch."""
        self.end(TaskOutcome(NextRunAction.FAIL, describe(error)))
        raise asyncio.CancelledError

    def block(self, reason: str) -> NoReturn:
        """Ends the task without failing the run, which waits for code that can replay it."""
        self.end(blocked(reason))
        raise asyncio.CancelledError

    def continue_as_new(self, value: object) -> NoReturn:
        self.check_open()
        assert self.encode_input is not None, (
            "continue_as_new must be called from the function's own code"
        )
        data = self.encode_input(value)
        if self.matcher.is_behind and self.block_if_behind(has_ended=True):
            raise asyncio.CancelledError  # The next round would repeat the stored steps.
        if self.verify_input is not None:
            try:
                self.verify_input(value, data)
            except ValidationError as error:
                reject(self, error)
        if not self.failure:
            for _, _, parked in self._ready:
                self.abandon(parked.entries)
            self.journal.abandon_unread()
            self.warn_of_unawaited(is_noted=False)  # The next round begins without notes.
        self.end(TaskOutcome(NextRunAction.CONTINUE, data))
        raise asyncio.CancelledError

    def doubt(self, entry: JournalStepEntry, reason: str) -> None:
        """Notes a message or event that the code cannot read. If the run has gone on after it, the
        code must take the same way now: else an earlier task could read it."""
        progress, path = self.journal.progress, self.branch().path
        for later in () if progress is None else progress.after(entry):
            if path.startswith(path_of(later.step.id)):
                self._doubts.append((later, reason))
                return

    def doubted(self) -> str | None:
        """Why the code has left the way that the run took after such a message."""
        stored = self.journal.stored
        self._doubts = [each for each in self._doubts if each[0].step.id in stored]
        return self._doubts[0][1] if self._doubts else None

    def ahead(self) -> list[JournalStepEntry]:
        """What the run has stored beyond the point at which the code is now."""
        progress = self.journal.progress
        if progress is None:
            return []
        return progress.ahead({each for *_, parked in self._ready for each in parked.entries})

    def end(self, ending: TaskOutcome) -> None:
        """Ends the task. Nothing that the code does from now on has an effect."""
        if self._ending is None:
            if self.matcher.renamed and self.matcher.renamed.may_repeat:
                self.journal.keep_only_work(self.matcher.renamed.new_ids)
            elif self.matcher.is_behind:
                self.journal.discard()
            self._ending = ending
            self.tree.is_closed = True
            self.wake()

    def end_after_steps(self, ending: TaskOutcome) -> None:
        """Like `end`, but running steps may finish: a rollback must know of their effects."""
        self._finishes_steps = self._ending is None and self.running > 0
        self.end(ending)

    def interrupt(self, ending: TaskOutcome) -> None:
        """Like `end`, also while steps may finish."""
        self._finishes_steps = False
        for task in self.shielded:
            task.cancel()
        self.end(ending)
        self.wake()

    def leave_if_awake(self) -> bool:
        """At the function's timeout. Returns true if the driver now suspends the run."""
        if self.matcher.is_behind and not self.running and any(self.tree.paths().values()):
            self.block_if_behind(is_late=True)  # An earlier task has come further in its time.
        self._awake.is_overdue = bool(self._awake) and self.open_waits > 0 and self._has_room
        self.wake()
        return self._awake.is_overdue

    def cut_off(self) -> NoReturn:
        """Ends this branch of a sealed replay, and those that join it. The others may still have
        stored ends to see, and undos to register."""
        path, in_steps = self.branch().path, {parked.branch for *_, parked in self._ready}
        for each in self.tree.branches.values():
            each.is_cut_off |= path.startswith(each.path) and each not in in_steps
        raise asyncio.CancelledError

    def _new_ids(self) -> list[bytes]:
        parked = (it.new_id for it in self._beginning + self._readers if not it.future.done())
        return [*parked, *self.journal.unsent_ids]

    def block_if_behind(self, *, has_ended: bool = False, is_late: bool = False) -> bool:
        """For code that has come to rest, or to its end. Returns whether it has ended the task."""
        new_ids, paths = self._new_ids(), self.tree.paths() | ({b"": False} if has_ended else {})
        found = None
        if (renamed := self.matcher.renamed) and renamed.may_repeat:
            found = renamed.resolve(set(new_ids), is_final=has_ended or not any(paths.values()))
        if isinstance(found, NewStep):
            self.end(TaskOutcome(NextRunAction.RELEASE))
            self.journal.add(found)
            return True
        if is_late or self.tree.follows_timeout(new_ids):
            paths = dict.fromkeys(paths, False)
        mismatch = self.matcher.repeated(found) if found else self.matcher.unasked(new_ids, paths)
        if mismatch is None:
            self.matcher.go_ahead()
        else:
            self._block_for(mismatch)
        return mismatch is not None

    def _block_for(self, mismatch: ReplayMismatch) -> None:
        if cause := self.doubted():
            # Shortened, since a reason has a size limit and ends with the remedy.
            mismatch = mismatch._replace(text=f"{cause:.300}; {mismatch.text}")
        with suppress(asyncio.CancelledError):
            self.block(self.matcher.reason(mismatch))
        self.matcher.record(mismatch)

    def wake(self, _cause: object = None) -> None:
        if self._news is not None and not self._news.done():
            self._news.set_result(None)

    async def _park(self, parked: _ParkedBranch) -> int:
        self.tree.hold(parked.branch)
        self.wake()
        try:
            turn = await parked.future
        finally:
            self.tree.loose.add(parked.branch)
        self.check_open()
        return turn

    # --- for the worker ---

    async def drive(self, root: Coroutine[Any, Any, None] | None) -> TaskOutcome:
        """Runs `root`, which calls `end`, until the task is over; after `resume` the code that is
        there. Raises what checkpoints raise."""
        if root is not None:
            timers.install(self._loop)
            self.tree.plant(root)
        if self.journal.is_guarded:
            self._heed_stop()
        self._awake.begin_task(self.journal.deadline_s)
        try:
            await asyncio.sleep(0)
            while self._ending is None:
                activity = await self._calm()
                if not self.tree.is_closed:
                    await self._act(
                        self._judge() if activity is BranchActivity.FOREIGN else activity
                    )
            if self._finishes_steps:
                await self._await_steps()
            return self._ending
        finally:
            if self._resting is None:
                self.close()
            if self._timer is not None:
                self._timer.cancel()
            if self._alarm is not None:
                self._alarm.cancel()
            self._awake.end()
            if self.has_due_timeouts:
                timers.expire_due(self)
            self._end_watch()
            self.run_trial = None

    async def _await_steps(self) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(_WIND_DOWN_S):
                while self.running and self._finishes_steps:
                    self._news = self._loop.create_future()
                    await asyncio.wait([self._news], timeout=_LOOK_S)

    async def await_cut_code(self, timeout_s: float | None) -> None:
        """After `drive`: lets the cancelled steps unwind, and waits for their late results."""
        for _ in range(_PASSES_MAX):
            if self.running <= len(self.followers):
                break
            await asyncio.sleep(0)
        if self.followers and timeout_s != 0:
            await asyncio.wait(self.followers, timeout=timeout_s)
        for task in self.followers:
            task.cancel()

    def close(self) -> None:
        """Cancels the code."""
        self._operations.clear()
        self._finishes_steps, self.expired = False, None
        self.cancelled, self.searched_frame, self._resting = self.tree.close(), None, None

    @property
    def is_resting(self) -> bool:
        """Whether the code has outlasted its task."""
        return self._resting is not None

    @property
    def has_stirred(self) -> bool:
        """Whether resting code has gone on by itself, as after an `asyncio.timeout`."""
        awaited = self.tree.awaited()
        return awaited != self._resting or any(it is None or it.done() for it in awaited.values())

    def resume(self, task: Task, slot: ConcurrencySlot, *, must_read: bool) -> None:
        """Opens resting code for the next task. Unless it `must_read` them, the journal has the
        ends of its waits."""
        self.task, self._slot = task, slot
        self._resting = self._ending = self._timer = self._alarm = None
        self._must_sync, self.tree.is_closed = must_read, False
        self.unstored_s, self._has_retried = 0.0, False
        self._unknown_s = self._judge_at_s = 0.0
        self._note_turns()

    def _suspend(self) -> None:
        """Resting code is closed like any other, so what it does between tasks has no effect."""
        if self.tree.has_timers() and self.task.function not in self.host.warned_of_timers:
            self.host.warned_of_timers.add(self.task.function)
            self.warn(
                f"{text_of(self.task.function)} is suspended with a timer that is not durable, such"
                " as a timeout of anyio or of edition 1. It restarts in each replay, and may never"
                " fire: pass timeout= to the wait",
                is_noted=False,
            )
        self.end(TaskOutcome(NextRunAction.WAIT, amount=self._least()))
        is_wanted = self.is_cacheable and (self.policy.cached_runs or self.journal.has_long_map)
        if is_wanted and not (self._doubts or self.journal.marks.inserted):
            self._resting = self.tree.awaited()

    @property
    def _is_leaving(self) -> bool:
        if self._is_paused or self._needs_next_task:
            return True
        return self.host.stopping or self.journal.timeouts.forbids_work

    async def _calm(self) -> BranchActivity:
        """Lets the branches run until each of them waits."""
        calm = 0
        for _ in range(_PASSES_MAX):
            activity = self.tree.activity()
            calm = 0 if activity is BranchActivity.RUNNABLE else calm + 1
            if calm > (_CALM_PASSES if self.tree.has_forked else 0) or self.tree.is_closed:
                is_polling = activity is BranchActivity.JOINED and self.tree.is_polling
                return BranchActivity.FOREIGN if is_polling else activity
            await asyncio.sleep(0)
        return BranchActivity.FOREIGN

    def _judge(self) -> BranchActivity:
        """Finds out whether the branches only wait for each other, if that decides what comes next.
        The search is costly, so the pauses between those that fail double."""
        tree, now_s = self.tree, self._loop.time()
        is_held = self.failure or self.matcher.is_behind
        is_waiting = (self._waiting or tree.timeouts) and not (self._beginning or self._must_sync)
        is_waiting = is_waiting and (self._awake.is_quiet or self._is_leaving)
        is_due = now_s >= self._judge_at_s and not (self._ready or self.running)
        if not (is_due and (is_held or is_waiting) and self.may_search) or tree.has_timers():
            return BranchActivity.FOREIGN
        if not self.exposed():
            tree.adopt_all()
            return BranchActivity.JOINED
        self._unknown_s = self._unknown_s or now_s
        self._judge_at_s = 2 * now_s - self._unknown_s + CHECKPOINT_S
        return BranchActivity.FOREIGN

    def exposed(self) -> list[Branch]:
        """The branches that something outside the run may wake, timers aside."""
        self.searched_frame = None
        holders = self.matcher.forms, self.undos, self._operations, *self.journal.effects.values()
        of_worker = Replay, Journal, TaskScope, WorkerRuntime, Gateway
        found, objects = self.tree.exposed(holders, of_worker)
        if found:
            self.host.awake.note_search(self.task.function, objects, self._loop.time())
        return found

    @property
    def may_search(self) -> bool:
        """Whether the worker has time for `exposed`."""
        return self.host.awake.may_search(self.task.function, self._loop.time())

    def _is_timeout_early(self) -> bool:
        """Whether the next stored end would interrupt a branch that had come further by then."""
        *_, parked = self._ready[0]
        if not (isinstance(parked, _ParkedTimeout) and self.matcher.lags_behind(*parked.entries)):
            return False
        if self.tree.has_timers() and self._loop.time() < parked.at_s:
            return True  # An `asyncio.sleep` takes as long as it did the first time.
        self._lagging_s = self._lagging_s or self._loop.time()
        return self._loop.time() - self._lagging_s < _CATCH_UP_IDLE_S

    async def _act(self, activity: BranchActivity) -> None:
        """Does the most urgent thing, or waits for news."""
        is_idle = not self.running and activity is not BranchActivity.THREAD
        may_begin = self._beginning and not self._is_leaving and not self.failure
        is_early = activity is BranchActivity.FOREIGN and self._ready and self._is_timeout_early()
        if self._unreadable is not None:
            await self._try_error(self._unreadable)
        elif self._awake.is_overdue and (
            self._ready or self._beginning or not (is_idle and self._waiting)
        ):
            self.end(TaskOutcome(NextRunAction.RELEASE))
        elif self.has_due_timeouts and (is_early or not self._ready):
            timers.expire_due(self)
        elif is_early:
            await self._listen_briefly()
        elif self.matcher.is_behind:
            await self._catch_up(activity)
        elif may_begin and not self._ready and self.journal.needs_guard:
            self._must_ask = True
            await self._sync()
        elif may_begin and not self._ready and self.is_checkpoint_overdue():
            await self._sync()
        elif (self._ready or may_begin) and activity is not BranchActivity.THREAD:
            await self._resume()
        elif self._must_sync:
            await self._sync()
        elif self._readers and activity is not BranchActivity.THREAD:
            await self._serve_readers()
        elif self.failure and is_idle:
            await self._wind_down(self.failure, activity)
        elif is_idle:
            await self._rest(activity)
        else:
            await self._listen()

    async def _rest(self, activity: BranchActivity) -> None:
        """For a run that has nothing to do."""
        expects_more = len(self.journal.receiving) > _RECEIVERS_MANY
        is_joined = activity is BranchActivity.JOINED
        is_joined &= not expects_more or self._awake.is_quiet or self._is_leaving
        if self.tree.timeouts and (is_joined or self._is_leaving):
            timers.store_open(self, is_suspending=is_joined)
        if self.tree.is_closed or self._wait_for_operator():
            return
        if not (self._waiting or self._beginning):
            await self._listen()
        elif is_joined and not (self._beginning or self._is_paused):
            self._suspend()
        elif self._is_leaving or (self.has_shared_state and self._awake.has_lasted(_SHARED_S)):
            self.end(TaskOutcome(NextRunAction.RELEASE))
        elif self._may_stay_awake():
            self._slot.leave()  # The children that it waits for may need it.
            await self._listen(rests=True)
        else:
            if self._awake.is_overdue and not self.journal.has_woken:
                self.warn(_OVERDUE)
            self.journal.wake_later(
                b"awake at its timeout" if self._awake.is_overdue else b"worker is full"
            )
            self.end(TaskOutcome(NextRunAction.WAIT, amount=self._least()))

    def _may_stay_awake(self) -> bool:
        """On a full worker, only until the next look."""
        awake = self._awake
        awake.begin()
        must_leave = awake.is_overdue or (awake.lacks_place and awake.has_lasted(_LOOK_S))
        return not (must_leave and self._has_room)

    @property
    def _has_room(self) -> bool:
        """For a sleep of the worker's own."""
        return self.open_waits < WAITS_MAX and self.journal.count < self.journal.steps_max

    async def _serve_readers(self) -> None:
        """Late writes give the run back, unless a step is running."""
        if not self.journal.has_writes:
            for parked in self._readers:
                parked.resume(0)
            await asyncio.sleep(0)  # Also a cancelled reader must get to leave the list.
        elif self._is_paused and self.running:
            await self._listen()
        elif self._is_paused:
            self.end(TaskOutcome(NextRunAction.RELEASE))
        elif self.journal.has_news:
            await self._sync()
        else:
            is_idle = not self.running
            if self._waiting and self._watch is None:
                self._sync_soon()
            delay_ms = await self.journal.wait_for_writes(is_idle=is_idle)
            if delay_ms and is_idle and self._readers and not self.running:
                self.end(TaskOutcome(NextRunAction.RELEASE, amount=delay_ms))

    def _wait_for_operator(self) -> bool:
        """Blocks the run if one of its branches does so. The others have come to rest."""
        waits = (each.entries[0] for each in self._waiting if each.entries)
        if ending := operator_waits.outcome(self.journal, self.task.run, waits):
            self.end(ending)
        return ending is not None

    async def _catch_up(self, activity: BranchActivity) -> None:
        """Shows the stored ends, and does nothing else."""
        if self._ready and activity is not BranchActivity.THREAD:
            await self._resume()
            return
        has_work = self.journal.has_news or any(not it.future.done() for it in self._beginning)
        has_work |= bool(self._readers)
        is_overdue, now_s = False, self._loop.time()
        if activity is BranchActivity.FOREIGN and (has_work or self._waiting):
            self._held_up_s = self._held_up_s or now_s
            if self.policy.blocks_mismatch and self.tree.has_timers():  # It would not go ahead.
                has_work &= not self.tree.follows_timeout(self._new_ids())
            is_overdue = now_s - self._held_up_s >= (CATCH_UP_S if has_work else _CATCH_UP_IDLE_S)
        if (activity is BranchActivity.JOINED or is_overdue) and not self.running:
            self.block_if_behind()
        else:
            await self._listen_briefly()

    async def _listen_briefly(self) -> None:
        self._news = self._loop.create_future()
        await asyncio.wait([self._news], timeout=CHECKPOINT_S)

    async def _wind_down(self, failure: TaskOutcome, activity: BranchActivity) -> None:
        """Ends the code of a failed saga, unless a branch may still register an undo."""
        if self.is_sealed:
            is_behind = any(not each.startswith(UNDO) for each in self.journal.stored)
            if is_behind and activity is BranchActivity.FOREIGN:
                await self._listen()
                return
        elif self._is_paused:
            failure = TaskOutcome(NextRunAction.RELEASE)
        elif any(each.step.kind == StepKind.CALL for one in self._waiting for each in one.entries):
            failure = TaskOutcome(NextRunAction.WAIT, amount=self._least())
        self.end(failure)

    async def _resume(self) -> None:
        # A replay would set the loop's timers anew, and must get to see the ends that it has found.
        is_news = self._awake.needs_new_task and any(t > self.task.order for t, *_ in self._ready)
        if is_news and not self.tree.has_timers(polls=False):
            self.end(TaskOutcome(NextRunAction.RELEASE))
            return
        self._awake.end()
        if not self._slot.is_taken:
            await self._slot.take()
        elif self._ready:
            turn, _, parked = heappop(self._ready)
            self._lagging_s, self.tree.shown = None, turn
            parked.resume(turn)
        else:
            beginning, self._beginning = self._beginning, []
            for parked in beginning:
                parked.resume(0)

    def _least(self) -> int | None:
        """How many pooled waits must end before some branch can continue."""
        pools = [each for each in self._waiting if each.is_pooled]
        missing = [each.need - sum(entry.turn > 0 for entry in each.entries) for each in pools]
        return min(missing, default=None)

    async def _listen(self, *, rests: bool = False) -> None:
        if self.journal.unread and self._told != (told := (self.journal.unread, rests)):
            self._told, self._must_ask = told, True
            await self._sync(rests=rests)
            return
        self._news = self._loop.create_future()
        if not (self._waiting or self.tree.timeouts):
            await self._news
            return
        if self._waiting and self._watch is None:
            self._sync_soon()
        look = self._loop.call_later(_LOOK_S, self.wake)
        try:
            await self._news
        finally:
            look.cancel()

    def _sync_soon(self) -> None:
        if self._timer is None:
            self._timer = self._loop.call_later(CHECKPOINT_S, self._sync_now, context=Context())

    def _sync_now(self) -> None:
        self._must_sync = True
        self.wake()

    async def _sync(self, *, rests: bool = False) -> None:
        """Makes a checkpoint, and learns which waits have ended."""
        if self.tree.timeouts and self.open_waits:
            timers.store_open(self, is_suspending=False)
        self._must_ask |= self.journal.must_store
        if self._is_paused or (self.running and (self.journal.has_news or self._must_ask)):
            # A report would end the task of a paused run in the middle of a step.
            summary = (await self.journal.read()).summary
            self._is_paused = summary is not None and bool(summary.paused)
        if self._timer is not None:
            self._timer.cancel()
        self._timer, self._must_sync = None, False
        self._end_watch()
        if self._is_paused or self.tree.is_closed:
            self._timer = self._loop.call_later(_LOOK_S, self._sync_now)
            return
        if self.journal.has_news or self._must_ask:
            self._must_ask = False
            await self.journal.report(self._checkpoint(rests=rests))
            if self.journal.is_guarded or self.journal.is_stopped:
                self._heed_stop()
            self.journal.settle_reported()
            self._note_turns()
        if not self.journal.has_news:
            self.unstored_s = 0.0
        if not self._waiting:
            return
        change = await self.journal.refresh()
        self._note_turns()
        if self._waiting and not self._ready:
            self._watch = self._loop.create_task(self.journal.read(None, change, BLOCK_MS))
            self._watch.add_done_callback(self._watched)

    def _checkpoint(self, *, rests: bool) -> TaskOutcome:
        """Tells the cluster whether the run is ready for a message that it holds."""
        if not (self.journal.unread and (rests or self.running or self.unstored_s)) or self._ready:
            return GO_ON
        if any(it.entries[0].step.kind == StepKind.VALUE for it in self._waiting):
            return GO_ON  # A branch only waits for this checkpoint, as in `ctx.first`.
        return GO_ON._replace(output=RESTING if rests else EXECUTING, amount=self.journal.unread[0])

    def _note_turns(self) -> None:
        """Makes the branches ready whose waits are over."""
        for parked in list(self._waiting):
            if turn := _turn_of(parked.entries, parked.need):
                self._waiting.remove(parked)
                heappush(self._ready, (turn, id(parked), parked))

    def _heed_stop(self) -> None:
        """Winds a saga down that the cluster has stopped, or asks again later."""
        if self.is_sealed or self.failure is _STOPPED:
            return
        if self._alarm is not None:
            self._alarm.cancel()
        if self.journal.is_stopped:
            self.failure = _STOPPED
            self._alarm = self._loop.call_later(_WIND_DOWN_S, self.end, _STOPPED)
        else:
            self._alarm = self._loop.call_later(_ASK_S, self.checkpoint_now)

    def checkpoint_now(self) -> None:
        """Also without a new step."""
        self._must_ask = True
        self._sync_now()

    def _watched(self, watch: asyncio.Task[RunDetails]) -> None:
        if not watch.cancelled():
            watch.exception()  # The next read raises it again.
            self._sync_now()

    def _end_watch(self) -> None:
        if self._watch is not None:
            self._watch.cancel()
            self._watch = None


def too_many_steps(count: int, most: int) -> ValidationError:
    return ValidationError(
        f"the run would have {count} steps: at most {most} allowed. Do more in each step, or "
        "restart with ctx.continue_as_new"
    )
