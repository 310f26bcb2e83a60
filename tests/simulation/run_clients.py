"""Callers, senders and workers of runs. They follow no program: they do at random what the
protocol allows, and repeat old requests."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from flo.wire.limits import WAIT_MS_MAX
from flo.wire.messages import run as wire
from flo.wire.messages.core import KvPut
from flo.wire.messages.kv import TxnBegin, TxnBegun
from flo.wire.messages.run_ids import slot_of_id
from flo.wire.run_terms import (
    CrashedRunFilter,
    FunctionDefineMode,
    NextRunAction,
    RunState,
    StepKind,
    StepStatus,
)
from tests.simulation.caller import NAMESPACE
from tests.simulation.run_ledger import BRIEF, FUNCTIONS, JOB, LABEL, MESSAGES, LedgerClient

if TYPE_CHECKING:
    from random import Random

    from cluster.primitives.operation import Answer
    from tests.simulation.caller import Session
    from tests.simulation.run_ledger import Ledger, RunCall

_WAITS_MS = (0, 200, 800)
_NEAR_MS = 150
"""About the time that a message needs to reach the log."""
_NEXT = (
    *[NextRunAction.WAIT] * 9,
    *[NextRunAction.GO_ON] * 4,
    *[NextRunAction.COMPLETE] * 3,
    *(NextRunAction.AGAIN, NextRunAction.RELEASE, NextRunAction.FAIL),
)
_NEXT_OF_JOBS = (*[NextRunAction.COMPLETE] * 4, NextRunAction.AGAIN, NextRunAction.FAIL)
_KINDS = (*[StepKind.RECEIVE] * 3, StepKind.CALL, StepKind.CALL, StepKind.SLEEP)
_REPEATS, _STALLS, _RETURNS, _TOUCHES = 0.1, 0.06, 0.06, 0.15


class Caller(LedgerClient):
    """Defines the functions. Then it starts runs, gives orders and waits for ends."""

    def next_call(self) -> RunCall:
        if self.ledger.undefined:
            slot, name = self.ledger.undefined.pop(0)
            self.ledger.undefined.append((slot, name))
            mode = self.rng.choice((FunctionDefineMode.REPLACE, FunctionDefineMode.IF_ABSENT)).value
            return self.made(
                wire.FunctionDefine(NAMESPACE, slot, name, mode, FUNCTIONS[name]), slot
            )
        return self.work()

    def work(self) -> RunCall:
        """The next call once the functions are defined."""
        draw = self.rng.random()
        if draw < 0.4 or not self.ledger.lively:
            return self.about(self.new_start())
        if draw < 0.7:
            return self.about(self.new_order())
        return self.about(wire.RunAwait(NAMESPACE, self.some_run(), self.rng.choice(_WAITS_MS)))

    def heard(self, call: RunCall, answer: Answer) -> None:
        super().heard(call, answer)
        body, ledger = call.body, self.ledger
        if isinstance(body, wire.FunctionDefine) and isinstance(answer, wire.FunctionPage):
            defined = (body.slot, body.function)
            ledger.undefined = [each for each in ledger.undefined if each != defined]
        elif isinstance(body, wire.RunStart) and isinstance(answer, wire.RunStarted):
            ledger.lively.append(body.run)


class Sender(Caller):
    """Sends messages, if possible just when the time of a wait for them is over."""

    pace = 0.2

    def work(self) -> RunCall:
        for at_ms, run, name in sorted(self.ledger.time_outs):
            left_ms = at_ms - self.world.stamp_ms(slot_of_id(run))
            if left_ms < 2 * _NEAR_MS:
                self.ledger.time_outs.remove((at_ms, run, name))
                if left_ms > -_NEAR_MS:
                    return self.about(
                        wire.RunSendSignal(NAMESPACE, run, name, self.ledger.new_token())
                    )
        return self.about(self.new_send())


class Committer(Caller):
    """Makes posts with commits and transactions, and repeats some in a new call."""

    pace = 0.3
    _next: tuple[wire.KvCommitWithOutbox | wire.TxnCommitWithOutbox, int] | None = None

    def work(self) -> RunCall:
        rng = self.rng
        if self._next is None:
            slot = rng.choice(self.ledger.partitions)
            key = b"{%s}%s" % (self.ledger.targets[slot], self.ledger.new_token())
            if rng.random() < 0.5:
                return self.made(TxnBegin(NAMESPACE, key), slot)
            expected = (wire.ExpectedVersion(key, int(rng.random() < 0.15)),)
            changes = (KvPut(NAMESPACE, key, b"made"),)
            posts = tuple(self.new_posts())
            self._next = wire.KvCommitWithOutbox(NAMESPACE, slot, expected, changes, posts), slot
        call = self.made(*self._next)
        if rng.random() < 0.7:
            self._next = None
        return call

    def heard(self, call: RunCall, answer: Answer) -> None:
        super().heard(call, answer)
        if isinstance(answer, TxnBegun):
            posts = tuple(self.new_posts())
            self._next = wire.TxnCommitWithOutbox(NAMESPACE, answer.txn, posts), call.partition


@dataclass(eq=False)
class _Held:
    """A task that its worker believes to hold."""

    task: wire.Task
    reports: int = 0
    unanswered: wire.RunTaskReport | None = None


class RunWorker(Caller):
    """Takes runs and reports. It stalls with some tasks, and continues much later or never.

    The first step of each report is a mark that names it, so the steps of a run show which reports
    were accepted.
    """

    def __init__(
        self, ledger: Ledger, rng: Random, session: Session | None = None, *, able: bool = True
    ) -> None:
        """Unless it is `able`, it lacks the label and the version that some runs ask for."""
        super().__init__(ledger, rng, session)
        self.name = b"w" + ledger.new_token()
        self.served = tuple(wire.ServedFunction(name, int(able)) for name in FUNCTIONS)
        self.labels = (LABEL,) if able else ()
        self.held: list[_Held] = []
        self._stalled: list[_Held] = []
        self._sent: list[wire.RunTaskReport] = []

    def work(self) -> RunCall:
        rng = self.rng
        if self._sent and rng.random() < _REPEATS:
            old = rng.choice(self._sent[-rng.choice((1, 1, 5)) :])
            return self.made(old, slot_of_id(old.run))
        if self.held and rng.random() < _STALLS:
            self._stalled.append(self.held.pop(0))
        elif self._stalled and rng.random() < _RETURNS:
            self.held.append(self._stalled.pop(0))
        if not self.held:
            suspects = rng.choice((*[CrashedRunFilter.TOO] * 10, *CrashedRunFilter))
            return self.take(rng.choice(self.ledger.partitions), rng.choice(_WAITS_MS), suspects)
        if rng.random() < _TOUCHES:
            return self._touch(slot_of_id(self.held[0].task.run))
        is_job = self.held[0].task.function in (JOB, BRIEF)
        return self.report(self.held[0], rng.choice(_NEXT_OF_JOBS if is_job else _NEXT))

    def take(
        self, slot: int, wait_ms: int, suspects: CrashedRunFilter = CrashedRunFilter.TOO
    ) -> RunCall:
        limit = self.rng.choice((1, 2, 3))
        body = wire.RunTaskPoll(NAMESPACE, slot, self.served, self.name, limit, self.labels)
        return self.made(body._replace(suspects=suspects.value, wait_ms=wait_ms), slot)

    def fence(self, task: wire.Task) -> int:
        """The task number that it sends."""
        return task.task

    def _touch(self, slot: int) -> RunCall:
        tasks = [each.task for each in self.held if slot_of_id(each.task.run) == slot]
        leases = tuple(wire.Lease(each.run, self.fence(each)) for each in tasks)
        release = self.rng.random() < 0.1
        return self.made(wire.RunTouch(NAMESPACE, slot, self.name, leases, 0, release), slot)

    def report(self, held: _Held, then: NextRunAction) -> RunCall:
        """Sends the next report, or again the one that has no response."""
        task = held.task
        if held.unanswered is None:
            token = self.ledger.new_token()
            body = wire.RunTaskReport(NAMESPACE, task.run, 0, 0, self.name, then.value, token)
            if self.fence(task):
                held.reports += 1
                mark = wire.NewStep(token, b"", StepKind.POST.value, StepStatus.DONE.value)
                mark = mark._replace(pooled=True)  # A report with one post gets a receipt.
                body = body._replace(task=task.task, number=held.reports, steps=(mark,))
                body = self.filled(body, task)
            held.unanswered = body
            self._sent.append(body)
        return self.made(held.unanswered, slot_of_id(task.run))

    def filled(self, body: wire.RunTaskReport, task: wire.Task) -> wire.RunTaskReport:
        """Adds waits, posts and a memo."""
        rng = self.rng
        posts = self.new_posts()
        count = rng.choice((1, 1, 2, 3) if body.next == NextRunAction.WAIT else (0, 0, 0, 1))
        waits = [self._new_wait(task.run, posts) for _ in range(count)]
        still_open = [at for at, step in enumerate(task.steps) if step.status == StepStatus.OPEN]
        pooled = sum(each.pooled for each in waits)
        return body._replace(
            amount=rng.randint(1, pooled or 1) if body.next == NextRunAction.WAIT else None,
            steps=(*body.steps, *waits),
            abandoned=tuple(each for each in still_open if rng.random() < 0.3),
            memo=rng.choice((None, body.output)),
            posts=tuple(posts),
        )

    def _new_wait(self, run: bytes, posts: list[wire.Post]) -> wire.NewStep:
        rng, ledger = self.rng, self.ledger
        kind, name = rng.choice(_KINDS), rng.choice((*MESSAGES, b"never"))
        ms = rng.choice(
            (0, 300, 1_000) if kind is StepKind.SLEEP else (300, 600, 1_500, None, None)
        )
        child = b""
        if kind is StepKind.CALL:
            while (start := self.new_start()).run == run:
                pass
            posts.append(start)
            child, ms = start.run, rng.choice((ms, None))
        elif kind is StepKind.RECEIVE and ms:
            at_ms = self.world.stamp_ms(slot_of_id(run)) + _NEAR_MS + ms
            ledger.time_outs.append((at_ms, run, name))
        step = wire.NewStep(ledger.new_token(), name, kind.value, StepStatus.OPEN.value)
        return step._replace(ms=ms, child=child, pooled=rng.random() < 0.3)

    def heard(self, call: RunCall, answer: Answer) -> None:
        super().heard(call, answer)
        if isinstance(answer, wire.LeasedTasks):
            self.held += map(_Held, answer.tasks)
            self.ledger.lively += [each.run for each in answer.tasks]
        for held in [each for each in self.held if each.unanswered is call.body]:
            assert held.unanswered is not None
            if held.unanswered.next != NextRunAction.GO_ON or answer != wire.RunReportResult(
                RunState.HELD
            ):
                self.held.remove(held)
            held.unanswered = None


class ActionWorker(RunWorker):
    """Serves jobs as the official workers do: its name is its only fence."""

    def __init__(self, ledger: Ledger, rng: Random) -> None:
        super().__init__(ledger, rng)
        self.served = (wire.ServedFunction(JOB),)

    def fence(self, task: wire.Task) -> int:
        return 0


class _Blocking(LedgerClient):
    """After the faults: its calls block for longer than the simulation lasts, so they end only if
    the leader wakes them."""

    @property
    def is_busy(self) -> bool:
        return self.call is not None and not self.call.wait_ms

    def finish(self) -> None:
        if not self.waits_at:
            self.act()


class Finisher(_Blocking, RunWorker):
    """Takes every run of a partition that becomes ready, and completes most."""

    def __init__(self, ledger: Ledger, rng: Random, slot: int, *, able: bool) -> None:
        RunWorker.__init__(self, ledger, rng, able=able)
        self._slot = slot

    def next_call(self) -> RunCall:
        if self.held:
            return self.report(
                self.held[0],
                NextRunAction.WAIT if self.rng.random() < 0.25 else NextRunAction.COMPLETE,
            )
        return self.take(self._slot, WAIT_MS_MAX)

    def filled(self, body: wire.RunTaskReport, task: wire.Task) -> wire.RunTaskReport:
        return super().filled(body, task) if body.next == NextRunAction.WAIT else body


class Watcher(_Blocking):
    """Waits for the end of one run."""

    def __init__(self, ledger: Ledger, rng: Random) -> None:
        super().__init__(ledger, rng)
        self.run = self.some_run()
        self.has_heard = False

    def next_call(self) -> RunCall:
        return self.about(wire.RunAwait(NAMESPACE, self.run, WAIT_MS_MAX))

    def finish(self) -> None:
        if not self.has_heard:
            super().finish()

    def heard(self, call: RunCall, answer: Answer) -> None:
        super().heard(call, answer)
        self.has_heard = True
