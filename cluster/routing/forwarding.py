"""Forwards calls to the leader of their partition on another node, and returns the responses."""

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any, Final, NamedTuple, Protocol, TypeAlias, cast

from cluster.levels import HANDLER_WRITES
from cluster.partition.transactions import TRANSACTION_CALLS, is_transaction_call
from cluster.peers.network import MessageTooLargeError
from cluster.primitives.sizes import bytes_of
from cluster.primitives.table import COMMANDS, is_command, is_read, topics_of
from cluster.primitives.view import Result
from cluster.raft.messages import MalformedMessageError
from cluster.raft.types import NodeId
from cluster.routing.arrivals import CallAttemptOrderTracker
from cluster.routing.leader_wait import BlockingCallWaiter, BlockingRequest, LeaderBlockingCall
from cluster.routing.messages import (
    ARGS_AT,
    ARGUMENTS,
    CALL_ID_AT,
    FORWARD,
    FORWARD_CANCEL,
    FORWARD_REPLY,
    FORWARD_STOP,
    HANDLER_WRITE,
    KIND_AT,
    MODE_AT,
    MODES,
    NOT_LEADER,
    OPERATION_AT,
    PARTITION_AT,
    READ,
    RELAY,
    RELAY_CALL_AT,
    RELAY_TARGET_AT,
    RELAYED,
    REPLY_CONTENT_AT,
    REPLY_KIND_AT,
    RESULT,
    ROUTES,
    STALE,
    TOO_LARGE_FOR_PEER,
    TRIPLE_AT,
    UNKNOWN,
    WAIT,
    WAIT_AGAIN,
    WORKING,
    WRITE,
)
from cluster.routing.routes import RelayRoutes
from cluster.routing.transit import CallRelay
from cluster.state.commands import CONTENT_AT, MARK_AT, REPLIES, STATUS_AT, Command
from cluster.util.byte_budget import LARGE_BYTES
from flo.wire.messages.redis import REDIS_READ, REDIS_TAKE, REDIS_WRITE
from flo.wire.status import Reason

if TYPE_CHECKING:
    from cluster.partition.reads import Waiter
    from cluster.routing.calls import Call
    from cluster.routing.partitions import LocalPartition

_WITHDRAWABLE: Final = frozenset((REDIS_READ, REDIS_TAKE, REDIS_WRITE))
_WaitHere: TypeAlias = (
    "Callable[[LocalPartition, BlockingRequest, BlockingCallWaiter], LeaderBlockingCall]"
)
_NodeCall: TypeAlias = "Callable[[tuple[object, ...], Callable[[Result], None]], None]"


class MessageSender(Protocol):
    """The part of the peer network that forwarding uses."""

    def connected(self, node_id: NodeId) -> bool: ...

    def has_capacity(self, node_id: NodeId) -> bool:
        """False if the peer reads too slowly."""
        ...

    def send(self, node_id: NodeId, message: list[object]) -> bool:
        """Queues a message; false if the peer is not connected."""
        ...

    def send_large(self, node_id: NodeId, message: list[object], nbytes: int) -> bool:
        """The same for a message of about `nbytes`, which later ones may overtake."""
        ...


class _BlockedCall(NamedTuple):
    wait: LeaderBlockingCall
    partition_id: int
    origin: int | None
    """The token of the process that has sent it; None for a release without relays."""


