"""The steps of a run as one task knows them, and the reports that store the new ones."""

import asyncio
import re
from bisect import bisect_left
from collections import deque
from collections.abc import Collection, Iterable, Sequence
from functools import partial
from typing import TYPE_CHECKING, NamedTuple, cast

from flo._rpc.retry_loop import insist
from flo.exceptions import LeaseLostError, NotFoundError
from flo.functions._editions import WorkerPolicy
from flo.functions._history.conversions import TRACEBACK
from flo.functions._runtime.determinism.progress import Progress
from flo.functions._runtime.interruption.timed_out import TaskTimeouts
from flo.functions._runtime.task import own_writes
from flo.functions._runtime.task.begun_steps import BegunSteps
from flo.functions._runtime.task.early_events import EarlyEvents
from flo.functions._runtime.task.stored_defaults import StoredDefaults
from flo.functions._runtime.worker.host import WorkerRuntime
from flo.functions._store.step_fingerprints import (
    PAGE_STEPS,
    PLAIN,
    StepFingerprint,
    StepFingerprints,
)
from flo.functions._store.step_ids import (
    ACCEPTED,
    COMPENSATE,
    CUT,
    DEFAULTS,
    EARLY_EVENTS,
    MISMATCH,
    REPEAT,
    ROLLBACK,
    ROLLED_BACK,
    UNASKED,
    UNDO,
    WAKE,
)
from flo.functions._store.values import cut
from flo.functions.outbox import ROOM_BYTES, UnsentMessage, unsent_of
from flo.wire.messages import run as wire
from flo.wire.messages.engine_terms import decode_listen, encode_listen
from flo.wire.messages.run_cache import CACHED, SUSPENSION_BYTES_MAX, encode_suspension
from flo.wire.messages.run_ids import slot_of_id
from flo.wire.messages.run_memos import join_memo, split_memo
from flo.wire.messages.run_rules import RunSchedulingRules
from flo.wire.messages.run_sagas import COMPENSATES, HAS_UNDOS, decode_stop
from flo.wire.run_terms import (
    BLOCKED,
    ITEMS_MAX,
    LARGE_STEPS_MAX,
    REASON_BYTES_MAX,
    STEPS_MAX,
    UNDELIVERED,
    NextRunAction,
    RunState,
    StepKind,
    StepStatus,
)

if TYPE_CHECKING:
    from flo.functions._runtime.durable.effects import Effect
    from flo.functions._runtime.task.output_writer import OutputWriter
    from flo.functions._store.events import Triggers

_STEP_BYTES = 96
"""More than a step takes in a report beside its id, name and output, a position included."""
LONG_MAP_STEPS = STEPS_MAX - 1
"""Shorter maps have always run their `finally` blocks at each suspension."""
_NEAR_STEPS = 16
"""A read for ended waits begins among so many of the latest steps, if that is enough."""
_WAKE_MS, _WAKE_MS_MAX = 5000, 86_400_000
_ON_THE_WAY_MS = 3_600_000
"""An event that an earlier task has posted before this time is taken to have arrived."""

_EVENT, _POST = StepKind.EVENT.value, StepKind.POST.value
_OPEN, _DONE = StepStatus.OPEN.value, StepStatus.DONE.value
_WAITS = (StepKind.SLEEP.value, StepKind.RECEIVE.value)
_LEAVES_WAITS = (
    NextRunAction.GO_ON,
    NextRunAction.WAIT,
    NextRunAction.RELEASE,
    NextRunAction.AGAIN,
)
_ERROR = re.compile(rb"[A-Z_]\w*(: |$)|[a-z]\w*: ")
"""A dropped step has lost its status, so only its output tells a failure."""
_FIRST_POLICY = WorkerPolicy()
_NO_RULES = RunSchedulingRules()


class TaskOutcome(NamedTuple):
    """What a report says comes next."""

    next: NextRunAction
    output: bytes = b""
    amount: int | None = None
    cache: bytes = b""
    """The name of the cache in which the run stays."""

    @property
    def blocks(self) -> bool:
        return self.next is NextRunAction.RELEASE and bool(self.output)


GO_ON = TaskOutcome(NextRunAction.GO_ON)


def blocked(reason: str) -> TaskOutcome:
    """The run waits for code that can replay it, and keeps its attempts."""
    return TaskOutcome(NextRunAction.RELEASE, cut(reason, REASON_BYTES_MAX))


