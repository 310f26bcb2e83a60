"""Calls that one particular node runs, whoever leads. They are never repeated here.

They travel as forwarded stale reads, so a node of an earlier release refuses them in words.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, Final, TypeAlias

from cluster.routing.calls import Call, CallOwner
from cluster.routing.deadlines import CallDeadlines
from flo.wire.status import Ran, Reason, Refusal

if TYPE_CHECKING:
    from collections.abc import Callable, Container

    from cluster.primitives.view import Result
    from cluster.raft.timing import LatencyTracker
    from cluster.raft.types import NodeId
    from cluster.routing.calls import Outcome
    from cluster.routing.forwarding import CallForwarder
    from cluster.util.clock import Clock
    from flo.wire.shapes import Shape

Tell: TypeAlias = "Callable[[Result], None]"
Serve: TypeAlias = "Callable[[Any, Tell], None]"
"""Gets the arguments, and tells `(0, ...)` or `refused(...)` once."""

_BACKUPS_NEED: Final = "a backup needs Flo 0.8.0"
_REASONS: Final[dict[object, Reason]] = {int(each): each for each in Reason}


def refused(reason: Reason, message: str) -> Result:
    return int(reason), message.encode()


def busy(message: str) -> Refusal:
    return Refusal(Reason.SHARD_BUSY, Ran.NO, message)


def no_replica(node: NodeId, partition: int) -> Refusal:
    return busy(f"node {node} has no replica of partition {partition} yet")


class _BackupRpcCall(Call):
    """Trusts nothing in a response. `fields` are the shapes of those after the 0 of a success; a
    later release may append more."""

    fields: tuple[Shape, ...] = ()
    needs = ""

    def on_result(self, result: Result) -> None:
        if not self.finished:
            self.finish(_outcome_of(self.forwarded_to, result, self.fields, self.needs))

    def on_not_leader(self, leader: NodeId) -> None:
        if not self.finished:
            self.finish(no_replica(self.forwarded_to, self.partition))


class BackupRpcClient(CallOwner):
    """`replicas` are the partitions that this node holds. Call `tick` often."""

    def __init__(
        self,
        node_id: NodeId,
        replicas: Container[int],
        forwarding: CallForwarder,
        clock: Clock,
        timing: LatencyTracker,
    ) -> None:
        self.timing = timing
        self._node_id = node_id
        self._replicas = replicas
        self._fields: dict[int, tuple[Shape, ...]] = {}
        self._needs: dict[int, str] = {}
        self._forwarding = forwarding
        self._clock = clock
        self._deadlines = CallDeadlines()

    def serve(
        self, code: int, shape: Shape, serve: Serve, *fields: Shape, needs: str = _BACKUPS_NEED
    ) -> None:
        """`shape` is that of the arguments, `fields` are those of a success. `needs` names the
        first release that serves it."""
        self._needs[code] = needs
        self._fields[code] = fields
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
        """`at`: the node, and a partition that it holds. `done` gets a success or a `Refusal`.
        `timeout_s` leaves out the round trip."""
        node, partition = at
        call = _BackupRpcCall(self, partition, code, args, done)
        call.stale, call.fields, call.needs = True, self._fields[code], self._needs[code]
        self._deadlines.set(call, self.now() + timeout_s + self.timing.round_trip_s)
        if node == self._node_id:
            call.forwarded_to = node
            if partition in self._replicas:
                self._forwarding.node_calls[code](args, call.on_result)
            else:
                call.on_not_leader(0)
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
        return busy(
            f"node {call.forwarded_to} did not respond to a request for partition {call.partition}"
        )

    def forget(self, call: Call) -> None:
        if call.bucket is not None:
            call.bucket.remove(call)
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


def _outcome_of(node: NodeId, result: Result, fields: tuple[Shape, ...], needs: str) -> Outcome:
    code, told = result[0], result[1:]
    if code == 0:
        pairs = zip(fields, told, strict=False)
        if len(told) >= len(fields) and all(shape.allows(each) for shape, each in pairs):
            return result[: 1 + len(fields)]
    elif code == Reason.UNKNOWN_OP:
        message = f"{needs} or newer on node {node}"
        return Refusal(Reason.UNKNOWN_OP, Ran.NO, message)
    elif code in _REASONS and told and isinstance(told[0], bytes):
        return Refusal(_REASONS[code], Ran.NO, told[0].decode(errors="replace"))
    return unreadable(node)


def unreadable(node: NodeId) -> Refusal:
    message = f"the response of node {node} cannot be read: run the same release on all nodes"
    return Refusal(Reason.INTERNAL, Ran.NO, message)
