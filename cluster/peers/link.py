"""One connection to a peer: the handshake, then frames in both directions. `PeerNetwork` owns
it."""

import asyncio
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, NamedTuple, Protocol, cast

from cluster.levels import LARGE_REDIS
from cluster.peers.frames import (
    CONFIRMATION,
    FRAME_OVERHEAD_BYTES,
    PING,
    FrameDecoder,
    FrameError,
    encode_frame,
    split_messages,
)
from cluster.peers.handshake import Handshake, HandshakeError
from cluster.peers.packing import ITEMS_MAX, Message
from cluster.peers.parts import QUEUED_BYTES_MAX, LargeMessageSender
from cluster.peers.tls import TlsError, TlsSession
from cluster.util.memory_budget import MemoryBudget

if TYPE_CHECKING:
    from cluster.peers.timers import Timer


class PeerConnectionLimits(NamedTuple):
    """See PeerConfig."""

    frame_bytes_max: int
    unsent_bytes_max: int
    silent_ticks_max: int


class PeerConnectionCallbacks(Protocol):
    """Callbacks to the owner of a link; `link_closed` comes last and exactly once."""

    def link_opened(self, link: "FramedPeerConnection") -> str | None:
        """Connected, but nothing was sent or read yet. A returned text is the reason to close it at
        once."""
        ...

    def link_established(self, link: "FramedPeerConnection") -> None:
        """Both sides have accepted each other; `node_id` and `client_address` are set."""
        ...

    def link_closed(self, link: "FramedPeerConnection") -> None: ...


def tell_nobody(_node_id: int) -> None:
    """The default of `on_part`."""


