"""A leader's record of its followers, and the entries it sends them.

The consensus core would send without limit, move its next index back on every acknowledgement, and
resend once for every rejected append (a "reset"). Here each follower has a window of unacknowledged
bytes, an acknowledgement only moves forward, and a reset counts only if it answers a message sent
after the last accepted reset.
"""

from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from cluster.raft.follower import UNKNOWN, FollowerProgress
from cluster.raft.messages import APPEND, AppendReply, MalformedMessageError
from cluster.raft.types import InvariantBrokenError, NodeId, Outgoing

if TYPE_CHECKING:
    from cluster.raft.heartbeats import NodeHeartbeats
    from cluster.raft.membership import Membership
    from cluster.raft.timing import LatencyTracker
    from cluster.storage.group_log import GroupLog


_ENTRIES_MAX: Final = 16_384
"""Maximum entries of one message, two array items each: peers refuse longer arrays, however few
bytes they hold."""

_TURN_BYTES: Final = 512 << 10
"""The most bytes of entries sent to one follower at a time (the last message may exceed it):
reading a whole window back from disk would delay all other work. The next acknowledgement
continues."""

_QUIET_S: Final = 1.0
"""A follower counts as unresponsive when its reply is overdue by this time."""


class _AppendBatch:
    __slots__ = ("first", "last", "message", "size")

    def __init__(self, first: int, last: int, size: int, message: tuple[object, ...]) -> None:
        self.first = first
        self.last = last
        self.size = size
        self.message = message


