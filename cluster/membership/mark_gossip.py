"""Nodes remember how far each other's logs have been synced, and so detect an old copy of a data
directory (`cluster/storage/log_marks.py`).

    [MARKS, [incarnation, start id, first batch, last batch, address, batch of the move], ...]

The first message on a link has all marks that its sender knows, its own first, which ends with two
lists: its marks at former addresses, and those of its unconfirmed starts. So both nodes learn that
one of them has lost entries, or is a clone, before they handle any other message.
"""

from __future__ import annotations

import logging
from math import inf
from typing import TYPE_CHECKING, Final

from cluster.membership.duplicates import CLONE_ADVICE, Arrival, judge_arrival
from cluster.raft.heartbeats import NODE_HEARTBEAT_S
from cluster.raft.messages import MalformedMessageError
from cluster.storage.log_marks import PEERS_MAX, WalSyncPosition

if TYPE_CHECKING:
    from collections.abc import Callable
    from concurrent.futures import Future

    from cluster.control.devices import NodeEnvironment
    from cluster.control.topology import Topology
    from cluster.raft.types import NodeId
    from cluster.storage.log_marks import WalSyncPositions

logger = logging.getLogger("flo.node")

MARKS: Final = 54
SINCE_LEVEL: Final = 20
WAIT_S: Final = 1.5
"""How long a restarted node waits for the other peers, from the first one on, before it takes part
in elections. Running nodes dial at least once a second."""
COPY_WAIT_S: Final = 30.0
"""The same if its directory is a copy."""
SYNC_EVERY_S: Final = 5.0
_INCARNATION_BYTES: Final = 16


