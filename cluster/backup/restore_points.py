"""The part of the node that was asked for a restore point: it finds the leaders, all hold, all
append."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, Final

from cluster.backup.node_calls import busy, no_replica, unreadable
from cluster.backup.write_barriers import APPEND, HOLD, HOLD_S, LEADS, RELEASE, commit_s
from cluster.control.topology import CONTROL
from flo.wire.messages.backup import RestorePointCreated, RestorePointEntry
from flo.wire.status import Ran, Reason, Refusal

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from cluster.backup.node_calls import BackupRpcClient
    from cluster.primitives.operation import DoneCallback
    from cluster.raft.types import NodeId
    from cluster.routing.calls import Outcome

_SURVEY_S: Final = 1.0


class RestorePointAttempt:
    """One attempt. `replicas` has the nodes of each partition; `done` is called once.

    Without `has_control` it leaves the control partition out, and makes sure that there is none.
    """

    def __init__(
        self,
        calls: BackupRpcClient,
        replicas: Mapping[int, tuple[NodeId, ...]],
        token: int,
        done: DoneCallback,
        *,
        with_digests: bool,
        has_control: bool,
    ) -> None:
        self._calls = calls
        self._replicas = replicas
        self._token = token
        self._done = done
        self._with_digests = with_digests
        self._wanted = {number for number in replicas if has_control or number != CONTROL}
        self._unled = set(self._wanted)
        self._led: dict[NodeId, tuple[int, ...]] = {}
        self._unasked = 0
        self._too_old: Refusal | None = None
        self._missing = 0
        self._has_failed = False
        self._marks: list[RestorePointEntry] = []

    def begin(self) -> None:
        """Nobody holds before every partition has a leader that answers: an attempt that cannot
        succeed must not delay writes."""
        # The lowest of each node, which may not have its replica of the control partition yet.
        numbers = sorted(self._wanted, reverse=True)
        held = {node: number for number in numbers for node in self._replicas[number]}
        self._unasked = len(held)
        for node, number in held.items():
            self._survey(node, number)

    def _survey(self, node: NodeId, number: int) -> None:
        self._ask(node, (number,), LEADS, _SURVEY_S, partial(self._surveyed, node, number))

    def _surveyed(self, node: NodeId, asked_at: int, outcome: Outcome) -> None:
        if not self._unled:
            return
        if (
            asked_at != CONTROL
            and CONTROL in self._wanted
            and outcome == no_replica(node, asked_at)
        ):
            # It has lost or deleted that replica, and may still lead others.
            self._survey(node, CONTROL)
            return
        self._unasked -= 1
        if not isinstance(outcome, Refusal):
            told: Any = outcome[1]
            led = tuple(sorted(self._unled.intersection(told)))
            self._unled.difference_update(led)
            if led:
                self._led[node] = led
        elif outcome.reason is Reason.UNKNOWN_OP:
            self._too_old = outcome
        if not self._unled:
            self._hold()
        elif not self._unasked:
            message = f"partition {min(self._unled)} has no leader that this node can reach"
            self._done(self._too_old or Refusal(Reason.LEADER_UNKNOWN, Ran.NO, message))

    def _hold(self) -> None:
        self._ask_leaders(HOLD, HOLD_S, self._append)

    def _append(self) -> None:
        self._ask_leaders(APPEND, commit_s(self._calls.timing, self._calls.now()), self._committed)

    def _committed(self) -> None:
        if CONTROL in self._wanted:
            self._answer()
            return
        # The others may have created it unseen. Without a majority it has committed nothing.
        nodes = self._replicas[CONTROL]
        self._unasked, self._missing = len(nodes), len(nodes) // 2 + 1
        for node in nodes:
            self._ask(node, (CONTROL,), LEADS, _SURVEY_S, partial(self._looked_for_control, node))

    def _looked_for_control(self, node: NodeId, outcome: Outcome) -> None:
        if not self._missing:
            return
        self._unasked -= 1
        if outcome == no_replica(node, CONTROL):
            self._missing -= 1
        if not self._missing:
            self._answer()
        elif not self._unasked:
            self._done(
                busy("this node cannot determine whether the cluster has API keys: start all nodes")
            )

    def _answer(self) -> None:
        self._done(RestorePointCreated(tuple(sorted(self._marks))))

    def _ask_leaders(self, code: int, timeout_s: float, then: Callable[[], None]) -> None:
        self._missing = len(self._led)
        for node, partitions in self._led.items():
            if not self._has_failed:
                self._ask(node, partitions, code, timeout_s, partial(self._heard, node, then))

    def _ask(
        self,
        node: NodeId,
        partitions: tuple[int, ...],
        code: int,
        timeout_s: float,
        done: Callable[[Outcome], None],
    ) -> None:
        args = (self._token, partitions, self._with_digests)
        self._calls.ask((node, partitions[0]), code, args, timeout_s, done)

    def _heard(self, node: NodeId, then: Callable[[], None], outcome: Outcome) -> None:
        if self._has_failed:
            return
        if isinstance(outcome, Refusal):
            self._fail(outcome)
            return
        if len(outcome) > 1:
            told: Any = outcome[1]
            marks = [RestorePointEntry(*each) for each in told]
            if tuple([each.partition for each in marks]) != self._led[node]:
                self._fail(unreadable(node))
                return
            self._marks += marks
        self._missing -= 1
        if not self._missing:
            then()

    def _fail(self, refusal: Refusal) -> None:
        self._has_failed = True
        for node, partitions in self._led.items():
            self._ask(node, partitions, RELEASE, HOLD_S, lambda _: None)
        self._done(refusal)
