"""The part of the node that was asked for a cut: it finds the leaders, all hold, all append."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, Final

from cluster.backup.holds import APPEND, HOLD, HOLD_S, LEADS, RELEASE
from flo.wire.backup_messages import CutMade, Mark
from flo.wire.status import Ran, Reason, Refusal

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from cluster.backup.node_calls import NodeCalls
    from cluster.primitives.operation import DoneCallback
    from cluster.raft.types import NodeId
    from cluster.routing.calls import Outcome

_SURVEY_S: Final = 1.0
_COMMIT_S: Final = 3.0


class Cut:
    """One try. `replicas` has the nodes of each partition; `done` is called once."""

    def __init__(
        self,
        calls: NodeCalls,
        replicas: Mapping[int, tuple[NodeId, ...]],
        token: int,
        done: DoneCallback,
        *,
        with_digests: bool,
    ) -> None:
        self._calls = calls
        self._replicas = replicas
        self._token = token
        self._done = done
        self._with_digests = with_digests
        self._unled = set(replicas)
        self._led: dict[NodeId, tuple[int, ...]] = {}
        self._unasked = 0
        self._too_old: Refusal | None = None
        self._missing = 0
        self._has_failed = False
        self._marks: list[Mark] = []

    def begin(self) -> None:
        """Nobody holds before every partition has a leader that answers: a try that cannot succeed
        must not delay writes."""
        held = {node: number for number, nodes in self._replicas.items() for node in nodes}
        self._unasked = len(held)
        for node, number in held.items():
            self._ask(node, (number,), LEADS, _SURVEY_S, partial(self._surveyed, node))

    def _surveyed(self, node: NodeId, outcome: Outcome) -> None:
        if not self._unled:
            return
        self._unasked -= 1
        if not isinstance(outcome, Refusal):
            told: Any = outcome[1]
            led = tuple([number for number in told if number in self._unled])
            self._unled.difference_update(led)
            if led:
                self._led[node] = led
        elif outcome.reason is Reason.UNKNOWN_OP:
            self._too_old = outcome
        if not self._unled:
            self._hold()
        elif not self._unasked:
            message = f"partition {min(self._unled)} has no leader that this node reaches"
            self._done(self._too_old or Refusal(Reason.LEADER_UNKNOWN, Ran.NO, message))

    def _hold(self) -> None:
        self._ask_leaders(HOLD, HOLD_S, self._append)

    def _append(self) -> None:
        self._ask_leaders(APPEND, _COMMIT_S, self._answer)

    def _answer(self) -> None:
        self._done(CutMade(tuple(sorted(self._marks))))

    def _ask_leaders(self, code: int, timeout_s: float, then: Callable[[], None]) -> None:
        self._missing = len(self._led)
        for node, partitions in self._led.items():
            if not self._has_failed:
                self._ask(node, partitions, code, timeout_s, partial(self._heard, then))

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

    def _heard(self, then: Callable[[], None], outcome: Outcome) -> None:
        if self._has_failed:
            return
        if isinstance(outcome, Refusal):
            self._has_failed = True
            for node, partitions in self._led.items():
                self._ask(node, partitions, RELEASE, HOLD_S, lambda _: None)
            self._done(outcome)
            return
        marks: Any = outcome[1] if len(outcome) > 1 else ()
        self._marks += [Mark(*each[: len(Mark._fields)]) for each in marks]
        self._missing -= 1
        if not self._missing:
            then()
