"""Transfer of snapshots between the replicas of one partition.

If the leader's log no longer holds the entries that a follower needs, it sends the newest snapshot
in pieces, with a window. A transfer begins with an offer, which is a piece without data. The
follower answers each piece with the offset it wants next. So a transfer resumes after a lost
connection, and starts over when the leader or its snapshot has changed. A leader without space
for a snapshot file sends the same bytes from a pinned state (`cluster.upkeep.pins`).

A snapshot holds committed entries only, whoever sends it, so terms are not needed for safety. They
are checked to ignore messages of former leaders.
"""

from __future__ import annotations

import logging
from collections import deque
from math import inf
from typing import TYPE_CHECKING, NamedTuple

from cluster.raft import messages
from cluster.storage.pinned_snapshot import PinnedSnapshot
from cluster.storage.snapshots import SnapshotInfo

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.raft.group import RaftGroup
    from cluster.raft.types import NodeId, Outgoing
    from cluster.storage.group_log import GroupLog
    from cluster.storage.snapshots import IncomingSnapshot, OutgoingSnapshot, Snapshots
    from cluster.util.clock import Clock

logger = logging.getLogger("flo.snapshot")

_OFFER_AGAIN_S = 1.0
"""A snapshot is offered again when the follower's reply is overdue by this long."""
_JITTER_S = 0.01


class TransferConfig(NamedTuple):
    """The chunk and window sizes of snapshot transfers."""

    piece_bytes: int = 256 << 10
    window_bytes: int = 1 << 20
    """Bytes in flight to one follower, at first."""
    growth_max: int = 16
    """The send window grows to at most this multiple of `window_bytes`."""