class FramedPeerConnection(asyncio.Protocol):
    """A connection from its first byte on. While `closing`, nothing is sent or delivered."""

    def __init__(
        self,
        handshake: Handshake,
        events: PeerConnectionCallbacks,
        on_messages: Callable[[int, list[Message]], None],
        limits: PeerConnectionLimits,
        *,
        expected_id: int,
        memory: MemoryBudget | None = None,
    ) -> None:
        """`expected_id`: the node that was dialed, 0 for an accepted connection."""
        self.expected_id = expected_id
        self.handshake = handshake
        self.node_id = 0
        self.client_address = ""
        self.host = ""
        self.closing = False
        self.established = False
        self.reason = ""
        self.error: HandshakeError | None = None
        """What was wrong with the peer's handshake."""
        self.was_dropped = False
        """Whether this side has closed the connection."""
        self.closed = asyncio.Event()
        self.deadline: Timer | None = None
        self.queue: list[bytes] = []
        self._queued_bytes = 0
        self._room_bytes = 0
        self._heard = True
        self._spoke = True
        self.ticks = 0
        """Ping intervals since both sides have accepted each other."""
        self._silent_ticks = 0
        self._events = events
        self.on_messages = on_messages
        self._limits = limits
        self._frame_room_bytes = limits.frame_bytes_max - FRAME_OVERHEAD_BYTES
        self._decoder = FrameDecoder(limits.frame_bytes_max)
        self._memory = memory or MemoryBudget(QUEUED_BYTES_MAX)
        self._arrived_bytes = 0
        self._parts = LargeMessageSender(self._memory)
        self.on_part: Callable[[int], None] = tell_nobody
        """Called with the peer's id when a part of a large message has come, or reached it."""
        self._tls: TlsSession | None = None
        """Set by the handshake, but not on a Unix socket, nor for a release without TLS."""
        self._transport: asyncio.Transport

    # Called by the event loop

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        # Both asyncio and uvloop set TCP_NODELAY on every connection.
        self._transport = cast("asyncio.Transport", transport)
        # Before 0.23, uvloop holds a write below this limit until the callback returns, so entries
        # would leave after the leader's own sync. A link ignores the request to pause.
        self._transport.set_write_buffer_limits(0)
        peer: object = transport.get_extra_info("peername")
        self.host = str(peer[0]) if isinstance(peer, tuple) else ""
        objection = self._events.link_opened(self)
        if objection is not None:
            self.drop(objection)
            return
        hello = self.handshake.start()
        if hello:
            self._transport.write(hello)

    def data_received(self, data: bytes) -> None:
        if self.closing:
            return
        self._heard = True
        tls = self._tls
        if not self.established:
            data = self._shake_hands(data)
            if not data:
                return
        try:
            received = self._decoder.feed(data if tls is None else tls.decrypt(data))
        except (FrameError, TlsError) as error:
            self.drop(str(error))
            return
        if self._decoder.has_news:
            self._continue_parts()
            self.on_part(self.node_id)
        for messages in received:
            self.on_messages(self.node_id, messages)
            if self.closing:
                return

    def connection_lost(self, exc: Exception | None) -> None:
        if self.closed.is_set():
            return
        self.closing = True
        # Otherwise this turn's flush would write to it, which uvloop reports as a bug.
        self.queue.clear()
        self._parts.clear()
        self._decoder.drop_parts()
        self._memory.release(self)
        if not self.reason:
            self.reason = str(exc) if exc is not None else "the peer closed the connection"
        self._events.link_closed(self)
        self.closed.set()

    # Called by the network

    def drop(self, reason: str) -> None:
        """Closes at once without sending queued messages; the first reason is kept."""
        if not self.reason:
            self.reason = reason
            self.was_dropped = True
        self.closing = True
        self.queue.clear()
        self._transport.abort()

    def enqueue(self, packed: bytes) -> bool:
        """Queues one packed message for the next flush; false when the peer reads too slowly."""
        if not self.queue:
            unsent_bytes = self._transport.get_write_buffer_size()
            self._room_bytes = self._limits.unsent_bytes_max - unsent_bytes
            self._queued_bytes = 0
        self._queued_bytes += len(packed)
        if self._queued_bytes > self._room_bytes:
            self.drop(f"more than {self._limits.unsent_bytes_max} bytes are queued for the peer")
            return False
        self.queue.append(packed)
        return True

    @property
    def takes_parts(self) -> bool:
        return self._decoder.takes_parts

    def send_in_parts(self, pieces: Iterator[bytes], nbytes: int) -> bool:
        """Begins to send one message, which later ones overtake; false if too many wait."""
        if self.closing or not self._parts.add(pieces, nbytes):
            return False
        self._continue_parts()
        return True

    @property
    def unsent_bytes(self) -> int:
        """Bytes that are queued here or in the transport."""
        if self.queue:  # The transport gets only pings and parts until the next flush.
            return self._limits.unsent_bytes_max - self._room_bytes + self._queued_bytes
        return self._transport.get_write_buffer_size()

    def flush(self) -> None:
        """Writes the queued messages as one frame, or as several if they exceed the frame limit."""
        queue = self.queue
        if not queue:
            return
        if self._queued_bytes <= self._frame_room_bytes and len(queue) <= ITEMS_MAX:
            self._write(encode_frame(queue))
        else:
            for part in split_messages(queue, self._limits.frame_bytes_max):
                self._write(encode_frame(part))
        queue.clear()
        self._spoke = True

    def tick(self) -> None:
        """Called once per ping interval: closes a silent connection, and pings on an idle one.

        It counts intervals instead of comparing clocks. So a node that was paused itself first
        reads what has arrived meanwhile, before it considers a peer dead.
        """
        if self.closing:
            return
        self.ticks += 1
        self._silent_ticks = 0 if self._heard else self._silent_ticks + 1
        self._heard = False
        if self._silent_ticks >= self._limits.silent_ticks_max:
            self.drop("timed out waiting for data from the peer")
            return
        if self._decoder.unconfirmed:
            self._continue_parts()
        if self._decoder.unconfirmed or self._parts.is_busy:
            self.on_part(self.node_id)  # A transfer that waits for memory extends deadlines too.
        if not self._spoke:
            self._write(PING)
        self._spoke = False

    def _continue_parts(self) -> None:
        """Without confirmations the peer sends no more parts, but all other messages."""
        if self.closing:
            return
        decoder, memory = self._decoder, self._memory
        former, nbytes = self._arrived_bytes, decoder.parted_bytes
        self._arrived_bytes, decoder.has_news = nbytes, False
        if nbytes < former:
            memory.release(self)
        if decoder.unconfirmed and memory.claim_for_link(self, nbytes, self._continue_parts):
            self._write(CONFIRMATION * decoder.unconfirmed)
            decoder.unconfirmed = 0
        for frame in self._parts.take(decoder.confirmed):
            self._write(frame)

    def _write(self, frame: bytes) -> None:
        tls = self._tls
        self._transport.write(frame if tls is None else tls.encrypt(frame))

    def _shake_hands(self, data: bytes) -> bytes:
        """Returns the bytes that followed the handshake in `data`."""
        handshake = self.handshake
        try:
            answer = handshake.receive(data)
        except HandshakeError as error:
            self.error = error
            self.drop(str(error))
            return b""
        if answer:
            self._transport.write(answer)
        if not handshake.done:
            return b""
        if handshake.refused_by_us is not None or handshake.refused_by_peer is not None:
            # Do not abort: our verdict must reach the peer, which logs it.
            self.closing = True
            self._transport.close()
            return b""
        assert handshake.peer is not None
        self.node_id = handshake.peer.node_id
        self.client_address = handshake.peer.client_address
        self._tls = handshake.tls
        self._decoder.takes_parts = min(handshake.peer.level, handshake.own_level) >= LARGE_REDIS
        self.established = True
        self._events.link_established(self)
        return b"" if self.closing else handshake.leftover
