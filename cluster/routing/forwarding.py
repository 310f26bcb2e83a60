"""Forwards calls to the leader of their partition on another node, and returns the answers."""

from collections import Counter
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Final, Protocol, TypeAlias, cast

from cluster.partition.transactions import is_transaction_call
from cluster.primitives.sizes import bytes_of
from cluster.primitives.table import is_command, is_read, topics_of
from cluster.primitives.view import Result
from cluster.raft.messages import MalformedMessageError
from cluster.raft.types import NodeId
from cluster.routing.leader_wait import Asked, LeaderWait, WaitingWaiter
from cluster.state.commands import Command
from flo.wire.status import Reason

if TYPE_CHECKING:
    from cluster.routing.calls import Call
    from cluster.routing.partitions import LocalPartition

FORWARD: Final = 32
FORWARD_REPLY: Final = 33
FORWARD_CANCEL: Final = 34
FORWARD_STOP: Final = 35
FORWARD_KINDS: Final = (FORWARD, FORWARD_REPLY, FORWARD_CANCEL, FORWARD_STOP)

_MODES = _READ, _WRITE, _STALE, _WAIT, _WAIT_AGAIN = 0, 1, 2, 3, 4
"""The last two are blocking calls. _WAIT_AGAIN: the call has queued before, or an earlier try may
have taken something. Both send the milliseconds left to block in place of the floor, which is their
sequence number."""
_RESULT, _NOT_LEADER, _UNKNOWN, _ARGUMENTS = 0, 1, 2, 3
"""Kinds of replies. _ARGUMENTS is no answer yet: it has the call's resolved arguments."""


_WaitHere: TypeAlias = "Callable[[LocalPartition, Asked, WaitingWaiter], LeaderWait]"
_NodeCall: TypeAlias = "Callable[[tuple[object, ...], Callable[[Result], None]], None]"


class MessageSender(Protocol):
    """The part of the peer network that forwarding uses."""

    def connected(self, node_id: NodeId) -> bool: ...

    def has_room(self, node_id: NodeId) -> bool:
        """False if the peer reads too slowly."""
        ...

    def send(self, node_id: NodeId, message: list[object]) -> bool:
        """Queues a message; false if the peer is not connected."""
        ...


