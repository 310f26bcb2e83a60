"""Finds one task for a worker whose actions live in any number of partitions.

The await takes in all of them at once. The first task is the response; others are released at once,
so no run waits at a node for a worker that is busy. The worker's next awaits ask those partitions
in turn, or the fastest one would always win.
"""

from __future__ import annotations

from functools import partial
from math import ceil
from typing import TYPE_CHECKING, Final, cast

from cluster.gate import refusals
from cluster.services.relay import ignore, without_session
from flo.wire.messages.action import ActionTaskPoll, ActionTaskPollResult
from flo.wire.messages.run import (
    Lease,
    LeasedTasks,
    RunDetails,
    RunGet,
    RunTaskPoll,
    RunTouch,
    ServedFunction,
    Task,
)
from flo.wire.messages.run_ids import slot_of_id
from flo.wire.messages.worker import DRAINING, UNHEALTHY
from flo.wire.routing import partition_of
from flo.wire.run_terms import CrashedRunFilter, RunState
from flo.wire.runs.action_runs import assignment_of
from flo.wire.status import Refusal

if TYPE_CHECKING:
    from cluster.gate.request import ClientRequest
    from cluster.primitives.operation import Answer, DoneCallback
    from cluster.services.relay import BlockingRequest, SubrequestRunner
    from cluster.services.worker_calls import Name, WorkerCalls, WorkerRecord

_TURNS_S: Final = 0.1
"""For so long, a partition that had a task gets another turn. Then all are asked again."""
_WARY_MS: Final = 250
"""How often a waiting worker's suspect is looked at."""
_WORKERS_MAX: Final = 10_000


class _WorkerPollHints:
    """What the earlier awaits of a worker have shown."""

    def __init__(self) -> None:
        self.turns: dict[int, None] = {}
        """Partitions that probably have tasks, the next one first."""
        self.turns_until = 0.0
        self.suspect = b""
        """A run that may be a suspect (see `CrashedRunFilter`). Its holder gets no other one."""


class ActionTaskPoller:
    def __init__(self, relay: SubrequestRunner, workers: WorkerCalls) -> None:
        self._relay = relay
        self._workers = workers
        self._pasts: dict[Name, _WorkerPollHints] = {}
        """Of the latest workers, the least recent first."""

    def run(self, client_request: ClientRequest, done: DoneCallback) -> BlockingRequest:
        body = cast(ActionTaskPoll, client_request.body)
        name = (body.namespace, body.worker)
        past = self._pasts.pop(name, None) or _WorkerPollHints()
        self._pasts[name] = past
        if len(self._pasts) > _WORKERS_MAX:
            del self._pasts[next(iter(self._pasts))]
        waiting = _PendingTaskPoll(self._relay, self._workers, past, client_request, done=done)
        self._workers.look_up(name, waiting.begin)
        return waiting


