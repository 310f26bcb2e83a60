"""Asks this node and all connected ones the same question, outside the log and at most once.

Every node takes the questions of one requester in their order. Redis clients publish this way.
"""

from __future__ import annotations

import logging
from collections import deque
from typing import TYPE_CHECKING, Final, TypeAlias, cast

from cluster.levels import SCRIPTS
from cluster.raft.messages import MalformedMessageError
from cluster.raft.timing import LatencyTracker
from cluster.state.packing import pack, unpack

if TYPE_CHECKING:
    from collections.abc import Callable, Generator

    from cluster.control.devices import NodeEnvironment
    from cluster.raft.types import NodeId
    from cluster.util.clock import Clock

logger = logging.getLogger("flo.node")

QUESTION: Final = 50
ANSWER: Final = 51
"""Kinds of peer messages: `[kind, number of the question, packed content]`."""

PATIENCE_S: Final = 0.1
"""How long a response may take, beyond the round trip."""
WINDOW_BYTES: Final = 1 << 20
"""Of the questions that a peer has not answered. It leaves Raft most of the link's capacity, and
bounds what the peer must hold."""
BACKLOG_BYTES_MAX: Final = 32 << 20
"""Of the questions that wait for one node; further ones do not reach it."""
WORK_PER_PASS: Final = 2000
"""In a pass of the event loop. The unit is a short message for one client."""
_BYTES_PER_S: Final = 2 << 20
"""What is expected of a link for a question that is longer than the window."""
_QUESTION_BYTES: Final = 512
"""What a question takes in memory beside its content."""
_SHORT_BYTES: Final = 4096
"""The window bounds answers that exceed their question by less than this."""

Parts: TypeAlias = tuple[object, ...]
Work: TypeAlias = "Generator[int, None, Parts]"
"""Yields how much it has worked, and returns the response."""


class BroadcastQuery:
    """One question, which carries this many `messages`, and its responses so far."""

    __slots__ = ("answers", "asked_at", "awaited", "messages", "nbytes", "number", "on_done")

    def __init__(self, number: int, nbytes: int, messages: int, asked_at: float) -> None:
        self.number = number
        self.nbytes = nbytes
        self.messages = messages
        self.asked_at = asked_at
        self.answers: list[Parts] = []
        self.awaited: set[_BroadcastPeer] = set()
        self.on_done: Callable[[], None] | None = None
        """Called when nothing is `awaited` any more."""

    def go_without(self, node: _BroadcastPeer) -> None:
        self.awaited.discard(node)
        on_done = self.on_done
        if not self.awaited and on_done is not None:
            self.on_done = None
            on_done()


class _BroadcastPeer:
    """A peer for the time of one connection, or this node with the id 0."""

    __slots__ = ("asked", "asked_bytes", "id", "is_silent", "unsent", "unsent_bytes")

    def __init__(self, node_id: NodeId) -> None:
        self.id = node_id
        self.unsent: deque[tuple[BroadcastQuery, bytes]] = deque()
        self.unsent_bytes = 0
        self.asked: deque[BroadcastQuery] = deque()
        self.asked_bytes = 0
        self.is_silent = False
        """It has missed a question's time, and answered nothing since: nobody waits for it."""


class _QueuedQuery:
    __slots__ = ("nbytes", "number", "requester", "work")

    def __init__(self, requester: _BroadcastPeer, number: int, nbytes: int, work: Work) -> None:
        self.requester = requester
        self.number = number
        self.nbytes = nbytes
        self.work = work


def _know_nothing(_question: Parts) -> Work:
    yield 1
    return ()


