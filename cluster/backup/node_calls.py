"""Calls that one particular node runs, whoever leads. They are never repeated here.

They travel as forwarded stale reads, so a node of an earlier release refuses them in words.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, Final, TypeAlias

from cluster.gate.refusals import refusal_of
from cluster.routing.calls import Call, CallOwner
from cluster.routing.deadlines import Deadlines
from flo.wire.status import Ran, Reason, Refusal

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.clock import Clock
    from cluster.primitives.view import Result
    from cluster.raft.types import NodeId
    from cluster.routing.calls import Outcome
    from cluster.routing.forwarding import Forwarding
    from flo.wire.shapes import Shape

Tell: TypeAlias = "Callable[[Result], None]"
Serve: TypeAlias = "Callable[[Any, Tell], None]"
"""Gets the arguments, and tells `(0, ...)` or `refused(...)` once."""

_SINCE: Final = "0.8.0"


def refused(reason: Reason, message: str) -> Result:
    return int(reason), message.encode()


def busy(message: str) -> Refusal:
    return Refusal(Reason.SHARD_BUSY, Ran.NO, message)


class NodeCalls(CallOwner):
    """Call `tick` often."""

    def __init__(self, node_id: NodeId, forwarding: Forwarding, clock: Clock) -> None:
        self._node_id = node_id
        self._forwarding = forwarding
        self._clock = clock
        self._deadlines = Deadlines()

    def serve(self, code: int, shape: Shape, serve: Serve) -> None:
        self._forwarding.node_calls[code] = partial(_checked, shape, serve)

    def reaches(self, node: NodeId) -> bool:
        return node == self._node_id or self._forwarding.is_connected(node)

    def ask(
        self,
        at: tuple[NodeId, int],
        code: int,
        args: tuple[object, ...],
        timeout_s: float,
        done: Callable[[Outcome], None],
    ) -> None:
        """`at`: the node, and a partition that it holds. `done` gets a success or a `Refusal`."""
        node, partition = at
        call = Call(self, partition, code, args, partial(_worded, node, done))
        call.stale = True
        self._deadlines.set(call, self.now() + timeout_s)
        if node == self._node_id:
            call.forwarded_to = node
            self._forwarding.node_calls[code](args, call.on_result)
        elif not (self.reaches(node) and self._forwarding.forward(call, node)):
            call.finish(busy(f"node {self._node_id} cannot reach node {node}"))

    def tick(self) -> None:
        self._deadlines.expire(self.now())

    # --- CallOwner ---

    def try_again(self, call: Call, leader: NodeId) -> None:
        call.expire()

    def renew_session(self, call: Call) -> None:
        call.expire()

    def timeout_refusal(self, call: Call) -> Refusal:
        return busy(f"node {call.forwarded_to} did not answer for partition {call.partition}")

    def forget(self, call: Call) -> None:
        if call.bucket is not None:
            call.bucket.pop(call, None)
        self._forwarding.forget(call)

    def stop_elsewhere(self, call: Call) -> None:
        """None of them blocks."""

    def hurry(self, call: Call) -> None:
        """None of them blocks."""

    def now(self) -> float:
        return self._clock.monotonic()


def _checked(shape: Shape, serve: Serve, args: tuple[object, ...], tell: Tell) -> None:
    if shape.allows(args):
        serve(shape.read(args, ""), tell)
    else:
        tell((int(Reason.UNKNOWN_OP),))


def _worded(node: NodeId, done: Callable[[Outcome], None], outcome: Outcome) -> None:
    if not isinstance(outcome, Refusal) and outcome[0] != 0:
        outcome = refusal_of(outcome)
    if isinstance(outcome, Refusal) and outcome.reason is Reason.UNKNOWN_OP:
        outcome = outcome._replace(message=f"a backup needs Flo {_SINCE} or newer on node {node}")
    done(outcome)