class _SendWindow:
    """The limit on snapshot bytes in flight. It doubles with each round trip until pieces queue up
    on the way, and shrinks while they do: the link also carries entries and node heartbeats, which
    would wait behind them."""

    __slots__ = ("_config", "_fastest_s", "_sent", "nbytes")

    def __init__(self, config: TransferConfig) -> None:
        self.nbytes = config.window_bytes
        self._config = config
        self._fastest_s = inf
        self._sent: deque[tuple[int, float]] = deque()
        """The end offset and the send time of each unacknowledged piece."""

    def sent(self, end: int, now: float) -> None:
        self._sent.append((end, now))

    def confirmed(self, offset: int, now: float) -> None:
        config = self._config
        while self._sent and self._sent[0][0] <= offset:
            took_s = now - self._sent.popleft()[1]
            self._fastest_s = min(self._fastest_s, took_s)
            if took_s <= 2 * self._fastest_s + _JITTER_S:
                most = config.growth_max * config.window_bytes
                self.nbytes = min(self.nbytes + config.piece_bytes, most)
            else:
                self.nbytes = max(self.nbytes - config.piece_bytes // 2, config.window_bytes)


class _OutgoingTransfer:
    """The progress of sending a snapshot to one follower."""

    __slots__ = (
        "answered",
        "last_contact_at",
        "next_offset",
        "source",
        "was_fully_received",
        "window",
    )

    def __init__(self, source: OutgoingSnapshot, now: float, config: TransferConfig) -> None:
        self.window = _SendWindow(config)
        self.source = source
        self.next_offset = 0
        """The offset of the next piece to send. Unless `answered` is None, answered <= next_offset
        <= the snapshot's size."""
        self.answered: int | None = None
        """The snapshot bytes that the follower has acknowledged; None until it answers the message
        that opens the transfer."""
        self.was_fully_received = False
        """Whether the last reply confirmed the whole snapshot. A lower offset after that means that
        the installation failed."""
        self.last_contact_at = now

    @property
    def has_lost_pin(self) -> bool:
        is_closed = isinstance(self.source, PinnedSnapshot) and not self.source.is_open
        return is_closed and not self.was_fully_received


class SnapshotSender:
    """Sends the leader's snapshot to the followers that need it. `has_capacity` tells whether the
    connection to a peer can take more data now."""

    def __init__(
        self,
        group: RaftGroup,
        log: GroupLog,
        snapshots: Snapshots,
        *,
        clock: Clock,
        has_capacity: Callable[[NodeId], bool],
        config: TransferConfig,
    ) -> None:
        self.wants_snapshot = False
        """True when the newest snapshot is unusable: nothing is sent until there is a new one."""
        self._group = group
        self._log = log
        self._snapshots = snapshots
        self._clock = clock
        self._has_capacity = has_capacity
        self._config = config
        self._sending: dict[NodeId, _OutgoingTransfer] = {}
        """The transfers in progress, by follower. Each keeps its snapshot open until it is
        removed."""
        self.starts: dict[NodeId, int] = {}
        """How often each follower has confirmed the first piece of a snapshot."""
        self.next_pin: PinnedSnapshot | None = None
        """The snapshot for the next waiting follower, while it is being verified."""

    @property
    def has_waiting_follower(self) -> bool:
        return any(peer not in self._sending for peer in self._group.needing_snapshot)

    @property
    def needed_from(self) -> int | None:
        """The lowest last index of the snapshots being sent, or None. The log must keep all later
        entries."""
        return min((each.source.info.last_index for each in self._sending.values()), default=None)

    def progress(self) -> dict[NodeId, tuple[int, int]]:
        """For each follower that needs a snapshot: the bytes that it has confirmed, and the size;
        zeros while there is no snapshot to send."""
        found: dict[NodeId, tuple[int, int]] = {}
        for peer in self._group.needing_snapshot:
            sending = self._sending.get(peer)
            found[peer] = (sending.answered or 0, sending.source.info.size) if sending else (0, 0)
        return found

    def advance(self) -> list[Outgoing]:
        """The snapshot messages that may be sent now. Raises OSError when the snapshot cannot be
        read."""
        needing = self._group.needing_snapshot
        if self.next_pin is not None and not (self.next_pin.is_open and self.has_waiting_follower):
            self._close_next_pin()
        if not needing and not self._sending:
            return []
        for peer in self._sending.keys() - set(needing):
            self._sending.pop(peer).source.close()
        outgoing: list[Outgoing] = []
        for peer in needing:
            outgoing += self._advance(peer)
        return outgoing

    def on_reply(self, peer: NodeId, fields: list[object]) -> None:
        """Handles a follower's response, which has the offset it wants next."""
        reply = messages.decode_snapshot_reply(fields)
        sending = self._sending.get(peer)
        if sending is None or reply.last_index != sending.source.info.last_index:
            return
        size = sending.source.info.size
        if reply.offset > size:
            raise messages.MalformedMessageError(
                f"node {peer} requested byte {reply.offset} of a snapshot of {size} bytes"
            )
        if sending.was_fully_received and reply.offset < size:
            # The follower received everything and could not use it: the stored snapshot may be
            # damaged.
            logger.warning(
                "node %d could not install the snapshot %s that this node sent",
                peer,
                sending.source.info,
            )
            if isinstance(sending.source, PinnedSnapshot):
                del self._sending[peer]
            else:
                self.wants_snapshot = True
                self.close()
            return
        sending.was_fully_received = reply.offset == size
        if sending.was_fully_received and isinstance(sending.source, PinnedSnapshot):
            sending.source.close()
        if reply.offset and sending.answered == 0:
            self.starts[peer] = self.starts.get(peer, 0) + 1
        # A follower that was restarted has lost what it received.
        anew = sending.answered is None or reply.offset < sending.answered
        if anew or reply.offset > sending.next_offset:
            sending.next_offset = reply.offset
            sending.window = _SendWindow(self._config)
        sending.answered = reply.offset
        sending.last_contact_at = self._clock.monotonic()
        sending.window.confirmed(reply.offset, sending.last_contact_at)

    def close(self) -> None:
        """Ends all transfers."""
        for sending in self._sending.values():
            sending.source.close()
        self._sending.clear()
        self._close_next_pin()

    def _close_next_pin(self) -> None:
        if self.next_pin is not None:
            self.next_pin.close()
            self.next_pin = None

    def _advance(self, peer: NodeId) -> list[Outgoing]:
        now = self._clock.monotonic()
        sending = self._sending.get(peer)
        if sending is not None and sending.source.info.last_index < self._log.base_index:
            logger.warning(
                "node %d is too slow to catch up: the log entries that it needs next have been "
                "deleted",
                peer,
            )
            self._sending.pop(peer).source.close()
            sending = None
        if sending is None or sending.has_lost_pin:
            self._sending.pop(peer, None)
            return self._offer_newest(peer, now)
        if now - sending.last_contact_at > _OFFER_AGAIN_S + self._group.timing.round_trip_s:
            sending.answered, sending.last_contact_at = None, now
            return [self._piece(peer, sending, b"")]
        outgoing: list[Outgoing] = []
        size = sending.source.info.size
        while (
            sending.answered is not None
            and sending.next_offset < size
            and sending.next_offset - sending.answered < sending.window.nbytes
            and self._has_capacity(peer)
        ):
            source, offset, count = sending.source, sending.next_offset, self._config.piece_bytes
            if isinstance(source, PinnedSnapshot) and not source.prefetch(offset, count):
                break
            outgoing.append(self._piece(peer, sending, source.read(offset, count)))
            sending.window.sent(sending.next_offset, now)
        return outgoing

    def _offer_newest(self, peer: NodeId, now: float) -> list[Outgoing]:
        latest = self._snapshots.latest
        source: OutgoingSnapshot
        if self.next_pin is not None and self.next_pin.is_verified:
            source, self.next_pin = self.next_pin, None
        elif self.wants_snapshot or latest is None or latest.last_index < self._log.base_index:
            return []
        else:
            source = self._snapshots.open()
        sending = self._sending[peer] = _OutgoingTransfer(source, now, self._config)
        logger.info("sending node %d the snapshot of entry %d", peer, source.info.last_index)
        return [self._piece(peer, sending, b"")]

    def _piece(self, peer: NodeId, sending: _OutgoingTransfer, data: bytes) -> Outgoing:
        info = sending.source.info
        offset = sending.next_offset if data else 0
        sending.next_offset = offset + len(data)
        message = (
            messages.SNAPSHOT,
            self._group.config.group_id,
            self._group.term,
            info.last_index,
            info.last_term,
            info.size,
            offset,
            info.digest,
            data,
        )
        return (peer, message)


class SnapshotReceiver:
    """Receives a snapshot from the leader. `on_complete` is called once for each complete
    snapshot."""

    def __init__(
        self,
        group: RaftGroup,
        snapshots: Snapshots,
        on_complete: Callable[[IncomingSnapshot], None],
    ) -> None:
        self._group = group
        self._snapshots = snapshots
        self._on_complete = on_complete
        self._incoming: IncomingSnapshot | None = None
        self._complete = False
        """Whether the incoming snapshot is fully received and was handed over for installation. No
        other snapshot is accepted until `give_up`."""

    @property
    def progress(self) -> tuple[int, int]:
        """Bytes received, and the size of the snapshot; zeros when there is none."""
        incoming = self._incoming
        return (0, 0) if incoming is None else (incoming.received, incoming.info.size)

    def on_piece(self, sender: NodeId, fields: list[object]) -> list[Outgoing]:
        """Writes a piece, and answers with the next offset. Raises OSError when it cannot be
        written."""
        piece = messages.decode_snapshot(fields)
        group = self._group
        if piece.term != group.term or sender != group.leader:
            return []
        if piece.last_index <= group.commit_index:
            return []  # Outdated: this log already has later entries.
        incoming = self._incoming_for(piece)
        if incoming is None:
            return []
        if piece.offset == incoming.received and not self._complete:
            incoming.write(piece.data)
            if incoming.received == piece.size:
                self._complete = True
                self._on_complete(incoming)
        reply = (
            messages.SNAPSHOT_REPLY,
            group.config.group_id,
            group.term,
            piece.last_index,
            incoming.received,
        )
        return [(sender, reply)]

    def give_up(self) -> None:
        """Discards a received snapshot that is unusable or not needed; the next offer starts
        over."""
        if self._incoming is not None:
            self._incoming.discard()
        self._incoming, self._complete = None, False

    def close(self) -> None:
        """Discards an incomplete snapshot. A complete snapshot is left to the installer."""
        if not self._complete:
            self.give_up()

    def _incoming_for(self, piece: messages.SnapshotChunk) -> IncomingSnapshot | None:
        info = SnapshotInfo(piece.last_index, piece.last_term, piece.size, piece.digest)
        if self._incoming is not None and self._incoming.info == info:
            return self._incoming
        if self._complete or piece.data:
            # A complete snapshot is being installed, and a newer one must wait. Only an offer
            # starts a transfer: otherwise a follower with a full disk would answer every piece at
            # network speed.
            return None
        self.give_up()
        self._incoming = self._snapshots.receive(info)
        return self._incoming


class SnapshotTransfer:
    """Sends and receives the snapshots of one partition. Disk errors end a transfer, not the
    replica."""

    def __init__(
        self,
        group: RaftGroup,
        log: GroupLog,
        snapshots: Snapshots,
        *,
        clock: Clock,
        has_capacity: Callable[[NodeId], bool],
        on_complete: Callable[[IncomingSnapshot], None],
        config: TransferConfig | None = None,
    ) -> None:
        self._partition_id = group.config.group_id
        self._sender = SnapshotSender(
            group,
            log,
            snapshots,
            clock=clock,
            has_capacity=has_capacity,
            config=config or TransferConfig(),
        )
        self._receiver = SnapshotReceiver(group, snapshots, on_complete)
        self.outgoing: list[Outgoing] = []
        """Snapshot pieces and replies that wait for `take`."""
        self.damaged_copies = 0
        """How many of the received snapshots had damaged rows."""

    @property
    def needed_from(self) -> int | None:
        """The index after which the log must keep its entries for snapshots being sent, or None."""
        return self._sender.needed_from

    @property
    def is_active(self) -> bool:
        """Whether a snapshot is being sent or received, or waits to be installed."""
        return self.needed_from is not None or self.received != (0, 0)

    @property
    def received(self) -> tuple[int, int]:
        """The received bytes and the size of the incoming snapshot; zeros if there is none."""
        return self._receiver.progress

    @property
    def sent(self) -> dict[NodeId, tuple[int, int]]:
        """The confirmed bytes and the snapshot's size, for each follower that needs a snapshot."""
        return self._sender.progress()

    @property
    def starts(self) -> dict[NodeId, int]:
        """How many snapshot transfers each follower has begun to receive."""
        return self._sender.starts

    @property
    def wants_snapshot(self) -> bool:
        """Whether the newest snapshot is unusable, so that a new one must be taken."""
        return self._sender.wants_snapshot

    @property
    def wants_pin(self) -> bool:
        """Whether a follower waits for a snapshot, and none is being verified for it."""
        return self._sender.next_pin is None and self._sender.has_waiting_follower

    def add_pin(self, pin: PinnedSnapshot) -> None:
        self._sender.next_pin = pin

    def snapshot_damaged(self) -> None:
        """Tells the sender that the newest snapshot is unusable."""
        self._sender.wants_snapshot = True

    def snapshot_taken(self) -> None:
        """Tells the sender that there is a new snapshot."""
        self._sender.wants_snapshot = False

    def step(self, sender: NodeId, message: list[object]) -> None:
        """Handles a SNAPSHOT or SNAPSHOT_REPLY message. Raises MalformedMessageError."""
        try:
            if message[0] == messages.SNAPSHOT:
                self.outgoing += self._receiver.on_piece(sender, message[2:])
            else:
                self._sender.on_reply(sender, message[2:])
        except OSError as error:
            self.failed(error)

    def advance(self) -> None:
        """Queues the snapshot chunks that may be sent now; called in every Raft loop iteration."""
        try:
            self.outgoing += self._sender.advance()
        except OSError as error:
            self._sender.close()
            self._sender.wants_snapshot = True
            logger.error("partition %d: cannot send a snapshot: %s", self._partition_id, error)

    def take(self) -> list[Outgoing]:
        """Removes and returns the queued snapshot messages. They depend on nothing in this node's
        log, so they may be sent before the sync."""
        outgoing, self.outgoing = self.outgoing, []
        return outgoing

    def discard_received(self) -> None:
        """Discards a received snapshot that is no longer needed."""
        self._receiver.give_up()

    def failed(self, error: Exception) -> None:
        """Gives up a received snapshot that could not be written or installed."""
        logger.error("partition %d: cannot receive a snapshot: %s", self._partition_id, error)
        self._receiver.give_up()

    def close(self) -> None:
        """Ends all transfers in both directions."""
        self._sender.close()
        self._receiver.close()
        self.outgoing.clear()
