"""Asks or tells other nodes what is kept in memory, outside the log and at most once."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, TypeAlias, cast

from cluster.levels import MACHINES
from cluster.raft.messages import MalformedMessageError
from cluster.state.packing import pack, unpack

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.control.devices import NodeEnvironment
    from cluster.raft.types import NodeId
    from cluster.util.clock import Clock

CALL: Final = 56
CALL_ANSWER: Final = 57
"""Kinds of peer messages: `[kind, number of the call, subject, packed content]`."""

CURSOR: Final = 1
ISSUES: Final = 2
METRICS: Final = 3
HAND_OVER: Final = 4
NEW_CURSOR: Final = 5
USAGE: Final = 12
LOG_ENDS: Final = 20
DIVERGED: Final = 21
"""Subjects."""

ANSWER_BYTES_MAX: Final = 8 << 20

Parts: TypeAlias = tuple[object, ...]
Answer: TypeAlias = "Callable[[Parts], None]"
"""The empty tuple is no response."""


class NodeToNodeRpc:
    """`serve` has what answers each subject, now or later. Without `devices` there are no peers.
    Call `tick` often."""

    def __init__(self, clock: Clock) -> None:
        self.serve: dict[int, Callable[[Parts, Answer], None]] = {}
        self.devices: NodeEnvironment | None = None
        self._clock = clock
        self._links: dict[NodeId, object] = {}
        """A token for each connection: numbers of calls start again with the peer's process."""
        self._open: dict[int, tuple[NodeId, float, Answer]] = {}
        self._called = 0

    def call(
        self, node: NodeId, subject: int, question: Parts, timeout_s: float, on_answer: Answer
    ) -> bool:
        """False if the node cannot be asked. Otherwise `on_answer` is called once, and later."""
        self._called += 1
        if node not in self._links or not self._send(
            node, [CALL, self._called, subject, pack(question)]
        ):
            return False
        self._open[self._called] = node, self._clock.monotonic() + timeout_s, on_answer
        return True

    def tell_all(self, subject: int, parts: Parts) -> None:
        """Awaits no responses: no call has the number 0."""
        packed = pack(parts)
        for node in self.peers():
            self._send(node, [CALL, 0, subject, packed])

    def peers(self) -> list[NodeId]:
        return list(self._links)

    def tick(self, now: float) -> None:
        if self._open:
            self._give_up([number for number, each in self._open.items() if each[1] <= now])

    def connected(self, node: NodeId, level: int) -> None:
        if level >= MACHINES:
            self._links[node] = object()

    def disconnected(self, node: NodeId) -> None:
        self._links.pop(node, None)
        self._give_up([number for number, each in self._open.items() if each[0] == node])

    def receive(self, node: NodeId, message: list[object]) -> None:
        """Handles a `CALL` or a `CALL_ANSWER`. Raises MalformedMessageError."""
        if node not in self._links or [type(each) for each in message] != [int, int, int, bytes]:
            raise MalformedMessageError("unexpected node-to-node request or response")
        number, subject = cast(int, message[1]), cast(int, message[2])
        try:
            parts = unpack(cast(bytes, message[3]))
        except (ValueError, TypeError):
            parts = None
        if type(parts) is not tuple:
            raise MalformedMessageError("a node-to-node request or response is not an array")
        if message[0] == CALL:
            self._serve(node, number, subject, cast("Parts", parts))
        elif number in self._open and self._open[number][0] == node:
            self._open.pop(number)[2](cast("Parts", parts))

    def _serve(self, node: NodeId, number: int, subject: int, question: Parts) -> None:
        link = self._links[node]

        def answer(parts: Parts) -> None:
            if self._links.get(node) is link:
                packed = pack(parts)
                content = packed if len(packed) <= ANSWER_BYTES_MAX else pack(())
                self._send(node, [CALL_ANSWER, number, subject, content])

        if subject in self.serve:
            self.serve[subject](question, answer)
        else:
            answer(())

    def _send(self, node: NodeId, message: list[object]) -> bool:
        """Leaves the capacity of a crowded link to Raft."""
        devices = self.devices
        if devices is None or not devices.network.has_capacity(node):
            return False
        devices.call_soon(devices.network.flush)
        return devices.network.send(node, message)

    def _give_up(self, numbers: list[int]) -> None:
        for each in [self._open.pop(number) for number in numbers]:
            each[2](())