class CallForwarder:
    """Sends calls and serves those of other nodes. When a link is lost, all calls on it end as
    `unknown` at once. `token` is a random number of this process."""

    def __init__(
        self,
        network: MessageSender,
        partitions: "Mapping[int, LocalPartition]",
        *,
        flush_soon: Callable[[], None],
        request_turn: Callable[[int], None],
        token: int = 0,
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
        self._waiting: dict[NodeId, dict[int, _BlockedCall]] = {}
        """Blocking calls of other nodes at this node's replicas, by their id on the link."""
        self._withdrawable: dict[NodeId, dict[int, _ForwardedCall]] = {}
        """The same for their Redis calls that do not block."""
        self.wait_here: _WaitHere
        """Creates a blocking call for another node; set by the dispatcher."""
        self.on_working: Callable[[int], None] | None = None
        """Called with a partition whose leader is at long work; set by the dispatcher."""
        self.on_cause: Callable[[Call, int], None] | None = None
        """The same with the call that is this work, and a position in it."""
        self.node_calls: dict[int, _NodeCall] = {}
        """By code, what this node runs itself for another one; see `cluster.backup.node_calls`."""
        self.losses: dict[NodeId, int] = {}
        """How often the link to each node was lost. If it has changed since a request, the response
        must not be sent."""
        self.routes = RelayRoutes(token, self._send)
        self.transit = CallRelay(self.routes, self._send, self.has_capacity)
        self._arrivals = CallAttemptOrderTracker(self._end_waits_of_other_links)

    def _has_level(self, level: int) -> bool:
        return any(each.level >= level for each in self._partitions.values())

    def is_connected(self, node: NodeId) -> bool:
        return self._network.connected(node) and node not in self.unheard

    def forward(self, call: "Call", node: NodeId, relayed_to: NodeId = 0) -> bool:
        """Sends the call to `node`, which passes it on if `relayed_to` names another one. Returns
        false if it sent nothing, because the node is not connected or reads too slowly: beyond its
        limit, the link would be closed."""
        if not self._network.has_capacity(node):
            return False
        call_id = self._next_id = self._next_id + 1
        out, floor = self._out, call.floor
        if call.wait_until:
            left_ms = 1000 * (call.wait_until - call.dispatcher.now())
            out, floor = self._out_waits, max(0, round(left_ms))
            mode = WAIT_AGAIN if call.ambiguous or call.renewed else WAIT
        else:
            mode = WRITE if call.is_write else STALE if call.stale else READ
        triple = [call.session, call.sequence, floor]
        message: list[object] = [
            FORWARD, call.partition, call_id, mode, call.code, triple, call.args
        ]  # fmt: skip
        if call.from_handler and mode == WRITE and self._has_level(HANDLER_WRITES):
            message[MODE_AT] = HANDLER_WRITE
        whole: list[object] = [RELAY, relayed_to, message] if relayed_to else message
        if not self._send(node, whole, call.size if mode == WRITE else 0):
            return False
        calls = out.get(node)
        if calls is None:
            calls = out[node] = {}
        calls[call_id] = call
        call.forwarded_to, call.forwarded_as = node, call_id
        call.relayed_to = relayed_to
        return True

    def tell_working(self, partition: int, cause: "tuple[Waiter, int] | None") -> None:
        causes: dict[NodeId, object] = {}
        waiter: object = None if cause is None else cause[0]
        if cause is not None and isinstance(waiter, _ForwardedCall) and not waiter.finished:
            causes[waiter.node] = [waiter.call_id, cause[1]]
        for node in self.routes.tokens:
            self._send(node, [FORWARD_REPLY, partition, 0, WORKING, causes.get(node, 0)])

    def withdraw(self, call: "Call") -> bool:
        """Asks the node that has the call to refuse it; false if no other node has it."""
        if call.forwarded_as not in self._out.get(call.forwarded_to, ()):
            return False
        self._send(call.forwarded_to, [FORWARD_STOP, call.partition, call.forwarded_as])
        return True

    def calls_to(self, node: NodeId) -> int:
        """Unanswered calls that were forwarded to `node`, without blocking ones."""
        return len(self._out.get(node, ()))

    def forget(self, call: "Call") -> None:
        """Forgets a forwarded call that has ended; a blocking or relayed one is also cancelled
        there."""
        node, call_id = call.forwarded_to, call.forwarded_as
        blocks = call_id in self._out_waits.get(node, {})
        if self._take(node, call_id) is not None and (blocks or call.relayed_to):
            self._send(node, [FORWARD_CANCEL, call.partition, call_id])

    def stop(self, call: "Call") -> None:
        """Makes the other node answer a blocked call now: with the result of an attempt in
        progress, or with `EMPTY`."""
        node, call_id = call.forwarded_to, call.forwarded_as
        if call_id in self._out_waits.get(node, {}):
            self._send(node, [FORWARD_STOP, call.partition, call_id])

    def calls_at(self, node: NodeId) -> "list[Call]":
        """The unanswered calls that were forwarded to `node`, oldest first."""
        out = {**self._out.get(node, {}), **self._out_waits.get(node, {})}
        return [out[call_id] for call_id in sorted(out)]

    def peer_lost(self, node: NodeId) -> None:
        """Ends all calls on a lost link. Those sent to `node` may or may not run; their senders
        learn the outcome by retrying with the same session and sequence number."""
        self.losses[node] = self.losses.get(node, 0) + 1
        self.routes.disconnected(node)
        self.transit.peer_lost(node)
        self._withdrawable.pop(node, None)
        out = {**self._out.pop(node, {}), **self._out_waits.pop(node, {})}
        for call_id in sorted(out):
            out[call_id].on_unknown()
        for blocked in self._waiting.pop(node, {}).values():
            blocked.wait.cancel()

    def peer_silent(self, node: NodeId) -> None:
        """Sends back the blocked takes of a silent node, which may never deliver what they get.
        If it was only slow, it reads the responses and repeats the calls."""
        self.transit.origin_silent(node)
        for blocked in list(self._waiting.get(node, {}).values()):
            if blocked.wait.is_write:
                blocked.wait.send_back()

    def receive(self, node: NodeId, message: list[object]) -> None:
        """Handles a message of one of FORWARD_KINDS. Raises MalformedMessageError."""
        fields: list[Any] = message  # A cast would be a call.
        kind: int = fields[KIND_AT]
        if kind == FORWARD:
            if not _is_forward(message):
                raise MalformedMessageError("malformed forwarded call")
            self._on_forward(node, message, self.routes.tokens.get(node), fields[CALL_ID_AT])
        elif kind == FORWARD_REPLY:
            self._on_reply(node, message)
        elif kind in (RELAY, RELAYED):
            self._on_relay(node, message)
        else:
            self._on_end(node, message)

    def _send(self, node: NodeId, message: list[object], nbytes: int = 0) -> bool:
        if nbytes > LARGE_BYTES:
            is_sent = self._network.send_large(node, message, nbytes)
        else:
            is_sent = self._network.send(node, message)
        if is_sent:
            self._flush_soon()
        return is_sent

    def _on_relay(self, node: NodeId, message: list[object]) -> None:
        fields = [type(each) for each in message[1:]]
        is_whole = fields == ([int, list] if message[KIND_AT] == RELAY else [int, int, list])
        if not is_whole or not _is_forward(cast(list[object], message[RELAY_CALL_AT])):
            raise MalformedMessageError("malformed relayed call")
        call = cast(list[object], message[RELAY_CALL_AT])
        if message[KIND_AT] == RELAY:
            self.transit.pass_call(node, cast(int, message[RELAY_TARGET_AT]), call)
        else:
            _, origin, origin_id, _ = message
            self._on_forward(node, call, cast(int, origin), cast(int, origin_id))

    def _on_forward(
        self, node: NodeId, message: list[object], origin: int | None, origin_id: int
    ) -> None:
        fields: list[Any] = message  # `_is_forward` has checked them.
        partition_id: int = fields[PARTITION_AT]
        mode: int = fields[MODE_AT]
        code: int = fields[OPERATION_AT]
        triple, args = tuple(fields[TRIPLE_AT]), _as_tuple(fields[ARGS_AT])
        partition = self._partitions.get(partition_id)
        waiter = _ForwardedCall(self, node, partition_id, fields[CALL_ID_AT])
        if mode == HANDLER_WRITE:
            mode, waiter.from_handler = WRITE, True
        waiter.repeatable = is_query = mode in (READ, STALE)
        is_ordered = is_query or origin is None or self._arrivals.admit(origin, origin_id, node)
        if code in _WITHDRAWABLE and mode in (READ, WRITE):
            self._withdrawable.setdefault(node, {})[waiter.call_id] = waiter
        if partition is None or not (is_ordered or _may_be_overtaken(mode, code, args)):
            waiter.on_not_leader(0)
        elif mode in (WAIT, WAIT_AGAIN):
            self._wait(partition, waiter, _asked(code, triple, args, is_new=mode == WAIT), origin)
        elif mode == WRITE:
            command: Any = (code, *triple, *args)
            numbers = _numbers(triple) if code in TRANSACTION_CALLS else None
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
        elif not self._network.has_capacity(node):
            waiter.on_unknown()  # Do not read what cannot be sent.
        elif mode == STALE:
            partition.read_stale(code, args, waiter)
        else:
            partition.read(code, args, waiter)
            self._request_turn(partition_id)

    def _wait(
        self,
        partition: "LocalPartition",
        waiter: "_ForwardedCall",
        asked: BlockingRequest | None,
        origin: int | None,
    ) -> None:
        if asked is None:
            waiter.on_result((Reason.UNKNOWN_OP,))
            return
        waiting = self.wait_here(partition, asked, waiter)
        self._waiting.setdefault(waiter.node, {})[waiter.call_id] = _BlockedCall(
            waiting, waiter.partition_id, origin
        )
        waiting.start()
        # A call that is parked without an attempt needs ticks too, and the partition may be asleep.
        self._request_turn(partition.partition_id)

    def _end_waits_of_other_links(self, origin: int, link: NodeId) -> None:
        """The origin repeats them over its present route, if it has not done so already. Two copies
        of a call must not wait side by side: the one that gets the data may have no way back."""
        for node, calls in self._waiting.items():
            for call_id, blocked in list(calls.items()):
                if blocked.origin == origin and node != link:
                    blocked.wait.cancel()
                    self.reply(node, blocked.partition_id, call_id, UNKNOWN, 0)

    def _on_end(self, node: NodeId, message: list[object]) -> None:
        if len(message) != 3 or type(message[CALL_ID_AT]) is not int:
            raise MalformedMessageError("malformed cancellation of a blocking call")
        calls = self._waiting.get(node, {})
        waiter = self._withdrawable.get(node, {}).get(message[CALL_ID_AT])
        if waiter is not None and message[KIND_AT] == FORWARD_STOP:
            partition = self._partitions.get(waiter.partition_id)
            if partition is not None and partition.abandon(waiter):
                self._request_turn(waiter.partition_id)
        elif message[CALL_ID_AT] not in calls:
            self.transit.pass_end(node, message[CALL_ID_AT], message[KIND_AT])
        elif message[KIND_AT] == FORWARD_STOP:
            calls[message[CALL_ID_AT]].wait.stop()
        else:
            calls.pop(message[CALL_ID_AT]).wait.cancel()

    def _on_reply(self, node: NodeId, message: list[object]) -> None:
        if len(message) != 5 or type(message[CALL_ID_AT]) is not int:
            raise MalformedMessageError("malformed response to a forwarded call")
        partition_id, call_id = message[PARTITION_AT], message[CALL_ID_AT]
        kind, content = message[REPLY_KIND_AT], message[REPLY_CONTENT_AT]
        if call_id <= 0:
            if call_id:
                self.transit.pass_reply(node, call_id, kind, content)
            elif kind == ROUTES:
                self.routes.hear(node, content)
            elif kind == WORKING and type(partition_id) is int and self.on_working is not None:
                self.on_working(partition_id)
                self._on_cause(node, content)
            return
        if kind == ARGUMENTS:
            waiting = self._out_waits.get(node, {}).get(call_id)
            if waiting is not None:
                args = _as_tuple(content) if type(content) is list else ()
                if not _is_wait(waiting.code, args, is_write=waiting.is_write):
                    raise MalformedMessageError(
                        "a forwarded blocking call has an invalid wait condition"
                    )
                waiting.on_arguments(args)
            return
        call = self._take(node, call_id)
        if call is None:
            return  # The call has timed out, or was sent over an older link.
        if kind == RESULT and type(content) is list and content and type(content[STATUS_AT]) is int:
            call.on_result(_as_tuple(content))
        elif kind == NOT_LEADER and isinstance(content, int):
            call.on_not_leader(content)
        else:
            call.on_unknown()

    def _on_cause(self, node: NodeId, cause: object) -> None:
        if type(cause) is list and [type(each) for each in cause] == [int, int]:
            call = self._out.get(node, {}).get(cause[0])
            if call is not None and cause[1] >= 0 and self.on_cause is not None:
                self.on_cause(call, cause[1])

    def _take(self, node: NodeId, call_id: int) -> "Call | None":
        calls = self._out.get(node)
        if calls is None or call_id not in calls:
            calls = self._out_waits.get(node)
        return None if calls is None else calls.pop(call_id, None)

    def has_capacity(self, node: NodeId) -> bool:
        return self._network.has_capacity(node)

    def tell_arguments(
        self, node: NodeId, partition_id: int, call_id: int, args: tuple[object, ...]
    ) -> None:
        self._send(node, [FORWARD_REPLY, partition_id, call_id, ARGUMENTS, args])

    def reply(
        self,
        node: NodeId,
        partition_id: int,
        call_id: int,
        kind: int,
        content: object,
        *,
        nbytes: int = 0,
    ) -> None:
        waiting = self._waiting.get(node)
        if waiting:
            waiting.pop(call_id, None)
        withdrawable = self._withdrawable.get(node)
        if withdrawable:
            withdrawable.pop(call_id, None)
        try:
            if not self._send(node, [FORWARD_REPLY, partition_id, call_id, kind, content], nbytes):
                # If too many large messages wait, the other node asks again a little later.
                self._send(node, [FORWARD_REPLY, partition_id, call_id, UNKNOWN, 0])
        except MessageTooLargeError:
            self._send(node, [FORWARD_REPLY, partition_id, call_id, RESULT, TOO_LARGE_FOR_PEER])


class _ForwardedCall:
    """Sends the outcome of another node's call back. Implements `BlockingCallWaiter`.

    It answers over the link that the call came from, or not at all: the other node may have
    restarted since, and reused the id for another call.
    """

    __slots__ = (
        "_forwarding",
        "_losses",
        "call_id",
        "from_handler",
        "node",
        "partition_id",
        "repeatable",
    )

    def __init__(
        self, forwarding: CallForwarder, node: NodeId, partition_id: int, call_id: int
    ) -> None:
        self._forwarding = forwarding
        self.node = node
        self.partition_id = partition_id
        self.call_id = call_id
        self._losses = forwarding.losses.get(node, 0)
        self.from_handler = False
        self.repeatable = False
        """True for reads. Their responses may be dropped, as the other node then retries a little
        later."""

    @property
    def finished(self) -> bool:
        """True if the link is lost, over which the call came; the other node then retries."""
        return self._forwarding.losses.get(self.node, 0) != self._losses

    def on_result(self, result: Result) -> None:
        forwarding, node = self._forwarding, self.node
        if self.repeatable and not forwarding.has_capacity(node):
            self._reply(UNKNOWN, 0)
        elif forwarding.losses.get(node, 0) == self._losses:
            fields: Any = result  # A cast would be a call.
            has_replies = len(result) == 3 and result[MARK_AT] == REPLIES
            nbytes = sum(map(len, fields[CONTENT_AT])) if has_replies else 0
            forwarding.reply(node, self.partition_id, self.call_id, RESULT, result, nbytes=nbytes)

    def on_arguments(self, args: tuple[object, ...]) -> None:
        """Tells the other node the resolved arguments, for retries at any leader."""
        self._forwarding.tell_arguments(self.node, self.partition_id, self.call_id, args)

    def on_not_leader(self, leader: NodeId) -> None:
        self._reply(NOT_LEADER, leader)

    def on_unknown(self) -> None:
        self._reply(UNKNOWN, 0)

    def _reply(self, kind: int, content: object) -> None:
        if self.finished:
            return
        self._forwarding.reply(self.node, self.partition_id, self.call_id, kind, content)


def _may_be_overtaken(mode: int, code: int, args: tuple[object, ...]) -> bool:
    """Whether it is a write that may have come in parts, and whose session remembers any result."""
    operation = COMMANDS.get(code)
    if mode != WRITE or operation is None or operation.waits_for is not None:
        return False
    return bytes_of(args) > LARGE_BYTES // 2


def _as_tuple(items: list[object]) -> tuple[object, ...]:
    """Arguments and results are tuples, at any depth; between nodes they are lists."""
    for item in items:
        if type(item) is list:
            return tuple([_as_tuple(each) if type(each) is list else each for each in items])
    return tuple(items)


def _numbers(triple: tuple[object, ...]) -> tuple[int, int, int] | None:
    first, second, third = triple
    if type(first) is int and type(second) is int and type(third) is int:
        return first, second, third
    return None


def _asked(
    code: int, triple: tuple[object, ...], args: tuple[object, ...], *, is_new: bool
) -> BlockingRequest | None:
    """Decodes a blocking call of another node; None if this version does not know it."""
    numbers = _numbers(triple)
    if numbers is None:
        return None
    session, sequence, wait_ms = numbers
    is_write = not is_read(code, args)
    if is_write and not session:
        return None  # Each attempt of it might take something.
    if not _is_wait(code, args, is_write=is_write, head=(session, sequence, sequence)):
        return None
    wait_s = max(0, wait_ms) / 1000
    return BlockingRequest(
        code, (session, sequence, sequence), args, is_write, wait_s, is_new=is_new
    )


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
        and type(mode) is int
        and mode in MODES
        and type(code) is int
        and type(triple) is list
        and len(triple) == 3
        and type(args) is list
    )
