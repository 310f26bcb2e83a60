"""Sends calls to the leaders of their partitions, and retries them after a change of leader."""

from collections.abc import Callable, Mapping
from functools import partial
from random import Random
from typing import TYPE_CHECKING, Any, Final, cast

from cluster.gate import refusals
from cluster.partition.transactions import TRANSACTION_CALLS, TXN_COMMIT_ASKED
from cluster.peers.network import MessageTooLargeError
from cluster.primitives.sizes import bytes_of, large_read_bytes
from cluster.primitives.table import CONSUMES
from cluster.raft.types import NodeId
from cluster.routing.calls import Call, CallOwner, Outcome
from cluster.routing.deadline_extension import DeadlineExtension
from cluster.routing.deadlines import CallDeadlines
from cluster.routing.leader_wait import BlockingCallWaiter, BlockingRequest, LeaderBlockingCall
from cluster.routing.messages import TOO_LARGE_FOR_PEER
from cluster.routing.node_sessions import BlockingCallSessions, NodeSession, has_exclusive_session
from cluster.routing.parked import ParkedCalls
from cluster.routing.reachability import Reachability
from cluster.state.commands import OPEN_SESSION
from flo.wire.messages.redis import REDIS_READ
from flo.wire.status import Refusal

if TYPE_CHECKING:
    from cluster.config.node import Limits
    from cluster.control.topology import Topology
    from cluster.gate.admission import AdmissionControl
    from cluster.routing.forwarding import CallForwarder
    from cluster.routing.partitions import LocalPartition
    from cluster.util.clock import Clock
    from flo.wire.messages.core import CallContext

_MARGIN_S: Final = 0.1
_REDIRECTS_MAX: Final = 3
_RETRIES, _RETRIES_PER_TICK = 4096, 256
"""How many parked calls of one partition are retried at once after news, and per tick. Without a
leader, or without capacity on the link to it, all of them would only be parked again."""
_ALONE_MAX_S: Final = 1.0
"""How long a call waits here for a leader while this node cannot reach a majority of the replicas.
The others may have elected one, which the client can reach."""
_PARKED_MAX: Final = 1024
"""Limit on the calls of one partition that are parked because the link to its leader is busy."""