class SyncPositionGossip:
    """Create it before the log is written. Call `tick` often."""

    def __init__(
        self,
        marks: WalSyncPositions,
        incarnation: str,
        start_id: int,
        topology: Topology,
        devices: NodeEnvironment,
    ) -> None:
        self._marks = marks
        self._topology = topology
        self._devices = devices
        self._own = WalSyncPosition(
            bytes.fromhex(incarnation),
            start_id,
            marks.batch,
            marks.batch,
            marks.address,
            marks.moved_at,
        )
        self._readers: dict[NodeId, bytes] = {}
        self._admitted: dict[NodeId, bytes] = {}
        """The incarnations of the connected peers whose marks have been accepted."""
        self._heard = {topology.node_id}
        self._superseded: dict[bytes, WalSyncPosition] = {}
        """Marks that a third node's report of a later start has replaced. Only their owner can tell
        whether that start continues them."""
        self._contradicted: set[bytes] = set()
        """The incarnations of which two starts have written the same batch."""
        self.on_rollback: Callable[[], None] = lambda: None
        """Called when another node turns out to have lost entries, even if it is down by now."""
        self._is_unconfirmed = False
        self._wait_until = inf
        self._send_at = self._sync_at = 0.0
        self._synced_sequence = 0
        self._syncing: Future[None] | None = None
        self.delays_elections = marks.batch > 0
        self.loss = ""
        """The proof that this node has lost entries, once a peer has given it."""
        self.fork = ""
        """The same if another directory with its identity has written those entries."""
        self.outdated: set[NodeId] = set()
        """The connected peers that have lost entries."""
        self.bypassed: set[NodeId] = set()
        """The nodes without which this one has taken part in elections, before it knew its loss."""
        self.has_bypassed_earlier = False
        """Whether an earlier start has provably done so."""
        self.delays_replication = False
        """Whether this node has started among peers that lack a part of the history. Their leaders
        must not overwrite its replicas before an outdated node has named those to set aside."""
        if not marks.is_copy or not self.delays_elections:
            marks.accept_location()
        if any(each.incarnation != self._own.incarnation for each in marks.unconfirmed):
            marks.forget_unconfirmed()

    def connected(self, node_id: NodeId, incarnation: str, level: int) -> None:
        if self.delays_elections and self._wait_until == inf:
            wait_s = COPY_WAIT_S if self._marks.is_copy else WAIT_S
            self._wait_until = self._devices.clock.monotonic() + wait_s
            if self._marks.is_copy:
                logger.info(
                    "the data directory is a copy, and may be outdated: this node does not vote "
                    "until it has connected to all other nodes, or for %.0f s",
                    wait_s,
                )
        if level < SINCE_LEVEL:
            self._heard.add(node_id)
            return
        marks, reader = self._marks, bytes.fromhex(incarnation)
        self._readers[node_id] = reader
        own = [*self._own, list(map(list, marks.moves)), list(map(list, marks.unconfirmed))]
        others = [*marks.peers.values(), *filter(None, [self._superseded.get(reader)])]
        self._devices.network.send(node_id, [MARKS, own, *map(list, others)])

    def disconnected(self, node_id: NodeId) -> None:
        self._readers.pop(node_id, None)
        self._admitted.pop(node_id, None)
        self.outdated.discard(node_id)

    def arrival(self, message: list[object]) -> Arrival:
        """Judges a peer by the first message of its link. Raises MalformedMessageError."""
        match message:
            case [kind, [_, _, _, _, _, _, list(moves), *_] as own, *others] if kind == MARKS:
                return judge_arrival(
                    _mark_of(own),
                    [_mark_of(each) for each in moves],
                    [_mark_of(each) for each in others],
                    known={**self._marks.peers, self._own.incarnation: self._own},
                    running={self._own.incarnation, *self._admitted.values()},
                )
        return Arrival.USUAL

    def receive(self, sender: NodeId, message: list[object]) -> None:
        """Raises MalformedMessageError."""
        self._admitted[sender] = self._readers.get(sender, b"")
        was_outdated = sender in self.outdated
        match message:
            case [_, [_, _, _, _, _, _, _, list(starts), *_], *_]:
                self._check_starts(sender, [_mark_of(each) for each in starts])
        for mark in map(_mark_of, message[1:]):
            if mark.incarnation == self._own.incarnation:
                self._check(sender, mark)
            else:
                self._learn(sender, mark)
        if sender in self.outdated and not was_outdated:
            self.on_rollback()
        self._heard.add(sender)
        self._end_delay()

    def tick(self) -> None:
        now, marks, devices = self._devices.clock.monotonic(), self._marks, self._devices
        self._end_delay()
        if self._contradicted and len(self._admitted) + 1 >= len(self._topology.document.nodes):
            self._forget_contradictions()
        if now >= self._send_at and marks.batch != self._own.last:
            self._send_at = now + NODE_HEARTBEAT_S
            self.announce()
        is_due = now >= self._sync_at or marks.sequence != self._synced_sequence
        if is_due and marks.is_dirty and (self._syncing is None or self._syncing.done()):
            self._sync_at, self._synced_sequence = now + SYNC_EVERY_S, marks.sequence
            executor = devices.checkpoint_executor or devices.snapshot_executor
            self._syncing = executor.submit(marks.sync)

    def announce(self) -> None:
        """Queues this node's mark for its peers; it leaves with the next node heartbeat at the
        latest."""
        self._own = self._own._replace(last=self._marks.batch)
        if self._is_unconfirmed:
            self._marks.note_unconfirmed(self._own)
        for node_id in self._readers:
            self._send(node_id, self._own)

    def _forget_contradictions(self) -> None:
        """The mark of a directory that no member has any more keeps only its end, which still
        exposes an old copy. Otherwise each new link would report the same rollback again."""
        for incarnation in self._contradicted - {*self._admitted.values()}:
            self._contradicted.remove(incarnation)
            if (known := self._marks.peers.get(incarnation)) is not None:
                self._marks.note_peer(known._replace(first=known.last))

    def _check(self, sender: NodeId, mark: WalSyncPosition) -> None:
        own = self._own
        earlier = [it for it in self._marks.unconfirmed if it.start_id != own.start_id]
        repeats = [it for it in earlier if it.contradicts(mark)]
        is_elsewhere = mark.is_elsewhere(own)
        if is_elsewhere and mark.last > own.moved_at:
            self.fork = (
                f"node {sender} knows a later state of this node's data directory, at another"
                f" address: this directory is an outdated copy. {CLONE_ADVICE}"
            )
        elif repeats or (
            not is_elsewhere and mark.start_id != own.start_id and mark.last > own.first
        ):
            self.has_bypassed_earlier |= bool(repeats)
            if self.has_bypassed_earlier or not self.delays_elections:
                self.bypassed |= self._topology.document.nodes.keys() - self._heard
            self._marks.note_lost(mark.last)
            self.loss = (
                f"node {sender} knows that this node had synced batch {mark.last} of its log, but "
                f"the log ended with batch {(*repeats, own)[0].first} at startup: the data "
                "directory is an old copy, or its disk has lost writes"
            )

    def _check_starts(self, sender: NodeId, starts: list[WalSyncPosition]) -> None:
        """Comes to the same result as the sender's `_check` of this node's marks."""
        reader = self._admitted[sender]
        for known in filter(None, (self._marks.peers.get(reader), self._superseded.get(reader))):
            if any(known.contradicts(each) for each in starts):
                self.outdated.add(sender)
        if sender not in self.outdated:
            self._superseded.pop(reader, None)

    def _learn(self, sender: NodeId, mark: WalSyncPosition) -> None:
        peers = self._marks.peers
        known, is_direct = (
            peers.get(mark.incarnation),
            self._readers.get(sender) == mark.incarnation,
        )
        if known is None:
            is_news = is_direct or len(peers) < PEERS_MAX
        else:
            if known.contradicts(mark) and not is_direct:
                self._contradicted.add(mark.incarnation)
                self.on_rollback()
            # A start that has lost batches must not replace the proof of that.
            continues = mark.start_id == known.start_id or mark.first >= known.last
            is_connected = mark.incarnation in self._admitted.values()
            if mark.is_elsewhere(known):
                # Only a node itself can tell that it has moved while it is connected.
                continues = mark.moved_at >= known.last and is_direct == is_connected
            if is_direct and not continues:
                self.outdated.add(sender)
            continues &= not (is_direct and sender in self.outdated)
            has_moved = is_direct and mark.address != known.address
            is_news = continues and (mark.last > known.last or has_moved)
            is_unproven = is_news and mark.start_id != known.start_id and not is_connected
            if is_unproven:
                self._superseded.setdefault(mark.incarnation, known)
            if self.delays_elections and (is_unproven or not continues):
                self.delays_replication = True
        if is_news:
            self._marks.note_peer(mark)
        if not is_direct and not (known is not None and mark.is_elsewhere(known)):
            for node_id, incarnation in self._readers.items():
                if incarnation == mark.incarnation:
                    self._send(node_id, mark)

    def _end_delay(self) -> None:
        if (self.delays_elections or self._is_unconfirmed) and not (self.loss or self.fork):
            has_all = self._heard.issuperset(self._topology.document.nodes)
            if has_all or self._devices.clock.monotonic() >= self._wait_until:
                self.delays_elections, self._is_unconfirmed = False, not has_all
                self._marks.accept_location()
            if has_all:
                self._marks.forget_unconfirmed()
        if not (self.delays_elections or self.outdated):
            self.delays_replication = False

    def _send(self, node_id: NodeId, mark: WalSyncPosition) -> None:
        self._devices.network.send(node_id, [MARKS, list(mark)])


def _mark_of(row: object) -> WalSyncPosition:
    match row:
        case [bytes(incarnation), int(start_id), int(first), int(last), *more]:
            if len(incarnation) == _INCARNATION_BYTES and start_id >= 0 and 0 <= first <= last:
                place = [each for each in more[:2] if type(each) is int and each >= 0]
                return WalSyncPosition(incarnation, start_id, first, last, *place)
    raise MalformedMessageError("malformed log position message")