class QueryBroadcaster:
    """`serve` answers the questions. Without `devices` there are no peers, and work has no pauses.
    Call `tick` often."""

    def __init__(self, clock: Clock, timing: LatencyTracker | None = None) -> None:
        self._timing = timing or LatencyTracker()
        self.serve: Callable[[Parts], Work] = _know_nothing
        self.devices: NodeEnvironment | None = None
        self.dropped = {"backlog": 0, "peer": 0, "subscriber": 0}
        """Messages, by the reason."""
        self._clock = clock
        self._own = _BroadcastPeer(0)
        self._peers: dict[NodeId, _BroadcastPeer] = {}
        self._polls: deque[BroadcastQuery] = deque()
        """Those that may wait for peers, the oldest first."""
        self._asked = 0
        self._jobs: deque[_QueuedQuery] = deque()
        self._worked = 0
        self._is_working = False
        self._is_scheduled = False

    def ask(self, question: Parts, messages: int = 0) -> BroadcastQuery:
        """The poll may be complete at once. A response that is missing or late is left out."""
        packed, own = pack(question), self._own
        self._asked += 1
        poll = BroadcastQuery(
            self._asked, len(packed) + _QUESTION_BYTES, messages, self._clock.monotonic()
        )
        nbytes = min(poll.nbytes, WINDOW_BYTES)  # So that the largest transaction fits.
        poll.asked_at += (poll.nbytes - nbytes) / _BYTES_PER_S
        for peer in self._peers.values():
            if peer.unsent_bytes + nbytes > BACKLOG_BYTES_MAX:
                self.dropped["peer"] += messages
                continue
            peer.unsent.append((poll, packed))
            peer.unsent_bytes += poll.nbytes
            self._send_more(peer)
            if not peer.is_silent:
                poll.awaited.add(peer)
        if poll.awaited:
            self._polls.append(poll)
        if own.asked_bytes + nbytes > BACKLOG_BYTES_MAX:
            self.dropped["backlog"] += messages
        else:
            poll.awaited.add(own)
            own.asked.append(poll)
            own.asked_bytes += poll.nbytes
            self._jobs.append(_QueuedQuery(own, poll.number, len(packed), self.serve(question)))
        self._work()
        return poll

    def tick(self, now: float) -> None:
        polls = self._polls
        while polls and polls[0].asked_at + PATIENCE_S + self._timing.round_trip_s <= now:
            poll = polls.popleft()
            for node in poll.awaited - {self._own}:
                node.is_silent = True
                poll.go_without(node)

    # --- peers ---

    def connected(self, node_id: NodeId, level: int) -> None:
        if level >= SCRIPTS and self.devices is not None:
            self._peers[node_id] = _BroadcastPeer(node_id)

    def disconnected(self, node_id: NodeId) -> None:
        peer = self._peers.pop(node_id, None)
        if peer is not None:
            unsent = [poll for poll, _ in peer.unsent]
            self.dropped["peer"] += sum([poll.messages for poll in unsent])
            for poll in [*peer.asked, *unsent]:
                poll.go_without(peer)

    def receive(self, node_id: NodeId, message: list[object]) -> None:
        """Handles a `QUESTION` or an `ANSWER`. Raises MalformedMessageError."""
        peer = self._peers.get(node_id)
        if peer is None or [type(each) for each in message] != [int, int, bytes]:
            raise MalformedMessageError("unexpected broadcast request or response")
        number, packed = cast(int, message[1]), cast(bytes, message[2])
        parts = _parts_of(packed)
        if message[0] == QUESTION:
            self._jobs.append(_QueuedQuery(peer, number, len(packed), self.serve(parts)))
            self._work()
        else:
            peer.is_silent = False
            self._answered(peer, number, parts)
            self._send_more(peer)

    def _send_more(self, peer: _BroadcastPeer) -> None:
        while peer.unsent and peer.asked_bytes < WINDOW_BYTES:
            poll, packed = peer.unsent.popleft()
            peer.unsent_bytes -= poll.nbytes
            if self._send(peer, [QUESTION, poll.number, packed]):
                peer.asked.append(poll)
                peer.asked_bytes += poll.nbytes
            else:  # Too many large messages wait. No response would ever free its place.
                self.dropped["peer"] += poll.messages

    def _send(self, peer: _BroadcastPeer, message: list[object]) -> bool:
        assert self.devices is not None, "cannot send to peers without a peer network"
        is_sent = self.devices.network.send(peer.id, message)
        self._schedule()
        return is_sent

    def _answered(self, node: _BroadcastPeer, number: int, answer: Parts) -> None:
        while node.asked and node.asked[0].number <= number:
            poll = node.asked.popleft()
            node.asked_bytes -= poll.nbytes
            if answer and poll.number == number and node in poll.awaited:
                poll.answers.append(answer)
            poll.go_without(node)
        while self._polls and not self._polls[0].awaited:
            self._polls.popleft()

    # --- answering, a share in each pass of the event loop ---

    def _work(self) -> None:
        if self._is_working:
            return  # A response has made its client ask again.
        self._is_working = True
        try:
            while self._jobs and (self._worked < WORK_PER_PASS or self.devices is None):
                answer = self._advance(self._jobs[0])
                if answer is not None:
                    self._finish(self._jobs.popleft(), answer)
        finally:
            self._is_working = False
            self._schedule()

    def _advance(self, job: _QueuedQuery) -> Parts | None:
        """Returns the response when the job is done."""
        try:
            # Compiled, `next` would drop the value of the end.
            self._worked += job.work.__next__()
        except StopIteration as end:
            answer: Parts = end.value
            return answer
        except (ValueError, TypeError, IndexError):
            logger.exception("failed to handle a broadcast request from node %d", job.requester.id)
            return ()
        return None

    def _finish(self, job: _QueuedQuery, answer: Parts) -> None:
        requester = job.requester
        if requester is self._own:
            self._answered(requester, job.number, answer)
        elif self.devices is not None and self._peers.get(requester.id) is requester:
            packed = pack(answer)
            is_long = len(packed) > job.nbytes + _SHORT_BYTES
            if is_long and not self.devices.network.has_capacity(requester.id):
                packed = pack(())
            self._send(requester, [ANSWER, job.number, packed])

    def _schedule(self) -> None:
        if not self._is_scheduled and self.devices is not None:
            self._is_scheduled = True
            self.devices.call_soon(self._next_pass)

    def _next_pass(self) -> None:
        assert self.devices is not None, "a scheduled broadcast task requires a scheduler"
        self._is_scheduled, self._worked = False, 0
        self.devices.network.flush()
        if self._jobs:
            self._work()


def _parts_of(packed: bytes) -> Parts:
    try:
        parts = unpack(packed)
    except (ValueError, TypeError):
        parts = None
    if type(parts) is not tuple:
        raise MalformedMessageError("a broadcast request or response is not an array")
    return cast("Parts", parts)