class JournalStepEntry:
    """A stored or new step. `turn` orders the ends of entries, and is 0 until that is known."""

    __slots__ = ("number", "step", "turn", "unsent")

    def __init__(self, step: wire.Step | wire.NewStep, unsent: UnsentMessage | None = None) -> None:
        self.step = step
        self.unsent = unsent
        self.number: int | None = None
        """None until a report takes it along."""
        self.turn = 0


def _listens(step: wire.NewStep) -> bool:
    return step.kind == _EVENT and step.status == _OPEN


def _is_emit(step: wire.Step | wire.NewStep) -> bool:
    """Its output begins with the id of the event; that of another post is a run's id, or empty."""
    return step.kind == _POST and step.output.startswith(b"e")


class Journal:
    """Only one report or read may be in progress at a time."""

    # Without slots, CPython gives each instance of more than 30 attributes a slow dict.
    __slots__ = (
        "_abandoned",
        "_becomes_strict",
        "_begun",
        "_defaults",
        "_early",
        "_emitted",
        "_had_undos",
        "_has_undone",
        "_host",
        "_numbered",
        "_policy",
        "_priority",
        "_reports",
        "_stored_count",
        "_task",
        "_turn",
        "_unsent",
        "_unsettled",
        "_wake",
        "deadline_s",
        "early_from",
        "effects",
        "expects_undo",
        "given_up",
        "has_advanced",
        "has_writes",
        "is_guarded",
        "is_stopped",
        "is_storing",
        "is_strict",
        "late_results",
        "marks",
        "memo",
        "mismatches",
        "must_store",
        "nbytes",
        "new_marks",
        "new_progress",
        "notes",
        "open_maps",
        "outcome",
        "output",
        "postponement",
        "progress",
        "receiving",
        "rollback",
        "salts",
        "stop",
        "stored",
        "throttles_retries",
        "timeouts",
        "traceback",
        "undelivered",
        "undos",
        "unread",
    )

    def __init__(
        self,
        host: WorkerRuntime,
        task: wire.Task,
        policy: WorkerPolicy = _FIRST_POLICY,
        rules: RunSchedulingRules = _NO_RULES,
    ) -> None:
        self._host, self._policy = host, policy
        self.timeouts = TaskTimeouts(host, task, rules if policy.waits_for_timed_out else None)
        self.throttles_retries = rules.throttle_retries
        marks, self.memo = split_memo(task.memo)
        """`memo` is the part that is not marks, as the cluster has it."""
        self._task = task._replace(memo=self.memo) if marks else task
        self.outcome = b""
        self._reports, self._turn = 0, task.order
        self._numbered = self._stored_count = task.step_count
        self._unsent: deque[tuple[wire.NewStep, JournalStepEntry]] = deque()
        self._abandoned: list[int] = []
        self._unsettled: dict[int, JournalStepEntry] = {}
        """Reported entries without a turn, by rising number."""
        self.stored: dict[bytes, JournalStepEntry] = {}
        """What earlier tasks have stored, and the code has not asked for yet."""
        self._emitted = b""
        """The output of the last emit, while its event may be on the way: id and position."""
        self.undelivered: list[int] = []
        """The numbers of the reported outbox writes that may not have arrived."""
        self.has_writes = False
        """There may be such writes, or unreported ones."""
        self.deadline_s = float("inf")
        """When the function's timeout ends this task, by the loop's clock."""
        self.has_advanced = False
        """This task has added an ended step, which resets the run's count of failures."""
        self.undos: dict[bytes, bytes] = {}
        """The names of the steps that have registered undos, in their order."""
        self._had_undos = False
        """Also by the steps that a retry has dropped."""
        self._has_undone = False
        self._begun: BegunSteps | None = None
        self.effects: dict[bytes, Effect] = {}
        self.late_results: dict[bytes, bytes] = {}
        """Of steps that were cut off, by id."""
        self.must_store = self.is_storing = False
        """No step may begin before the next report, or the present one, has been stored."""
        self.salts: dict[bytes, int] = {}
        """What renews idempotency keys: by id, the number after the latest result that a retry has
        dropped; by child, the number of its first call; and the `round`."""
        self.rollback: bytes | None = None
        """The error for which a rollback has begun."""
        self.marks = StepFingerprints(marks)
        has_begun = marks or task.step_count or task.attempt > 1
        self._becomes_strict = policy.is_strict and not has_begun
        self.is_strict = self._becomes_strict or (policy.is_strict and self.marks.is_strict)
        """The first worker decides that for a run, so one that older code has begun is exempt."""
        if self._becomes_strict:
            self.marks.make_strict()
        self.new_marks: dict[bytes, StepFingerprint] = {}
        """By id, until a report gives the step its number."""
        self.mismatches: dict[bytes, tuple[int, bytes]] = {}
        """Number and output of the steps that record them, by id."""
        self.given_up: Sequence[range] = ()
        """The steps without which the run continues: from an accepted one to its record."""
        self.notes: tuple[wire.RunHistoryEntry, ...] = ()
        """For the next report."""
        self.traceback: bytes | None = None
        """Of the latest failure. A report has capacity for one."""
        self.output: OutputWriter | None = None
        self.new_progress: bytes | None = None
        """The latest that the code has set, from any thread."""
        self.expects_undo = False
        """Code that has `ctx.compensate` has asked for a step or a call."""
        self.is_guarded = self.memo == COMPENSATES
        """The cluster knows that a cancel or a timeout must wait for a rollback."""
        self.stop = decode_stop(self.memo) if self.memo else None
        """The cancel or timeout that came before this task."""
        self.is_stopped = False
        """One has come during this task."""
        self.postponement: wire.RunHistoryEntry | None = None
        """The note for the release, if the cluster has refused a request of the code."""
        self.open_maps: dict[bytes, int] | None = None
        """By id, how many calls each has still to make. None until the code asks for a map."""
        self.early_from: int | None = None
        """The number of the step `EARLY_EVENTS`."""
        self.receiving: list[JournalStepEntry] = []
        """The waits for messages whose end the code has not seen."""
        self.unread: tuple[int, int, int] | None = None
        """The latest known order, step count and number of messages, if some may be held."""
        self._early: EarlyEvents | None = None
        self._defaults: StoredDefaults | None = None
        self._wake: JournalStepEntry | None = None
        self._priority: int | None = None
        self.progress: Progress | None = None
        """None if the run had no steps."""
        self.nbytes = 0
        """About the size of the steps that it has added, and of the ends that it has learned."""

    @property
    def early(self) -> EarlyEvents:
        if self._early is None:
            self._early = EarlyEvents(self._host.gateway, self._task)
        return self._early

    @property
    def defaults(self) -> StoredDefaults:
        if self._defaults is None:
            self._defaults = StoredDefaults()
        return self._defaults

    @property
    def round(self) -> int:
        """The number of the first step since the run was rolled back and retried."""
        return self.salts.get(ROLLED_BACK, 0)

    @property
    def begun(self) -> BegunSteps:
        if self._begun is None:
            self._begun = BegunSteps(self.marks, self.round)
        return self._begun

    def cut_effects(self) -> list["Effect"]:
        """Those that may have begun, while the code has not reached the undo that follows them."""
        found = (each for each in self.effects.values() if each.is_guessed and each.is_open)
        return [it for it in found if not it.work or it.has_result or it.is_among(self.begun)]

    def unclaimed_effects(self) -> list["Effect"]:
        """Those that have returned in a task, while the code that joins it has reached no undo."""
        found = (each for each in self.effects.values() if each.is_joined and not each.is_claimed)
        return [each for each in found if each.returned_at >= 0]

    @property
    def needs_rollback(self) -> bool:
        return bool(
            self.undos or (self.effects and (self.cut_effects() or self.unclaimed_effects()))
        )

    @property
    def compensates_on_cancel(self) -> bool:
        return self._policy.compensate_on_cancel

    @property
    def count(self) -> int:
        return self._numbered + len(self._unsent)

    @property
    def steps_max(self) -> int:
        """Only maps take a run beyond the standard limit."""
        has_map = self.open_maps is not None or (
            self._task.step_count > STEPS_MAX
            and any(each.step.kind == StepKind.CALL for each in self.stored.values())
        )
        return LARGE_STEPS_MAX if has_map and self._task.size_class else STEPS_MAX

    @property
    def planned_count(self) -> int:
        """The least that `count` will be when the open maps have made their calls."""
        return self.count + max(0, sum((self.open_maps or {}).values()) - len(self.stored))

    @property
    def has_long_map(self) -> bool:
        """Whether an open map would wake the run so often that replays cost more than its calls."""
        return bool(self.open_maps) and self.planned_count > LONG_MAP_STEPS

    def open_map(self, step_id: bytes, count: int) -> dict[bytes, int]:
        """Returns `open_maps`."""
        if self.open_maps is None:
            self.open_maps = {}
        self.open_maps[step_id] = count
        return self.open_maps

    @property
    def has_news(self) -> bool:
        return bool(self._unsent or self._abandoned)

    @property
    def has_waits(self) -> bool:
        """Whether the log may know of ends that this task does not."""
        return bool(self._unsettled)

    @property
    def unsent_ids(self) -> list[bytes]:
        return [step.id for step, _ in self._unsent if step.id != DEFAULTS]

    @property
    def needs_guard(self) -> bool:
        """Whether a report must come before new work, whose undo a cancel would lose, or which
        might use a default that a crash would change."""
        latest = self._defaults and self._defaults.latest
        if latest and (latest.number is None or latest.number >= self._stored_count):
            return True
        if self.is_guarded or not self._policy.compensate_on_cancel or self.stop is not None:
            return False
        return not self.must_store and (self.expects_undo or bool(self.undos))

    def load(self, steps: Iterable[wire.Step]) -> None:
        for number, step in enumerate(steps):
            if step.id[:1] == b"@" and self._load_mark(number, step):
                continue
            if step.child:
                self.salts.setdefault(step.child, number)
            if step.status >= StepStatus.ABANDONED:
                is_dropped = step.status == StepStatus.DROPPED and step.kind == StepKind.STEP
                if is_dropped and not _ERROR.match(step.output):
                    self.salts[step.id] = number + 1
                continue
            if step.id == EARLY_EVENTS:
                self.early_from = number
                continue
            if step.id.startswith(MISMATCH):
                self.mismatches[step.id] = number, step.output
                continue
            entry = self.stored[step.id] = JournalStepEntry(step)
            entry.number = number
            if step.kind == _POST and step.detail == UNDELIVERED:
                self.undelivered.append(number)
                self.has_writes = True
            if _is_emit(step) and self._host.gateway.now_ms() - step.ended_ms < _ON_THE_WAY_MS:
                self._emitted, self._host.gateway.events.has_emitted = step.output, True
            if 0 < step.order <= self._task.order:
                entry.turn = step.order
            else:
                self._unsettled[number] = entry
        self._wake = self.stored.pop(WAKE, None)
        self.given_up = [
            range(int(step_id.removeprefix(UNASKED)), end)
            for step_id, (end, output) in self.mismatches.items()
            if step_id.startswith(UNASKED) and output == ACCEPTED
        ]
        self.progress = Progress(self.stored, self._task.step_count, self.marks, self.given_up)

    def _load_mark(self, number: int, step: wire.Step) -> bool:
        """Notes a step of a saga, or defaults. Returns true if no replay will ask for it."""
        if step.id == DEFAULTS:
            self.defaults.load(step)
            return True
        is_dropped = step.status == StepStatus.DROPPED
        if step.id.startswith(CUT):
            self.late_results[step.id.removeprefix(CUT)] = step.output
            return True
        self._has_undone |= step.id.startswith(UNDO) and not step.id.startswith(REPEAT)
        is_retried = step.id == ROLLED_BACK or (step.id == ROLLBACK and is_dropped)
        self._had_undos |= step.id.startswith(COMPENSATE)
        if is_retried and not (self._has_undone or (self._had_undos if is_dropped else self.undos)):
            self.rollback = None  # The run was stopped before its first undo, and then retried.
        elif is_retried or (is_dropped and self.rollback is None and step.id.startswith(UNDO)):
            # The run was retried. Nobody knows which steps the undos have reversed, so none counts.
            self.stored.clear()
            self._unsettled.clear()
            self.mismatches.clear()
            self.late_results.clear()
            self.undelivered.clear()
            self.undos, self.rollback, self._has_undone = {}, None, False
            self.salts[ROLLED_BACK] = number + 1
        elif step.id == ROLLBACK:
            self.rollback = step.output
        elif step.id.startswith(COMPENSATE) and not is_dropped:
            self.undos[step.id.removeprefix(COMPENSATE)] = step.name
        return step.id in (ROLLBACK, ROLLED_BACK)

    def fits(self, task: wire.Task) -> bool:
        """Whether a task finds the run as the last report has left it, apart from ended waits."""
        return task.step_count == self._stored_count and split_memo(task.memo)[1] == self.memo

    def resume(self, task: wire.Task, timeouts: TaskTimeouts) -> None:
        """Passes to the next task of a cached run."""
        self._task, self.timeouts = task._replace(memo=self.memo), timeouts
        self._reports, self.has_advanced = 0, False

    def note_ends(self, ended: Iterable[tuple[int, wire.Step]]) -> None:
        """Gives turns to steps with these numbers, in the order of the log."""
        for number, step in sorted(ended, key=lambda each: each[1].order):
            if entry := self._unsettled.pop(number, None):
                self.nbytes += len(step.output) - len(entry.step.output)
                entry.step = step
                self.give_turn(entry)

    def add(self, step: wire.NewStep, unsent: UnsentMessage | None = None) -> JournalStepEntry:
        if unsent and step.kind == _POST and self._policy.reads_own_writes and unsent.is_of_outbox:
            step = step._replace(pooled=True)
            self.has_writes |= own_writes.is_write(step, unsent.post)
        entry = JournalStepEntry(step, unsent)
        self.has_advanced |= step.status != _OPEN
        self.nbytes += _STEP_BYTES + len(step.output)
        if self.progress is not None and (step.id[:1] != b"@" or step.id.startswith(COMPENSATE)):
            self.progress.note_step()
        self._unsent.append((step, entry))
        return entry

    def rewrite(self, entry: JournalStepEntry, output: bytes) -> bool:
        """Gives a step another output, unless a report has taken it along."""
        for back, (step, each) in enumerate(reversed(self._unsent), 1):
            if each is entry:
                entry.step = new = step._replace(output=output)
                self._unsent[-back] = new, entry
                return True
        return False

    def number_of(self, entry: JournalStepEntry) -> int:
        """Also of a step that the next report stores."""
        if entry.number is not None:
            return entry.number
        return self._numbered + [each for _, each in self._unsent].index(entry)

    def use_early_events(self) -> None:
        """For all waits that are added from now on."""
        if self.early_from is None:
            self.early_from = self.count
            step = wire.NewStep(EARLY_EVENTS, b"early events", StepKind.VALUE.value, _DONE)
            self.give_turn(self.add(step))

    @property
    def has_woken(self) -> bool:
        """Whether an earlier task has used `wake_later`."""
        return self._wake is not None

    def wake_later(self, name: bytes) -> None:
        """Adds a sleep of the worker's own. It doubles while nothing else happens in the run."""
        last, ms = self._wake, _WAKE_MS
        if last is not None:
            self.abandon(last)
            if last.turn == self._turn and isinstance(last.step, wire.Step):
                ms = max(ms, min(2 * (last.step.ended_ms - last.step.began_ms), _WAKE_MS_MAX))
        self.add(wire.NewStep(WAKE, name, StepKind.SLEEP.value, _OPEN, ms=ms))

    def give_turn(self, entry: JournalStepEntry) -> None:
        self._turn += 1
        entry.turn = self._turn

    def abandon(self, entry: JournalStepEntry) -> None:
        """Closes a wait whose end the code will not use."""
        kind = entry.step.kind
        is_work = kind in (StepKind.STEP, StepKind.VALUE) and entry.step.status != _OPEN
        if is_work or (entry.turn and kind != StepKind.RECEIVE):
            return
        if entry.number is None:
            self._unsent = deque(each for each in self._unsent if each[1] is not entry)
        else:
            self._abandoned.append(entry.number)
            self._unsettled.pop(entry.number, None)

    def abandon_waits(self, *, but: bytes) -> None:
        """Closes all open waits, except those whose id begins with `but`."""
        for entry in [*self._unsettled.values(), *[entry for _, entry in self._unsent]]:
            if entry.step.status == _OPEN and not entry.step.id.startswith(but):
                self.abandon(entry)

    def abandon_unread(self) -> None:
        """Closes all open waits, and gives back the messages that the code has not asked for."""
        for entry in self.stored.values():
            if entry.step.kind == StepKind.RECEIVE and entry.step.status != _OPEN:
                self.abandon(entry)
        self.abandon_waits(but=UNDO)

    def discard(self) -> None:
        """Forgets what is unreported."""
        self._unsent.clear()
        self._abandoned.clear()
        self.marks.cut(self._stored_count)

    def keep_only_work(self, repeated: Collection[bytes] = ()) -> None:
        """Forgets what unfitting code has asked for since the last step that it has completed, and
        the steps with these ids."""
        self._abandoned.clear()
        self._unsent = deque(
            each for each in self._unsent if each[0].id.removeprefix(COMPENSATE) not in repeated
        )
        while self._unsent:
            last = self._unsent[-1][0]
            if last.kind == StepKind.STEP and last.status == StepStatus.DONE:
                return
            self._unsent.pop()

    async def report(self, ending: TaskOutcome) -> None:
        """Stores what is new, in as many reports as that takes. Raises refusals, and LeaseLostError
        if a checkpoint has ended the task."""
        if self.early_from is not None and ending.next in _LEAVES_WAITS and not ending.blocks:
            has_found = await self._search_events()
            if has_found and ending.next is NextRunAction.WAIT:
                ending = TaskOutcome(NextRunAction.RELEASE, cache=ending.cache)
        self.is_storing, self.must_store = self.must_store, False
        await self._report(ending)
        self.is_storing = False

    async def _search_events(self) -> bool:
        """Ends open waits with events that came before them; returns whether there were any.

        A wait that gets none is stored, and the log is searched once more: the followers may have
        passed an event in between.
        """
        waits, has_found = self.early.unsearched, False
        while waits:
            batch = [(each, each.number is not None) for each in waits]
            end = await insist(self._host.gateway.events.end)
            for entry, is_stored in batch:
                heard = await self.early.search(entry, end) if self._is_pending(entry) else None
                if heard is not None:
                    self._end_early(entry, heard)
                    has_found = True
                if is_stored or heard is not None or not self._is_pending(entry):
                    waits.pop(entry, None)
            if any(entry in waits for entry, _ in batch):
                await self._report(GO_ON)
        return has_found

    def _is_pending(self, entry: JournalStepEntry) -> bool:
        if entry.number is None:
            return any(each is entry for _, each in self._unsent)
        return entry.number in self._unsettled

    def _end_early(self, entry: JournalStepEntry, heard: bytes) -> None:
        """Replaces a wait, also one that has heard a later event: of two steps with one id, a
        replay takes the last."""
        self.abandon(entry)
        if entry.number is not None and (mark := self.marks.get(entry.number)):
            self.new_marks[entry.step.id] = mark
        entry.step = wire.NewStep(entry.step.id, entry.step.name, _EVENT, _DONE, heard)
        entry.number, self.has_advanced = None, True
        self.nbytes += len(heard)
        self._unsent.append((entry.step, entry))

    async def wait_for_writes(self, *, is_idle: bool = True) -> int:
        """Returns 0 if the reported writes arrive soon, or else a delay for the run. An idle task
        spares its timeout, and does not wait for the writes of earlier tasks."""
        wait_s = own_writes.WAIT_S
        if is_idle and self.undelivered:
            left_s = self.deadline_s - asyncio.get_running_loop().time()
            wait_s = 0 if self.undelivered[0] < self._task.step_count else min(wait_s, left_s / 4)
        delay_ms = await own_writes.wait(self, wait_s, self._host.gateway.now_ms())
        unsent = (own_writes.is_write(new, it.unsent.post) for new, it in self._unsent if it.unsent)
        self.has_writes = bool(delay_ms) or any(unsent)
        return delay_ms

    async def _report(self, ending: TaskOutcome) -> None:
        gateway = self._host.gateway
        while self.has_news:
            emits = any(entry.unsent and entry.unsent.event for _, entry in self._unsent)
            triggers = await insist(gateway.events.triggers) if emits else None
            gateway.events.has_emitted |= emits
            abandoned, self._abandoned = self._abandoned[:ITEMS_MAX], self._abandoned[ITEMS_MAX:]
            steps, unsent_messages, room = self._next_batch(triggers)
            size = SUSPENSION_BYTES_MAX if ending.cache else len(ending.output)
            is_last = not self.has_news and size <= room
            end = await self._place_among_events(steps, unsent_messages.values())
            posts: list[wire.Post] = []
            for at, unsent in unsent_messages.items():
                try:
                    await insist(partial(unsent.prepare, gateway))
                except NotFoundError:
                    # The run fails at this start, and keeps what it has done before.
                    self.marks.cut(self._numbered - len(steps) + at)
                    await self._send(GO_ON, steps[:at], abandoned, posts)
                    raise
                post = unsent.post_after(gateway, end)
                if unsent.inherits_priority and self._policy.inherit_priority:
                    post = cast(wire.RunStart, post)._replace(priority=await self._own_priority())
                posts.append(post)
            await self._send(ending if is_last else GO_ON, steps, abandoned, posts)
            if is_last:
                return
        await self._send(ending, (), (), ())

    def settle_reported(self) -> None:
        """Gives turns without a read if only steps lack one that this task has reported as ended.
        The log orders those by their numbers. Call it after a report."""
        if self.early_from is not None:
            return
        for entry in self._unsettled.values():
            if type(entry.step) is not wire.NewStep or entry.step.status == _OPEN:
                return
        for entry in self._unsettled.values():
            self.give_turn(entry)
        self._unsettled.clear()

    async def refresh(self) -> int:
        """Gives turns to what has ended, in the order of the log. Returns the run's `change`."""
        while self.early_from is not None and await self._search_events():
            await self._report(GO_ON)
        numbers = list(self._unsettled)
        # A wait may stay open for thousands of steps, which a page from there on would have.
        old = bisect_left(numbers, self._stored_count - _NEAR_STEPS)
        first = numbers[old] if old < len(numbers) else None
        page = await self.read(first)
        summary, first = page.summary, first or 0
        assert summary is not None, "the run's summary is missing from the response"
        if old and self._are_open(numbers[:old], numbers[old:], page):
            del numbers[:old]
        ended: list[tuple[int, wire.Step]] = []
        for number in numbers:
            if not first <= number < first + len(page.steps):
                first, page = number, await self.read(number)
            step = page.steps[number - first]
            if step.status > StepStatus.ABANDONED:
                raise LeaseLostError("the run has ended")
            if 0 < step.order <= summary.order:
                ended.append((number, step))
        self.note_ends(ended)
        unread = summary.order, summary.step_count, summary.messages
        self.unread = unread if summary.messages and self.receiving else None
        return summary.change

    def _are_open(self, old: list[int], near: list[int], page: wire.RunDetails) -> bool:
        """Whether the run's count of waits proves that none of the old steps has ended. The page
        begins with the first of the near ones."""
        if self._abandoned or page.summary is None:
            return False
        if near and near[0] + len(page.steps) < page.summary.step_count:
            return False
        return page.summary.waits == len(old) + sum(step.status == _OPEN for step in page.steps)

    async def read(
        self, first_step: int | None = None, seen: int | None = None, wait_ms: int = 0
    ) -> wire.RunDetails:
        gateway, run = self._host.gateway, self._task.run
        body = wire.RunGet(gateway.namespace, run, first_step, False, seen, wait_ms)
        found: wire.RunDetails = await insist(partial(gateway.ask, body, slot_of_id(run), wait_ms))
        return found

    async def _own_priority(self) -> int:
        if self._priority is None:
            summary = (await self.read()).summary
            assert summary is not None, "the run's summary is missing from the response"
            self._priority = summary.priority
        return self._priority

    def _memo_for(self, ending: TaskOutcome) -> bytes | None:
        """None if the cluster has the right one."""
        wanted = False
        if self._policy.compensate_on_cancel:
            # A stored result, or that of a call, may be one whose undo is not registered yet.
            waits = (each.step.kind for each in self._unsettled.values())
            is_asleep = ending.next is NextRunAction.WAIT and StepKind.CALL not in waits
            wanted = self.needs_rollback or (self.expects_undo and not is_asleep)
        elif self.undos and self.stop is None:
            return None if self.memo == HAS_UNDOS else HAS_UNDOS
        if wanted == self.is_guarded or self.stop is not None:
            return None
        # A task that has ended early knows too little to take the guard away.
        return COMPENSATES if wanted else b"" if ending.next is NextRunAction.WAIT else None

    async def _place_among_events(
        self, steps: list[wire.NewStep], unsent_messages: Iterable[UnsentMessage]
    ) -> bytes:
        """Returns where the events end, if the report needs that, and writes it into the steps."""
        gateway = self._host.gateway
        placed = [at for at, step in enumerate(steps) if _listens(step) or _is_emit(step)]
        listens = any(unsent.may_listen(gateway) for unsent in unsent_messages)
        if not placed and not listens:
            return b""
        if listens and self._emitted:
            # Else the event might arrive behind the position, and cancel a run that came after it.
            await insist(partial(gateway.events.arrival, *self._emitted.split()))
            self._emitted = b""
        if any(steps[at].kind == _EVENT for at in placed):
            await insist(partial(gateway.events.follow, slot_of_id(self._task.run)))
        end = await insist(gateway.events.end)
        for at in placed:
            step = steps[at]
            if step.kind == _EVENT:
                output = encode_listen(decode_listen(step.output)._replace(after=end))
            else:
                output = self._emitted = step.output + b" " + end
            steps[at] = step._replace(output=output)
        return end

    def _next_batch(
        self, triggers: "Triggers | None"
    ) -> tuple[list[wire.NewStep], dict[int, UnsentMessage], int]:
        """Takes what fits into one report: steps, their messages by index, and the space left."""
        steps: list[wire.NewStep] = []
        unsent_messages: dict[int, UnsentMessage] = {}
        room, gateway, has_emit = ROOM_BYTES, self._host.gateway, False
        room -= self.marks.size_for(min(self._numbered, STEPS_MAX))
        while self._unsent and len(steps) < ITEMS_MAX and not self._abandoned:
            step, entry = self._unsent[0]
            size = _STEP_BYTES + len(step.id) + len(step.name) + len(step.output)
            unsent = entry.unsent
            if unsent is not None:
                if has_emit and unsent.may_listen(gateway):
                    break
                if unsent.event is not None:
                    assert triggers is not None, (
                        "event triggers must be loaded before storing steps that emit an event"
                    )
                    event = gateway.events.with_starts(unsent.event, triggers)
                    unsent, has_emit = unsent_of(unsent.name, gateway.events.append_of(event)), True
                size += unsent.size
            if size > room and steps:
                break
            self._unsent.popleft()
            room -= size
            steps.append(step)
            if unsent is not None:
                unsent_messages[len(steps) - 1] = unsent
                if self.has_writes and own_writes.is_write(step, unsent.post):
                    self.undelivered.append(self._numbered)
            entry.number, entry.unsent = self._numbered, None
            self._numbered += 1
            is_plain = step.kind in _WAITS and step.id != WAKE
            if mark := self.new_marks.pop(step.id, PLAIN if is_plain else None):
                self.marks.put(entry.number, mark)
                room -= len(mark.code)
            if not entry.turn:
                self._unsettled[entry.number] = entry
        return steps, unsent_messages, room

    def _with_marks(self, body: wire.RunTaskReport) -> tuple[wire.RunTaskReport, int]:
        """Joins the two parts of the memo, if one of them has changed. Also returns the number of
        pages of marks that this report leaves in notes."""
        if self.new_progress is not None:
            self.marks.set_progress(self.new_progress)
        if self._begun is not None:
            for step in body.steps:
                if step.status == _DONE:
                    self._begun.remove(step.id)
            self._begun.write(ends_task=body.next != NextRunAction.GO_ON or bool(self.rollback))
        if self._becomes_strict and body.next != NextRunAction.COMPLETE:
            self._becomes_strict, self.marks.is_changed = False, True
        if body.memo is not None:
            self.memo = body.memo
        elif not self.marks.is_changed:
            return body, 0
        self.marks.is_changed, pages = False, 0
        if self._stored_count >= PAGE_STEPS:
            pages, notes = self.marks.page_out(self._stored_count)
            body = body._replace(notes=(*notes, *body.notes))
        return body._replace(memo=join_memo(self.marks.encode(pages), self.memo)), pages

    def _blocking(self, body: wire.RunTaskReport) -> wire.RunTaskReport:
        """Below level 15 this is a release with a pause, and only its note tells why."""
        blocks = self._host.blocks
        if blocks.add(body.run, self.count, body.output):
            body = body._replace(notes=(*body.notes, wire.RunHistoryEntry(BLOCKED, body.output)))
        return body._replace(outcome=BLOCKED, amount=max(body.amount or 0, blocks.pause_ms))

    async def _send(
        self,
        ending: TaskOutcome,
        steps: Iterable[wire.NewStep],
        abandoned: Iterable[int],
        posts: Iterable[wire.Post],
    ) -> None:
        gateway, task = self._host.gateway, self._task
        may_guard = self.is_guarded or self.expects_undo or self.undos
        memo = self._memo_for(ending) if may_guard else None
        body = wire.RunTaskReport(
            gateway.namespace,
            task.run,
            task.task,
            self._reports + 1,
            self._host.worker,
            int(ending.next),
            ending.output,
            self.outcome if ending.next is NextRunAction.COMPLETE else b"",
            amount=ending.amount,
            steps=tuple(steps),
            abandoned=tuple(abandoned),
            notes=self.notes,
            memo=memo,
            posts=tuple(posts),
        )
        if self.traceback is not None:
            body = body._replace(
                notes=(*body.notes, wire.RunHistoryEntry(TRACEBACK, self.traceback))
            )
            self.traceback = None
        if ending.blocks:
            body = self._blocking(body)
        elif ending.cache:
            suspension = encode_suspension(ending.cache, self._unsettled)
            body = body._replace(output=suspension, outcome=CACHED)
        (body, pages), self.notes = self._with_marks(body), ()
        if self.output is not None:
            await self.output.flush()
        reported = await insist(partial(gateway.write, body, slot_of_id(task.run)))
        self._reports += 1
        if pages:
            self.marks.confirm(pages)
        self._stored_count += len(body.steps)
        if memo is not None:
            self.is_guarded = memo == COMPENSATES
        if ending.next is NextRunAction.GO_ON and reported.state != RunState.HELD:
            if reported.state not in (RunState.CANCELLED, RunState.TIMED_OUT):
                raise LeaseLostError("the run was paused, or has ended")
            self.is_stopped = True