class Replication:
    """Progress of one group's followers while this replica leads it."""

    def __init__(
        self,
        *,
        group_id: int,
        members: "Membership",
        log: "GroupLog",
        window_bytes: int,
        message_bytes: int,
        has_capacity: Callable[[NodeId], bool],
        timing: "LatencyTracker",
        history_for: Callable[[NodeId], bytes],
    ) -> None:
        self._history_for = history_for
        self._group_id = group_id
        self._log = log
        self._window_bytes = window_bytes
        self._message_bytes = message_bytes
        self._has_capacity = has_capacity
        self._members = members
        self._expected: tuple[NodeId, ...] = ()
        """Nodes that are due to get a replica. They get appends even if the configuration does not
        name them yet."""
        self._followers: dict[NodeId, FollowerProgress] = {}
        """Maps each other node to its replication progress. It covers the configuration's nodes,
        and those that are about to join it (see `expect`)."""
        self._linked: list[FollowerProgress] = []
        """The progress records of the followers whose nodes are connected."""
        self._voters: list[FollowerProgress] = []
        """The progress records of the voting followers, connected or not."""
        self._needed = 0
        """The number of followers that form a quorum with the leader: majority - 1."""
        self.connected: tuple[NodeId, ...] = ()
        """Connected nodes of the other voters, in order of preference."""
        self._sequence = 0
        """The sequence number of the latest `send`. It is not reset between terms, so a reply
        identifies its send."""
        self._now = 0.0
        self._timing = timing
        self.sync_with_members()

    def sync_with_members(self) -> None:
        """Adds and removes follower records after the configuration has changed."""
        members, known = self._members, self._followers
        numbers = {each.node: each.number for each in members.current.voters}
        self._followers = {}
        for node in members.current.nodes + self._expected:
            if node != members.own.node and node not in self._followers:
                follower = known.get(node)
                if follower is None:
                    follower = FollowerProgress(node, numbers.get(node, UNKNOWN))
                    self._begin(follower)
                self._followers[node] = follower
        self._needed = members.majority - 1
        self._sort()

    def expect(self, nodes: tuple[NodeId, ...]) -> bool:
        """Sets the nodes to replicate to even before they are in the configuration. Their replies
        reveal the replica ids under which they can be added. Returns whether the set has
        changed."""
        if nodes == self._expected:
            return False
        self._expected = nodes
        self.sync_with_members()
        return True

    def begin_term(self, now: float) -> None:
        self._now, self._followers = now, {}
        self.sync_with_members()

    def peer_connected(self, peer: NodeId) -> None:
        follower = self._followers.get(peer)
        if follower is None:
            return
        self._sort()
        # Messages in flight on the old connection are lost, but acknowledgements still count.
        follower.forget_in_flight()
        follower.resets_after = self._sequence
        follower.last_append_succeeded = follower.is_quiescent = follower.replied_on_connection = (
            False
        )
        if follower.match_index:
            follower.next_index = follower.match_index + 1

    def peer_disconnected(self, peer: NodeId) -> None:
        if peer in self._followers:
            self._sort()

    def majority_index(self, durable_index: int) -> int:
        """The last entry that the leader and enough followers have synced."""
        best = 0 if self._needed else durable_index
        if self._needed == 1:
            for follower in self._voters:
                if follower.match_index > best:
                    best = follower.match_index
            return min(best, durable_index)
        for follower in self._voters:
            index, count = min(follower.match_index, durable_index), 0
            for other in self._voters:
                if other.match_index >= index:
                    count += 1
            if index > best and count >= self._needed:
                best = index
        return best

    def update_activity(
        self, now: float, node_heartbeats: "NodeHeartbeats", *, may_quiesce: bool
    ) -> float:
        """Updates each follower's contact times and quiescence. Returns the time of the last
        contact with a quorum."""
        last, self._now = self._log.last_index, now
        for follower in self._followers.values():
            if follower.has_new_reply or follower.is_quiescent:
                follower.last_contact_at, follower.has_new_reply = now, False
            if follower.has_new_probe_reply:
                follower.probe_replied_at, follower.has_new_probe_reply = now, False
            is_done = (
                follower.last_append_succeeded
                and follower.match_index == last
                and follower.applied_index == last
            )
            follower.is_quiescent = (
                may_quiesce and is_done and node_heartbeats.is_alive(follower.node)
            )
        return self._by_majority([follower.last_contact_at for follower in self._voters])

    def on_probe_reply(self, peer: NodeId) -> None:
        follower = self._followers.get(peer)
        if follower is not None:
            follower.has_new_probe_reply = True

    @property
    def quorum_contact_at(self) -> float:
        """The time at which a quorum last replied to an append or a probe."""
        return self._by_majority(
            [max(each.last_contact_at, each.probe_replied_at) for each in self._voters]
        )

    def _by_majority(self, times: list[float]) -> float:
        if len(times) < self._needed:
            return 0.0  # Other replicas answer in their place.
        return sorted(times)[-self._needed] if self._needed else self._now

    @property
    def all_quiescent(self) -> bool:
        """Whether all connected followers are quiescent, and form a quorum with the leader."""
        return len(self.connected) >= self._needed and all(
            each.is_quiescent for each in self._linked
        )

    def unquiesce(self, peer: NodeId) -> None:
        """Resumes heartbeats to a follower whose message suggests that it has lost its leader."""
        follower = self._followers.get(peer)
        if follower is not None:
            follower.last_append_succeeded = False

    def replica_number_of(self, peer: NodeId) -> int:
        """The replica number that `peer` last reported, which tells a recreated replica from its
        predecessor on the node; UNKNOWN if the peer is disconnected or unresponsive."""
        follower = self._followers.get(peer)
        if (
            follower is None
            or not follower.replied_on_connection
            or peer not in self._members.linked
        ):
            return UNKNOWN
        if follower.has_new_reply or follower.is_quiescent:
            return follower.replica_number
        quiet_s = _QUIET_S + self._timing.commit_s(self._now)
        return (
            follower.replica_number if self._now - follower.last_contact_at < quiet_s else UNKNOWN
        )

    def counts(self, peer: NodeId) -> bool:
        """Whether the replica on node `peer` is a voter, and so counts towards a quorum."""
        follower = self._followers.get(peer)
        return follower is not None and follower.is_voter

    def match_index(self, peer: NodeId) -> int:
        follower = self._followers.get(peer)
        return 0 if follower is None else follower.match_index

    def any_lacks(self, index: int) -> bool:
        """Whether a connected follower has not acknowledged this entry."""
        return any(follower.match_index < index for follower in self._linked)

    def applied_index_of(self, peer: NodeId) -> int:
        """The last entry that `peer` has both synced and applied, by its last reply."""
        follower = self._followers.get(peer)
        return 0 if follower is None else min(follower.match_index, follower.applied_index)

    @property
    def all_replied_in_term(self) -> bool:
        """Whether every follower has replied since this replica became leader, so that none is in a
        later term."""
        return all(follower.replied_in_term for follower in self._followers.values())

    @property
    def needing_snapshot(self) -> list[NodeId]:
        """Connected followers that need a snapshot, as the log no longer has their next entry. By
        its reply, each has accepted this leader's history."""
        return [it.node for it in self._linked if it.needs_snapshot and it.replied_on_connection]

    def has_more(self, peer: NodeId) -> bool:
        """Whether `peer` needs a snapshot, or entries that have not been sent yet."""
        follower = self._followers.get(peer)
        if follower is None:
            return False
        return follower.needs_snapshot or follower.next_index <= self._log.last_index

    def on_reply(self, peer: NodeId, reply: AppendReply, replica_number: int) -> None:
        """Handles a follower's append reply of the current term. A changed `replica_number` means
        that the follower was recreated, so its progress starts over.

        Raises MalformedMessageError for a reply that only a follower with a lost log can send. Such
        a follower must not be counted again, and must not stop its leader either.
        """
        follower = self._followers.get(peer)
        if follower is None:
            return
        if replica_number != follower.replica_number:
            follower.replica_number = replica_number
            self._begin(follower)
            follower.resets_after = reply.sequence - 1
            self._sort()
        follower.replied_in_term = follower.replied_on_connection = True
        follower.applied_index = reply.applied_index
        index = reply.next_index - 1
        if reply.success:
            if index > self._log.last_index:
                raise MalformedMessageError(
                    f"node {peer} acknowledges entry {index} of a log that ends at"
                    f" {self._log.last_index}"
                )
            self._acknowledge(follower, index)
        elif self._is_reset(follower, reply):
            if index < follower.match_index:
                raise MalformedMessageError(
                    f"node {peer} had synced entry {follower.match_index} and now asks for"
                    f" {reply.next_index}: its disk lost acknowledged entries"
                )
            self._rewind_next_index(follower, reply.next_index)
        follower.has_new_reply, follower.last_append_succeeded = True, reply.success

    def on_progress(self, peer: NodeId, reply: AppendReply) -> None:
        """Handles an append reply from a replica of an old release that is recovering from a lost
        disk (`legacy_repair.py`). Replication to it continues, but it does not count towards a
        quorum."""
        follower = self._followers.get(peer)
        if follower is None:
            return
        follower.replied_in_term = follower.replied_on_connection = True
        follower.match_index = 0
        if reply.success:
            self._received(follower, reply.next_index - 1)
        elif self._is_reset(follower, reply):
            self._rewind_next_index(follower, reply.next_index)

    def send(self, commit: int, term: int, *, heartbeat: bool) -> list[Outgoing]:
        """All messages that may be sent now: new entries within the windows, and heartbeats.

        Followers with the same next entry get the same message object.
        """
        outgoing: list[Outgoing] = []
        shared: list[_AppendBatch] = []
        self._sequence += 1
        for follower in self._linked:
            if not heartbeat and follower.next_index > self._log.last_index:
                continue
            peer = follower.node
            history = b"" if follower.replied_on_connection else self._history_for(peer)
            last_index = (
                self._log.last_index
                if follower.is_voter
                else self._last_index_for_learners(commit, term)
            )
            due = heartbeat and not follower.is_quiescent
            sent = 0
            if follower.next_index <= self._log.base_index:
                follower.needs_snapshot = follower.replica_number != UNKNOWN
                follower.next_index = self._log.base_index + 1
                follower.forget_in_flight()
            # All groups share the connection: without capacity, a later acknowledgement or tick
            # continues.
            while (
                follower.next_index <= last_index
                and not follower.needs_snapshot
                and follower.replica_number != UNKNOWN
                and follower.in_flight_bytes < self._window_bytes
                and sent < _TURN_BYTES
                and self._has_capacity(peer)
            ):
                batch = self._batch(shared, follower.next_index, last_index, commit, term)
                outgoing.append((peer, (*batch.message, history) if history else batch.message))
                follower.in_flight.append((batch.last, batch.size))
                follower.in_flight_bytes += batch.size
                sent += batch.size
                follower.next_index = batch.last + 1
                due = False
            if due:
                message = self._encode(follower.next_index, [], commit, term)
                outgoing.append((peer, (*message, history) if history else message))
        return outgoing

    def _last_index_for_learners(self, commit: int, term: int) -> int:
        """The last index to send to a learner: the commit index, until this leader's term and
        configuration are committed. A candidate with another configuration may need the learner's
        vote, which a learner with a longer log would refuse without ever campaigning itself."""
        is_settled = commit >= self._members.current.entry and self._log.term_at(commit) == term
        return self._log.last_index if is_settled else commit

    def _begin(self, follower: FollowerProgress) -> None:
        follower.begin(self._log.last_index + 1, self._now, self._sequence)

    def _sort(self) -> None:
        members, followers = self._members, self._followers.values()
        self._linked = [each for each in followers if each.node in members.linked]
        for follower in followers:
            follower.is_voter = members.counts(follower.node, follower.replica_number)
        self._voters = [each for each in followers if each.is_voter]
        self.connected = tuple([node for node in members.peers if node in members.linked])

    def _batch(
        self, shared: list[_AppendBatch], first: int, end: int, commit: int, term: int
    ) -> _AppendBatch:
        for batch in shared:
            if batch.first == first and batch.last <= end:
                return batch
        stop = min(end + 1, first + _ENTRIES_MAX)
        flat: list[object] = []
        size = 0
        for entry in self._log.entries(first, stop, self._message_bytes):
            flat.append(entry.term)
            flat.append(entry.data)
            size += len(entry.data)
        last = first + len(flat) // 2 - 1
        shared.append(_AppendBatch(first, last, size, self._encode(first, flat, commit, term)))
        return shared[-1]

    def _encode(self, first: int, flat: list[object], commit: int, term: int) -> tuple[object, ...]:
        previous_term = self._log.term_at(first - 1)
        if previous_term is None:
            raise InvariantBrokenError(
                f"entry {first - 1}, which a follower needs, is not in the leader's log"
            )
        return APPEND, self._group_id, term, self._sequence, commit, first - 1, previous_term, flat

    def _acknowledge(self, follower: FollowerProgress, index: int) -> None:
        if index > follower.match_index:
            follower.match_index = index
        self._received(follower, index)

    def _received(self, follower: FollowerProgress, index: int) -> None:
        if index >= self._log.base_index:
            follower.needs_snapshot = False
        if index >= follower.next_index:
            follower.next_index = min(index, self._log.last_index) + 1
        in_flight = follower.in_flight
        while in_flight and in_flight[0][0] <= index:
            follower.in_flight_bytes -= in_flight.popleft()[1]

    def _is_reset(self, follower: FollowerProgress, reply: AppendReply) -> bool:
        return reply.reset and reply.sequence > follower.resets_after

    def _rewind_next_index(self, follower: FollowerProgress, next_index: int) -> None:
        # The log's first entry is the same everywhere, so never go back below it.
        least = max(self._log.base_index, 1) + 1
        follower.next_index = min(max(next_index, least), self._log.last_index + 1)
        follower.needs_snapshot = next_index <= self._log.base_index
        follower.resets_after = self._sequence
        follower.forget_in_flight()