class Dispatcher(CallOwner):
    """Routes all unanswered calls of this node's clients."""

    def __init__(
        self,
        *,
        topology: "Topology",
        partitions: "Mapping[int, LocalPartition]",
        forwarding: "CallForwarder",
        clock: "Clock",
        rng: Random,
        limits: "Limits",
        admission: "AdmissionControl",
        request_timeout_ms: int,
        request_turn: Callable[[int], None],
    ) -> None:
        self._node_id = topology.node_id
        replicas = topology.groups
        self._reach = Reachability(
            self._node_id, replicas, forwarding.is_connected, forwarding.routes
        )
        self._partitions = partitions
        self._forwarding = forwarding
        forwarding.wait_here = self.wait_here
        self.clock = clock
        self._peer_calls_max = limits.peer_calls_max
        self._admission = admission
        self.timeout_s = request_timeout_ms / 1000
        self.deadline_extension = deadline_extension = DeadlineExtension(
            partitions, forwarding.tell_working, self.timeout_s
        )
        forwarding.on_working = lambda partition: deadline_extension.hear(
            partition, clock.monotonic()
        )
        forwarding.on_cause = lambda call, at: deadline_extension.note_cause(
            call, at, clock.monotonic()
        )
        self._request_turn = request_turn
        self.on_tick: list[Callable[[float], None]] = []
        self._hints: dict[int, NodeId] = dict.fromkeys(replicas, 0)
        self._parked = ParkedCalls()
        self._deadlines = CallDeadlines()
        self._is_stopping = False

        def make(partition: int) -> NodeSession:
            return NodeSession(partition, rng, self._open_session)

        self._sessions = {number: make(number) for number in replicas}
        self._wait_sessions = {
            number: BlockingCallSessions(partial(make, number)) for number in replicas
        }

    # --- entry points ---

    def write(
        self,
        partition: int,
        code: int,
        args: tuple[object, ...],
        context: "CallContext | None",
        done: Callable[[Outcome], None],
        *,
        wait_s: float = 0.0,
    ) -> Call | None:
        """Runs a command exactly once, or answers that it did not run, or that it may have run.

        Returns the call if it is still unanswered. A call that may block, for at most `wait_s`
        seconds, needs a session for itself: in a shared one, the results of all later commands
        would have to be kept meanwhile. It gets one of this node, unless Flo's client has sent one.
        """
        size = bytes_of(args)
        call = self._call(partition, code, args, context, done, size=size, wait_s=wait_s)
        if call is None:
            return None
        call.is_write = True
        call.from_handler = context is not None and context.from_handler
        if self._is_stopping and self._turn_away(call):
            return None
        # Session 0 means no session: the command would run again with each retry.
        if wait_s and not has_exclusive_session(context):
            session = self._wait_sessions[partition].take(self.clock.monotonic())
        elif context is not None and context.session and context.sequence is not None:
            call.session, call.sequence = context.session, context.sequence
            call.floor = context.floor or context.sequence
            session = None
        else:
            session = self._sessions[partition]
        if session is not None and not session.assign(call):
            return call
        self.try_now(call)
        return None if call.finished else call

    def read(
        self,
        partition: int,
        code: int,
        args: tuple[object, ...],
        context: "CallContext | None",
        done: Callable[[Outcome], None],
        *,
        wait_s: float = 0.0,
    ) -> Call | None:
        """Runs a linearizable read, or reads from the local replica if the context allows stale
        data.

        Returns the call if it is still unanswered.
        """
        size = large_read_bytes(args) if code == REDIS_READ else 0
        call = self._call(partition, code, args, context, done, size=size, wait_s=wait_s)
        if call is None:
            return None
        if self._is_stopping and self._turn_away(call):
            return None
        call.stale = not wait_s and context is not None and context.stale
        self.try_now(call)
        return None if call.finished else call

    def wait_here(
        self, partition: "LocalPartition", asked: BlockingRequest, waiter: BlockingCallWaiter
    ) -> LeaderBlockingCall:
        """Creates a blocking call at this node's replica, for a client of this node or for another
        node. The caller must start it."""
        now = self.clock.monotonic()
        return LeaderBlockingCall(
            partition, asked, waiter, now=now, request_turn=self._request_turn
        )

    def open_session(
        self,
        partition: int,
        token: int,
        context: "CallContext | None",
        done: Callable[[Outcome], None],
    ) -> None:
        """Registers a session for a client; the same token always gets the same session."""
        call = self._call(partition, OPEN_SESSION, (token,), context, done)
        if call is not None:
            call.is_write = True
            self.try_now(call)

    # --- cluster events ---

    def leader_changed(self, partition: int, leader: NodeId) -> None:
        """Notes the leader that this node's replica knows now (0 for none), and retries parked
        calls."""
        if leader:
            for node in sorted(self._reach.silent - {leader}):
                calls = self._forwarding.calls_at(node)
                self._recall([call for call in calls if call.partition == partition])
        self._hints[partition] = leader
        if leader:
            self._unpark(partition)

    def hear_leader(self, node: NodeId, terms: Mapping[int, int]) -> None:
        """Notes the partitions that a node leads by its node heartbeat, where no replica here
        knows."""
        for partition in self._reach.newly_led(terms):
            local = self._partitions.get(partition)
            if local is None or not local.serves:
                self.leader_changed(partition, node)

    def note_silent(self, nodes: set[NodeId]) -> None:
        """Forwards nothing to these nodes for now, and takes nothing for them. The calls that one
        has stay there while it leads as far as this node knows: it may only be slow."""
        for node in sorted(nodes):
            self._forwarding.peer_silent(node)
        if nodes != self._reach.silent:
            self._reach.silent = nodes
            self._leave_silent()

    def note_transfer(self, node: NodeId) -> None:
        """Notes that a part of a large message has come from a node, or reached it."""
        self.deadline_extension.note_transfer(node, self.clock.monotonic())

    def peer_changed(self) -> None:
        """Retries parked calls: a peer has come or gone, so there may be a route for them."""
        for partition in sorted(self._parked.calls):
            self._unpark(partition)

    def tick(self) -> None:
        """Ends calls whose deadline has passed, and retries parked ones."""
        now = self.clock.monotonic()
        for listener in self.on_tick:
            listener(now)
        self.deadline_extension.tick(now)
        self._deadlines.expire(now, self.deadline_extension.deadline_of)
        self._follow_routes(now)
        for partition in sorted(self._parked.calls):
            self._unpark(partition, _RETRIES_PER_TICK)
            if self._reach.is_cut_off(partition):
                self._parked.send_back(partition, now, self._consumes)

    @property
    def reach(self) -> Reachability:
        return self._reach

    @property
    def has_parked(self) -> bool:
        return bool(self._parked.calls)

    def calls_under_way(self) -> list[Call]:
        """The unanswered calls that do not block."""
        return [call for call in self._deadlines.calls() if not call.waits]

    def end_calls(self) -> None:
        """Ends all calls as if their deadlines had passed."""
        for call in self._deadlines.calls():
            call.expire()

    def send_away(self) -> None:
        """Call it when this node stops; see `Call.send_away`. It also applies to later calls."""
        self._is_stopping = True
        for call in self._deadlines.calls():
            call.send_away()

    def answerable_calls(self) -> list[Call]:
        """The unanswered calls that wait neither for data nor for nodes that are unreachable."""
        calls = [call for call in self._deadlines.calls() if not call.wait_until]
        return [call for call in calls if not self._reach.is_cut_off(call.partition)]

    def leader_of(self, partition: int) -> NodeId:
        """The leader as far as this node knows, 0 if unknown."""
        local = self._partitions.get(partition)
        if local is not None and not local.is_stopped and local.group.leader:
            return local.group.leader
        return self._hints[partition]

    # --- one call ---

    def now(self) -> float:
        return self.clock.monotonic()

    def hurry(self, call: Call) -> None:
        self._deadlines.set(call, min(call.deadline, self.clock.monotonic() + self.timeout_s))

    def withdraw(self, call: Call) -> None:
        """Has a Redis call refused if it is not proposed yet, or is a long read. Otherwise it gets
        its usual answer."""
        if call.finished or call.ambiguous or self._forwarding.withdraw(call):
            return
        local = self._partitions.get(call.partition)
        if call.is_write and not call.in_progress:  # It waits for a session or a route.
            call.finish(refusals.CLIENT_LEFT)
        elif local is not None and local.abandon(call):
            self._request_turn(call.partition)

    def stop_elsewhere(self, call: Call) -> None:
        self._forwarding.stop(call)

    def try_again(self, call: Call, leader: NodeId) -> None:
        self._hints[call.partition] = leader
        call.redirects += 1
        if leader and leader != self._node_id and call.redirects <= _REDIRECTS_MAX:
            self._forward(call, leader)
        else:
            # All nodes may have outdated knowledge: wait for news or the next tick.
            self._parked.add(call)

    def renew_session(self, call: Call) -> None:
        session = cast(NodeSession, call.node_session)
        session.lost(call.session)
        call.session = 0
        if session.assign(call):
            self.try_now(call)

    def timeout_refusal(self, call: Call) -> Refusal:
        if call.is_write and (call.ambiguous or call.in_progress):
            return refusals.no_answer_in_time(call.partition)
        return self._reach.why_unanswered(call.partition, self.leader_of(call.partition))

    def forget(self, call: Call) -> None:
        self._admission.release(call.size, blocked=call.waits)
        if call.bucket is not None:
            call.bucket.remove(call)
        if call.waits_here is not None:
            call.waits_here.cancel()
            call.waits_here = None
        elif call.in_progress and call.forwarded_to:
            self._forwarding.forget(call)
        session, call.node_session = call.node_session, None
        if session is None:
            return
        if call.session:
            session.answered(call.session, call.sequence)
        else:
            session.withdraw(call)
        if call.waits:
            self._wait_sessions[call.partition].give_back(session)

    def _call(
        self,
        partition: int,
        code: int,
        args: tuple[object, ...],
        context: "CallContext | None",
        done: Callable[[Outcome], None],
        *,
        size: int = 0,
        wait_s: float = 0.0,
    ) -> Call | None:
        refusal = self._admission.admit(size, blocks=wait_s > 0)
        if refusal is not None:
            done(refusal)
            return None
        call = Call(self, partition, code, args, done)
        call.size = size
        now = self.clock.monotonic()
        timeout_s = self.timeout_s + wait_s
        if context is not None and context.deadline_ms is not None:
            # The client's deadline covers the whole call, including the time it blocks.
            timeout_s = min(context.deadline_ms / 1000, 10 * self.timeout_s + wait_s)
            # Clients that send deadlines try again, at another node.
            call.alone_until = now + _ALONE_MAX_S
        self._deadlines.set(call, now + timeout_s)
        if wait_s:
            call.waits = True
            call.may_wait_elsewhere = context is not None and context.pings
            # The result, or the end of the wait, must arrive before the deadline.
            call.wait_until = now + min(wait_s, timeout_s - min(_MARGIN_S, timeout_s / 10))
        return call

    def _turn_away(self, call: Call) -> bool:
        call.send_away()
        return call.finished

    def try_now(self, call: Call) -> None:
        """Submits a call here, or forwards it to another node."""
        partition = call.partition
        local = self._partitions.get(partition)
        if local is None or not local.serves:
            self._forward(call, self._reach.elsewhere(partition, self._hints[partition]))
        elif call.stale:
            local.read_stale(call.code, call.args, call)
        elif local.group.is_leader:
            self._submit(local, call)
        elif self._reach.needs_relay(partition):
            self._forward(call, self._reach.elsewhere(partition, self._hints[partition]))
        else:
            self._forward(call, local.group.leader or self._hints[partition])

    def _forward(self, call: Call, leader: NodeId) -> None:
        peer = 0 if leader in (0, self._node_id) else self._reach.next_hop(leader)
        if not peer:
            self._parked.add(call)
            return
        try:
            is_sent = self._forwarding.calls_to(peer) < self._peer_calls_max and (
                self._forwarding.forward(call, peer, 0 if peer == leader else leader)
            )
        except MessageTooLargeError:
            call.on_result(TOO_LARGE_FOR_PEER)
            return
        if is_sent:
            call.in_progress = True
        elif self._parked.count(call.partition) < _PARKED_MAX:
            self._parked.add(call)
        else:
            busy = refusals.leader_busy(call.partition, leader)
            call.finish(call.refusal(busy.reason, busy.message))

    def _submit(self, local: "LocalPartition", call: Call) -> None:
        if call.code in TRANSACTION_CALLS:
            # The other ones run in memory at the moment they are answered, never after the call has
            # ended.
            call.in_progress = call.code == TXN_COMMIT_ASKED
            local.transact(call.code, (call.session, call.sequence, call.floor), call.args, call)
        elif call.is_write and not local.group.accepts_proposals:
            self._parked.add(call)
            return
        elif call.wait_until:
            self._wait(local, call)
        elif call.is_write:
            head: tuple[object, ...] = (call.code, call.session, call.sequence, call.floor)
            command: Any = head + call.args  # A cast would be a call.
            call.in_progress = True
            local.submit(command, call.size, call)
        else:
            local.read(call.code, call.args, call)
        self._request_turn(call.partition)

    def _wait(self, local: "LocalPartition", call: Call) -> None:
        call.in_progress = True
        call.waits_here = self.wait_here(local, call.asked(self.clock.monotonic()), call)
        call.waits_here.start()

    def _follows(self, partition: int, node: NodeId) -> bool:
        """Whether a replica here will learn who leads after `node`, and knows nobody yet."""
        local = self._partitions.get(partition)
        if local is None or self._reach.needs_relay(partition):
            return False
        return local.serves and local.group.leader in (0, node)

    def _leave_silent(self) -> None:
        """Retries parked calls, and those at a silent node whose successor would go unnoticed."""
        for node in sorted(self._reach.silent):
            calls = self._forwarding.calls_at(node)
            self._recall([call for call in calls if not self._follows(call.partition, node)])
        self.peer_changed()

    def _consumes(self, call: Call) -> bool:
        """Whether the call may have taken something for good; true if no replica here can tell."""
        consumes, local = CONSUMES.get(call.code), self._partitions.get(call.partition)
        if consumes is None:
            return False
        return local is None or local.read_applied(partial(consumes, call.args)) is not False

    def _follow_routes(self, now: float) -> None:
        """Takes back the calls whose route has got a successor, or has ended."""
        routes, reach = self._forwarding.routes, self._reach
        former = routes.relays
        # With outdated keys, this node would hide from the origin that it has missed a change too.
        if not routes.update(now, reach.answers, may_relay=not self._admission.gate.is_behind):
            return
        for target in sorted({*former, *routes.relays}):
            relay = former.get(target, 0)
            if relay != routes.relays.get(target, 0) and not reach.answers(target):
                calls = self._forwarding.calls_at(relay or target)
                self._recall([call for call in calls if call.relayed_to == (relay and target)])
        self._leave_silent()

    def _recall(self, calls: list[Call]) -> None:
        """Parks forwarded calls as "may have run". Late responses find no call."""
        for call in calls:
            if call.dispatcher is self:  # Others, as those of a backup, are for that very node.
                self._forwarding.forget(call)
                call.on_unknown()

    def _unpark(self, partition: int, most: int = _RETRIES) -> None:
        """Retries the oldest parked calls."""
        for call in self._parked.take(partition, most):
            if not call.finished:
                call.redirects = 0
                self.try_now(call)

    def _open_session(self, session: NodeSession, token: int) -> None:
        def done(outcome: Outcome) -> None:
            if isinstance(outcome, Refusal) or outcome[0] != 0:
                session.refuse_waiting(outcome)
                return
            calls = session.opened(cast(int, outcome[1]), self.clock.monotonic())
            if not calls and session is not self._sessions[session.partition]:
                self._wait_sessions[session.partition].give_back(session)
            for call in calls:
                if not call.finished and session.assign(call):
                    self.try_now(call)

        self.open_session(session.partition, token, None, done)