class Forwarding:
    """Sends calls and serves those of other nodes. When a link is lost, all calls on it end as
    `unknown` at once."""

    def __init__(
        self,
        network: MessageSender,
        partitions: "Mapping[int, LocalPartition]",
        *,
        flush_soon: Callable[[], None],
        request_turn: Callable[[int], None],
    ) -> None:
        self._network = network
        self._partitions = partitions
        self.unheard: set[NodeId] = set()
        """Connected nodes that have not told yet which keys they know; they get no calls."""
        self._flush_soon = flush_soon
        self._request_turn = request_turn
        self._out: dict[NodeId, dict[int, Call]] = {}
        self._out_waits: dict[NodeId, dict[int, Call]] = {}
        """Blocking calls, which do not count towards `calls_to`."""
        self._next_id = 0
        self._waiting: dict[NodeId, dict[int, LeaderWait]] = {}
        """Blocking calls of other nodes at this node's replicas, by their id on the link."""
        self.wait_here: _WaitHere
        """Creates a blocking call for another node; set by the dispatcher."""
        self.node_calls: dict[int, _NodeCall] = {}
        """By code, what this node runs itself for another one; see `cluster.backup.node_calls`."""
        self._losses: Counter[NodeId] = Counter()
        """How often the link to each node was lost."""

    def is_connected(self, node: NodeId) -> bool:
        return self._network.connected(node) and node not in self.unheard

    def forward(self, call: "Call", node: NodeId) -> bool:
        """Sends the call to `node`. Returns false if it sent nothing, because the node is not
        connected or reads too slowly: beyond its limit, the link would be closed."""
        if not self._network.has_room(node):
            return False
        self._next_id += 1
        out, triple = self._out, (call.session, call.sequence, call.floor)
        if call.wait_until:
            left_ms = 1000 * (call.wait_until - call.dispatcher.now())
            out, triple = self._out_waits, (*triple[:2], max(0, round(left_ms)))
            mode = _WAIT_AGAIN if call.ambiguous or call.renewed else _WAIT
        else:
            mode = _WRITE if call.is_write else _STALE if call.stale else _READ
        message: list[object] = [
            *(FORWARD, call.partition, self._next_id, mode, call.code),
            *(triple, call.args),
        ]
        if not self._network.send(node, message):
            return False
        out.setdefault(node, {})[self._next_id] = call
        call.forwarded_to, call.forwarded_as = node, self._next_id
        self._flush_soon()
        return True

    def calls_to(self, node: NodeId) -> int:
        """Unanswered calls that were forwarded to `node`, without blocking ones."""
        return len(self._out.get(node, ()))

    def forget(self, call: "Call") -> None:
        """Forgets a forwarded call that has ended; a blocking one is also cancelled there."""
        node, call_id = call.forwarded_to, call.forwarded_as
        self._out.get(node, {}).pop(call_id, None)
        if self._out_waits.get(node, {}).pop(call_id, None) is not None:
            self._network.send(node, [FORWARD_CANCEL, call.partition, call_id])
            self._flush_soon()

    def stop(self, call: "Call") -> None:
        """Makes the other node answer a blocked call now: with the result of a try in progress, or
        with `EMPTY`."""
        node, call_id = call.forwarded_to, call.forwarded_as
        if call_id in self._out_waits.get(node, {}):
            self._network.send(node, [FORWARD_STOP, call.partition, call_id])
            self._flush_soon()

    def calls_at(self, node: NodeId) -> "list[Call]":
        """The unanswered calls that were forwarded to `node`, oldest first."""
        out = {**self._out.get(node, {}), **self._out_waits.get(node, {})}
        return [out[call_id] for call_id in sorted(out)]

    def peer_lost(self, node: NodeId) -> None:
        """Ends all calls on a lost link. Those sent to `node` may or may not run; their senders
        learn the outcome by retrying with the same session and sequence number."""
        self._losses[node] += 1
        out = {**self._out.pop(node, {}), **self._out_waits.pop(node, {})}
        for call_id in sorted(out):
            out[call_id].on_unknown()
        for waiting in self._waiting.pop(node, {}).values():
            waiting.cancel()

    def receive(self, node: NodeId, message: list[object]) -> None:
        """Handles a message of one of FORWARD_KINDS. Raises MalformedMessageError."""
        if message[0] == FORWARD:
            self._on_forward(node, message)
        elif message[0] == FORWARD_REPLY:
            self._on_reply(node, message)
        else:
            self._on_end(node, message)

    def _on_forward(self, node: NodeId, message: list[object]) -> None:
        if not _is_forward(message):
            raise MalformedMessageError("a forwarded call of another shape")
        partition_id, call_id, mode, code = cast(list[int], message[1:5])
        triple, args = map(_as_tuple, cast(list[list[object]], message[5:]))
        partition = self._partitions.get(partition_id)
        waiter = _Forwarded(self, node, partition_id, call_id)
        waiter.repeatable = mode in (_READ, _STALE)
        if partition is None:
            waiter.on_not_leader(0)
        elif mode in (_WAIT, _WAIT_AGAIN):
            self._wait(partition, waiter, _asked(code, triple, args, is_new=mode == _WAIT))
        elif mode == _WRITE:
            command = cast(Command, (code, *triple, *args))
            numbers = _numbers(triple)
            if numbers is not None and is_transaction_call(code, args):
                partition.transact(code, numbers, args, waiter)
                self._request_turn(partition_id)
                return
            if not is_command(command):
                # A newer node knows an operation that this one must not write to the log.
                waiter.on_result((Reason.UNKNOWN_OP,))
                return
            partition.submit(command, bytes_of(args), waiter)
            self._request_turn(partition_id)
        elif code in self.node_calls:
            self.node_calls[code](args, waiter.on_result)
        elif not is_read(code, args):
            waiter.on_result((Reason.UNKNOWN_OP,))
        elif not self.has_room(node):
            waiter.on_unknown()  # Do not read what cannot be sent.
        elif mode == _STALE:
            partition.read_stale(code, args, waiter)
        else:
            partition.read(code, args, waiter)
            self._request_turn(partition_id)

    def _wait(self, partition: "LocalPartition", waiter: "_Forwarded", asked: Asked | None) -> None:
        if asked is None:
            waiter.on_result((Reason.UNKNOWN_OP,))
            return
        waiting = self.wait_here(partition, asked, waiter)
        self._waiting.setdefault(waiter.node, {})[waiter.call_id] = waiting
        waiting.start()
        # A call that is parked without a try needs ticks too, and the partition may be asleep.
        self._request_turn(partition.partition_id)

    def _on_end(self, node: NodeId, message: list[object]) -> None:
        if len(message) != 3 or type(message[2]) is not int:
            raise MalformedMessageError("the end of a waiting call of another shape")
        calls = self._waiting.get(node, {})
        if message[2] not in calls:
            return  # It was answered meanwhile.
        if message[0] == FORWARD_STOP:
            calls[message[2]].stop()
        else:
            calls.pop(message[2]).cancel()

    def _on_reply(self, node: NodeId, message: list[object]) -> None:
        if len(message) != 5 or type(message[2]) is not int:
            raise MalformedMessageError("an answer to a forwarded call of another shape")
        call_id, kind, content = message[2:]
        if kind == _ARGUMENTS:
            waiting = self._out_waits.get(node, {}).get(cast(int, call_id))
            if waiting is not None:
                args = _as_tuple(content) if type(content) is list else ()
                if not _is_wait(waiting.code, args, is_write=waiting.is_write):
                    raise MalformedMessageError("a call that would wait for nothing known")
                waiting.on_arguments(args)
            return
        call = self._take(node, cast(int, call_id))
        if call is None:
            return  # The call has timed out, or was sent over an older link.
        if kind == _RESULT and _is_result(content):
            call.on_result(_as_tuple(cast(list[object], content)))
        elif kind == _NOT_LEADER and isinstance(content, int):
            call.on_not_leader(content)
        else:
            call.on_unknown()

    def _take(self, node: NodeId, call_id: int) -> "Call | None":
        call = self._out.get(node, {}).pop(call_id, None)
        return call or self._out_waits.get(node, {}).pop(call_id, None)

    def losses(self, node: NodeId) -> int:
        """Counts lost links to `node`. If it changed since a request, the answer must not be
        sent."""
        return self._losses[node]

    def has_room(self, node: NodeId) -> bool:
        return self._network.has_room(node)

    def tell_arguments(
        self, node: NodeId, partition_id: int, call_id: int, args: tuple[object, ...]
    ) -> None:
        if self._network.send(node, [FORWARD_REPLY, partition_id, call_id, _ARGUMENTS, args]):
            self._flush_soon()

    def reply(
        self, node: NodeId, partition_id: int, call_id: int, kind: int, content: object
    ) -> None:
        self._waiting.get(node, {}).pop(call_id, None)
        if self._network.send(node, [FORWARD_REPLY, partition_id, call_id, kind, content]):
            self._flush_soon()


