"""ReadIndex: linearizable reads without a log entry (Raft thesis section 6.4).

The read index is the commit index noted *before* a probe is sent. The reply must repeat the round
and the term, so a delayed reply from before another leader's election confirms nothing
(etcd-io/etcd#20418 reused a confirmation). Probes do not depend on the log, so unlike
append_entries replies they need not wait for a disk.

One round serves all waiting reads; a reply to a round also confirms every earlier one. A round asks
only as many followers as a majority needs, those that were quick last time; if they do not answer,
the next tick asks all.
"""

from collections import deque
from dataclasses import dataclass

from cluster.raft.types import NodeId

Token = int
"""The caller's id for a batch of reads."""


@dataclass(slots=True, init=False)
class ConfirmedReads:
    """Reads `tokens` may be answered once the entry `index` is applied."""

    index: int
    tokens: list[Token]

    def __init__(self, index: int, tokens: list[Token]) -> None:
        self.index = index
        self.tokens = tokens


class _ReadIndexRound:
    __slots__ = ("acks", "index", "number", "tokens")

    def __init__(self, number: int, index: int, tokens: list[Token], acks: list[NodeId]) -> None:
        self.number = number
        self.index = index
        self.tokens = tokens
        self.acks = acks


class ReadIndex:
    """Read index rounds of one group. The caller sends the probes."""

    def __init__(self, node_id: NodeId, majority: int) -> None:
        self._node_id = node_id
        self._majority = majority
        self._waiting: list[Token] = []
        """Reads that belong to no round yet. A read never joins a round that began before it
        arrived."""
        self._rounds: deque[_ReadIndexRound] = deque()
        """The rounds of leadership probes whose reads have not been released yet, oldest first.
        Each round's `acks` begin with this node, and have no duplicates."""
        self._number = 0
        """The sequence number of the latest round of leadership probes, which matches replies to
        their round. It is never reset, and no round has the number 0."""
        self._quick: tuple[NodeId, ...] = ()
        """The followers whose replies formed the quorum of the last leadership check. The next
        check probes them first."""

    def reset_acks(self, majority: int) -> None:
        """Forgets all confirmations, since the voters have changed."""
        self._majority, self._quick = majority, ()
        for current in self._rounds:
            current.acks = [self._node_id]

    def add(self, token: Token) -> None:
        self._waiting.append(token)

    @property
    def has_waiting(self) -> bool:
        return bool(self._waiting)

    @property
    def unconfirmed(self) -> int:
        """The latest round that waits for replies; 0 if there is none."""
        return self._rounds[-1].number if self._rounds else 0

    def followers_to_probe(self, connected: tuple[NodeId, ...]) -> tuple[NodeId, ...]:
        """Returns the followers to probe first when confirming leadership for a read: those of the
        last quorum if they are connected and still suffice, else all connected ones."""
        quick = self._quick
        is_enough = len(quick) + 1 == self._majority and all(peer in connected for peer in quick)
        return quick if is_enough else connected

    @property
    def has_ready(self) -> bool:
        """Whether a majority has confirmed the oldest round."""
        return bool(self._rounds) and len(self._rounds[0].acks) >= self._majority

    def start_round(self, commit_index: int) -> int:
        """Moves the waiting reads into a new round and returns its number for the probes."""
        self._number += 1
        acks = [self._node_id]
        self._rounds.append(_ReadIndexRound(self._number, commit_index, self._waiting, acks))
        self._waiting = []
        return self._number

    def confirm(self, peer: NodeId, number: int) -> None:
        """Notes that `peer` answered round `number` in this leader's term."""
        for current in self._rounds:
            if current.number > number:
                break
            if len(current.acks) < self._majority and peer not in current.acks:
                current.acks.append(peer)
                if len(current.acks) == self._majority:
                    self._quick = tuple(current.acks[1:])

    def take_ready(self) -> list[ConfirmedReads]:
        """The rounds that a majority has confirmed, oldest first."""
        ready: list[ConfirmedReads] = []
        while self.has_ready:
            first = self._rounds.popleft()
            ready.append(ConfirmedReads(first.index, first.tokens))
        return ready

    def drop_all(self) -> list[Token]:
        """Removes and returns unconfirmed reads, when leadership is lost."""
        tokens = [token for current in self._rounds for token in current.tokens] + self._waiting
        self._rounds.clear()
        self._waiting = []
        return tokens