class _PendingTaskPoll:
    """One request; it implements `BlockingRequest`. It takes in *rounds*, of one partition or of
    all."""

    def __init__(
        self,
        relay: SubrequestRunner,
        workers: WorkerCalls,
        past: _WorkerPollHints,
        client_request: ClientRequest,
        *,
        done: DoneCallback,
    ) -> None:
        body = cast(ActionTaskPoll, client_request.body)
        self._relay = relay
        self._workers = workers
        self._past = past
        self._body = body
        self._context = without_session(client_request.context)
        self._first_context = client_request.context
        """For the partition of the first action, where the client may have a session."""
        self._done: DoneCallback | None = done
        self._until = relay.clock.monotonic() + body.wait_ms / 1000
        self._homes: dict[int, list[ServedFunction]] = {}
        for action in dict.fromkeys(body.actions):
            home = partition_of(body.namespace, action, relay.partition_count)
            self._homes.setdefault(home, []).append(ServedFunction(action))
        self._labels: tuple[bytes, ...] = ()
        self._takes: dict[int, BlockingRequest | None] = {}
        """Those of this round that are unanswered."""
        self._is_turn = False
        self._is_wary = False
        self._is_last = False
        self._is_stopped = False
        self._winner = -1
        self._refusal: Refusal | None = None

    def begin(self, known: WorkerRecord | None) -> None:
        state = None if known is None else self._workers.state_of(known.entry)
        if state == DRAINING:
            self._answer(refusals.WORKER_DRAINING)
        elif state == UNHEALTHY:
            self._answer(refusals.WORKER_UNHEALTHY)
        else:
            self._labels = () if known is None else known.labels
            self._next()

    def stop_waiting(self) -> None:
        if self._body.wait_ms:
            self._is_stopped = True
            self._stop_takes()

    def cancel(self) -> None:
        self._done = None
        self.stop_waiting()

    def _next(self) -> None:
        if self._past.suspect:
            get = RunGet(self._body.namespace, self._past.suspect)
            self._relay.send(get, self._context, partial(self._suspect_read, get.run))
        else:
            self._round()

    def _suspect_read(self, run: bytes, answer: Answer) -> None:
        found = answer.summary if isinstance(answer, RunDetails) else None
        is_over = found is None or found.state != RunState.HELD or found.worker != self._body.worker
        if is_over and self._past.suspect == run:
            self._past.suspect = b""
        self._round()

    def _round(self) -> None:
        if self._is_stopped:
            self._answer(ActionTaskPollResult())
            return
        past, now = self._past, self._relay.clock.monotonic()
        turns = [each for each in past.turns if each in self._homes]
        self._is_turn, self._is_wary = bool(turns), bool(past.suspect)
        if turns:
            del past.turns[turns[0]]
            self._take(turns[:1], 0)
            return
        # A take that may wait writes no log entry when it finds nothing.
        left_ms = min(max(1, ceil((self._until - now) * 1000)), self._body.wait_ms)
        self._is_last = not self._is_wary or left_ms <= _WARY_MS
        self._take(list(self._homes), left_ms if self._is_last else _WARY_MS)

    def _take(self, partitions: list[int], wait_ms: int) -> None:
        body = self._body
        suspects = int(CrashedRunFilter.NONE if self._is_wary else CrashedRunFilter.TOO)
        takes: dict[int, BlockingRequest | None] = dict.fromkeys(partitions)
        self._takes = takes
        for home in partitions:
            served = tuple(self._homes[home])
            take = RunTaskPoll(
                body.namespace, home, served, body.worker, 1, self._labels, suspects, wait_ms
            )
            context = self._first_context if home == next(iter(self._homes)) else self._context
            call = self._relay.send(take, context, partial(self._taken, home))
            if home in takes:
                takes[home] = call
        if takes and len(takes) < len(partitions):
            self._stop_takes()  # One was refused before all were sent.

    def _stop_takes(self) -> None:
        calls = [call for call in self._takes.values() if call is not None]
        for home in self._takes:
            self._takes[home] = None
        for call in calls:
            call.stop_waiting()

    def _taken(self, home: int, answer: Answer) -> None:
        del self._takes[home]
        if isinstance(answer, LeasedTasks) and answer.tasks:
            self._found(home, answer.tasks[0])
        elif isinstance(answer, Refusal):
            self._refusal = answer
        if self._takes:
            self._stop_takes()
        elif self._winner >= 0:
            return
        elif self._refusal is not None:
            self._answer(self._refusal)
        elif self._is_last:
            self._answer(ActionTaskPollResult())
        else:
            self._next()

    def _found(self, home: int, task: Task) -> None:
        past, now = self._past, self._relay.clock.monotonic()
        if self._winner >= 0:
            self._release(task)
            past.turns.update({home: None, self._winner: None})
            past.turns_until = now + _TURNS_S
            return
        self._winner = home
        if self._is_turn and now < past.turns_until:
            past.turns[home] = None
        # It may have been drained while it waited.
        name = (self._body.namespace, self._body.worker)
        self._workers.look_up(name, partial(self._hand_over, task))

    def _hand_over(self, task: Task, known: WorkerRecord | None) -> None:
        if self._done is None or (known is not None and known.entry.state == DRAINING):
            self._release(task)
            self._answer(refusals.WORKER_DRAINING)
            return
        if task.failures and not self._is_wary:
            self._past.suspect = task.run
        self._answer(ActionTaskPollResult(assignment_of(task)))

    def _release(self, task: Task) -> None:
        body, leases = self._body, (Lease(task.run, task.task),)
        touch = RunTouch(body.namespace, slot_of_id(task.run), body.worker, leases, release=True)
        self._relay.send(touch, None, ignore)  # If it fails, the lease ends by itself.

    def _answer(self, answer: Answer) -> None:
        done, self._done = self._done, None
        if done is not None:
            done(answer)