class _Forwarded:
    """Sends the outcome of another node's call back. Implements `WaitingWaiter`.

    It answers over the link that the call came from, or not at all: the other node may have
    restarted since, and reused the id for another call (row 18 of `cluster/raft/DESIGN.md`).
    """

    __slots__ = ("_forwarding", "_losses", "call_id", "node", "partition_id", "repeatable")

    def __init__(
        self, forwarding: Forwarding, node: NodeId, partition_id: int, call_id: int
    ) -> None:
        self._forwarding = forwarding
        self.node = node
        self.partition_id = partition_id
        self.call_id = call_id
        self._losses = forwarding.losses(node)
        self.repeatable = False
        """True for reads. Their answers may be dropped, as the other node then retries a little
        later."""

    @property
    def finished(self) -> bool:
        """True if the link is lost, over which the call came; the other node then retries."""
        return self._forwarding.losses(self.node) != self._losses

    def on_result(self, result: Result) -> None:
        if self.repeatable and not self._forwarding.has_room(self.node):
            self._reply(_UNKNOWN, 0)
        else:
            self._reply(_RESULT, result)

    def on_arguments(self, args: tuple[object, ...]) -> None:
        """Tells the other node the resolved arguments, for retries at any leader."""
        self._forwarding.tell_arguments(self.node, self.partition_id, self.call_id, args)

    def on_not_leader(self, leader: NodeId) -> None:
        self._reply(_NOT_LEADER, leader)

    def on_unknown(self) -> None:
        self._reply(_UNKNOWN, 0)

    def _reply(self, kind: int, content: object) -> None:
        if self.finished:
            return
        self._forwarding.reply(self.node, self.partition_id, self.call_id, kind, content)


def _as_tuple(items: list[object]) -> tuple[object, ...]:
    """Arguments and results are tuples, at any depth; between nodes they are lists."""
    if list not in map(type, items):
        return tuple(items)
    return tuple(
        [_as_tuple(cast(list[object], each)) if type(each) is list else each for each in items]
    )


def _numbers(triple: tuple[object, ...]) -> tuple[int, int, int] | None:
    first, second, third = triple
    if type(first) is int and type(second) is int and type(third) is int:
        return first, second, third
    return None


def _asked(
    code: int, triple: tuple[object, ...], args: tuple[object, ...], *, is_new: bool
) -> Asked | None:
    """Decodes a blocking call of another node; None if this version does not know it."""
    numbers = _numbers(triple)
    if numbers is None:
        return None
    session, sequence, wait_ms = numbers
    is_write = not is_read(code, args)
    if is_write and not session:
        return None  # Each try of it might take something.
    if not _is_wait(code, args, is_write=is_write, head=(session, sequence, sequence)):
        return None
    wait_s = max(0, wait_ms) / 1000
    return Asked(code, (session, sequence, sequence), args, is_write, wait_s, is_new=is_new)


def _is_wait(
    code: int, args: tuple[object, ...], *, is_write: bool, head: tuple[int, int, int] = (1, 1, 1)
) -> bool:
    """Whether these are valid arguments of a blocking call. They come from another node,
    unchecked."""
    command = cast(Command, (code, *head, *args))
    known = is_command(command) if is_write else is_read(code, args)
    return known and topics_of(code, args) is not None


def _is_forward(message: list[object]) -> bool:
    if len(message) != 7:
        return False
    _, partition_id, call_id, mode, code, triple, args = message
    return (
        type(partition_id) is int
        and type(call_id) is int
        and mode in _MODES
        and type(code) is int
        and type(triple) is list
        and len(cast(list[object], triple)) == 3
        and type(args) is list
    )


def _is_result(content: object) -> bool:
    if type(content) is not list:
        return False
    result = cast(list[object], content)
    return bool(result) and type(result[0]) is int
