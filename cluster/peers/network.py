"""Connections of one node to all others: one per pair."""

import asyncio
import errno
import secrets
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from random import SystemRandom
from typing import Final

from cluster.peers.certificate import Certificate, knows_tls, no_tls
from cluster.peers.config import PeerConfig, PeerHandler
from cluster.peers.dialing import PeerDialers
from cluster.peers.failures import REASONS, failure_of
from cluster.peers.frames import FRAME_OVERHEAD_BYTES, PARTED_BYTES_MAX
from cluster.peers.handshake import NONCE_BYTES, Handshake, HandshakeRole
from cluster.peers.identity import PeerIdentity, PeerRefusal, RefusalCode
from cluster.peers.join_connections import GUEST, VISIT_S, IncomingJoin, OnGuest
from cluster.peers.link import FramedPeerConnection, PeerConnectionLimits, tell_nobody
from cluster.peers.local_sockets import PeerUnixSockets
from cluster.peers.packing import pack_message, release_buffer
from cluster.peers.parts import ORDERED_BYTES_MAX, QUEUED_BYTES_MAX, pieces_of, slices_of
from cluster.peers.problem_log import DedupingProblemLogger, logger
from cluster.peers.timers import LoopTimers, Timer, Timers
from cluster.util.addresses import Address
from cluster.util.addresses import is_loopback as is_loopback
from cluster.util.byte_budget import LARGE_BYTES
from cluster.util.listening import address_of, listen, stop_listening
from cluster.util.memory_budget import MemoryBudget
from cluster.util.spill import spill
from flo._util.happy_eyeballs import create_connection

_ROOM_SHARE: Final = 8
"""Messages that can wait may use 1/8 of `unsent_bytes_max`."""
_YOUNG_TICKS: Final = 10
"""A connection that replaces one of this age was dialed at the same time from the other side."""
_MINUTE_TICKS: Final = 120
_REMOVED: Final = "the peer was removed from the cluster"
_NEWS_TICKS: Final = 2
_NEWS_LEVEL: Final = 6
"""The first level whose programs know the kind of message that `news` returns."""


def _jitter() -> float:
    return SystemRandom().random()


class ListenError(Exception):
    """The node cannot listen on its peer address; the message names it and gives a remedy."""


class MessageTooLargeError(ValueError):
    """The caller's message exceeds the frame limit; nothing was queued."""


class PeerNetwork:
    """Sends and receives messages of other nodes, in order per connection, each at most once.

    Not thread-safe: call it from the event loop that ran `start`.
    """

    def __init__(
        self,
        config: PeerConfig,
        handler: PeerHandler,
        *,
        timers: Timers | None = None,
        random: Callable[[], float] = _jitter,
        addresses_of: Callable[[int], Sequence[Address]] | None = None,
        news: Callable[[], list[object]] | None = None,
        identity: Callable[[], PeerIdentity] | None = None,
    ) -> None:
        """`addresses_of` returns where a peer may be, the best guess first; by default where
        `config` says. The message that `news` returns is sent to each peer at once and then once a
        second. `identity` returns what has become of `config.identity`."""
        self._config = config
        self._identity = identity or (lambda: config.identity)
        self._certificate = Certificate() if knows_tls(config.identity.level) else None
        self.failed_handshakes = dict.fromkeys(REASONS, 0)
        self._rejections: Counter[int] = Counter()
        """By peer, how often it has hung up on a proof of this node."""
        self._addresses_of = addresses_of or (lambda node_id: (config.peers[node_id],))
        self._news = news
        self._ticks = 0
        self._failed_dials: Counter[int] = Counter()
        """By peer, since its last connection."""
        self._handler = handler
        self._timers = timers or LoopTimers()
        self._limits = PeerConnectionLimits(
            config.frame_bytes_max, config.unsent_bytes_max, config.silent_ticks_max
        )
        self._message_bytes_max = config.frame_bytes_max - FRAME_OVERHEAD_BYTES
        self._open: set[FramedPeerConnection] = set()
        self._links: dict[int, FramedPeerConnection] = {}
        """The established connection of each peer, until its loss has been reported."""
        self._queued: list[FramedPeerConnection] = []
        self._troubles = DedupingProblemLogger()
        self._stopping = False
        self._server: asyncio.Server | None = None
        self._local: PeerUnixSockets | None = None
        self._local_server: asyncio.Server | None = None
        self._dialers = PeerDialers(config, self._dial, self._timers, random)
        self.memory = MemoryBudget(QUEUED_BYTES_MAX)
        """Counts large messages. Replace it before `start`."""
        self.on_guest: OnGuest | None = None
        """Answers nodes that ask to join."""
        self.seeds_for: Callable[[int], Sequence[Address]] = lambda _node_id: ()
        """Further addresses to try for a peer, at which any node may answer."""
        self.on_part: Callable[[int], None] = tell_nobody
        """See `FramedPeerConnection.on_part`."""
        self._tick_timer: Timer | None = None

    async def start(self) -> None:
        """Starts to listen and to dial; returns at once. Raises ListenError."""
        config = self._config
        loop = asyncio.get_running_loop()
        # A node alone makes its certificate when the first one asks to join.
        if self._certificate is not None and config.peers:
            try:
                _ = self._certificate.contexts
            except OSError as failed:
                raise ListenError(no_tls(failed)) from failed
        if config.listen is not None:
            try:
                self._server = await listen(
                    loop, partial(self._new_link, 0), config.listen.host, config.listen.port
                )
            except (OSError, UnicodeError) as error:
                raise _listen_error(config.listen, error) from error
        await self._listen_locally()
        self._dialers.start()
        self._schedule_tick()

    async def _listen_locally(self) -> None:
        folder = self._config.socket_folder
        if folder is None:
            return
        try:
            local = PeerUnixSockets(folder, self._config.identity.node_id)
        except OSError as error:
            logger.warning(
                "no Unix socket can be created in %s, so the nodes on this machine connect over "
                "TCP and TLS: %s",
                folder,
                error,
            )
            return
        self._local = local
        self._local_server = await asyncio.get_running_loop().create_unix_server(
            partial(self._new_link, 0, True), sock=local.listener
        )

    async def close(self) -> None:
        """Closes every connection and stops; nothing is running when this returns."""
        self._stopping = True
        if self._tick_timer is not None:
            self._tick_timer.cancel()
        self._dialers.follow(())
        servers = [each for each in (self._server, self._local_server) if each is not None]
        for server in servers:
            await stop_listening(server)
        await self._dialers.ended()
        for link in tuple(self._open):
            link.drop("this node is stopping")
            await link.closed.wait()
        self._links.clear()
        for server in servers:
            await server.wait_closed()
        if self._local is not None:
            self._local.close()
            self._local = None
        self._dialers.raise_bug()

    def follow(self, node_ids: Iterable[int], is_removed: Callable[[int], bool]) -> None:
        """Keeps connections to these nodes from now on, and closes those of removed ones."""
        if not self._stopping:
            self._dialers.follow(node_ids)
        for node_id, link in self._links.items():
            if is_removed(node_id):
                link.drop(_REMOVED)

    def disconnect(self, node_id: int, reason: str) -> None:
        if self.connected(node_id):
            self._links[node_id].drop(reason)

    @property
    def listen_address(self) -> Address:
        """The address where this node listens, with the real port if 0 was configured."""
        assert self._server is not None, "start() first"
        host, port, *_ = address_of(self._server)
        return Address(host, port)

    @property
    def has_handshakes(self) -> bool:
        """Whether a connection is open that is not established yet."""
        return any(not link.established for link in self._open)

    def connected(self, node_id: int) -> bool:
        """Whether `send` would accept a message for this node."""
        link = self._links.get(node_id)
        return link is not None and not link.closing

    def has_capacity(self, node_id: int) -> bool:
        """Whether little is queued for the peer, so that it can take messages that may wait.

        The rest of the space is left for messages that cannot wait. This also keeps heartbeats from
        queueing behind much other data.
        """
        link = self._links.get(node_id)
        return (
            link is not None
            and not link.closing
            and link.unsent_bytes * _ROOM_SHARE < self._config.unsent_bytes_max
        )

    def send(self, node_id: int, message: list[object] | tuple[object, ...]) -> bool:
        """Queues `[kind, ...]` until `flush`; returns false, with nothing queued, when not
        connected.

        True does not mean that the message will arrive. Later messages may overtake a large one,
        which is also refused while too many others wait. Raises MessageTooLargeError.
        """
        link = self._links.get(node_id)
        if link is None:
            return False
        packed = pack_message(message)
        if len(packed) > LARGE_BYTES:
            release_buffer()
            if link.takes_parts and ORDERED_BYTES_MAX < len(packed) <= PARTED_BYTES_MAX:
                return link.send_in_parts(slices_of(packed), len(packed))
        return self.send_packed(node_id, packed)

    def send_large(self, node_id: int, message: list[object], nbytes: int) -> bool:
        """Like `send`, for a message of about `nbytes`, which is packed while it leaves."""
        link = self._links.get(node_id)
        if link is None or not link.takes_parts or nbytes > PARTED_BYTES_MAX - LARGE_BYTES:
            return self.send(node_id, message)
        memory = self.memory
        is_excess = memory.sending > 0 and memory.sending + nbytes > 2 * memory.bytes_max
        spilled = spill(pieces_of(message), memory.spill_folder) if is_excess else None
        pieces = pieces_of(message) if spilled is None else slices_of(spilled)
        return link.send_in_parts(pieces, nbytes)

    def send_packed(self, node_id: int, packed: bytes) -> bool:
        """Like `send`, for a message from `pack_message`, which may go to several peers. It keeps
        its place in the order, so it must fit in a frame."""
        link = self._links.get(node_id)
        if link is None or link.closing:
            return False
        if len(packed) > self._message_bytes_max:
            raise MessageTooLargeError(
                f"message of {len(packed)} bytes for node {node_id} exceeds the limit of "
                f"{self._message_bytes_max} (frame_bytes_max)"
            )
        if not link.queue:
            self._queued.append(link)
        return link.enqueue(packed)

    def flush(self) -> None:
        """Writes queued messages: one frame and one write per peer, more only at the frame
        limit."""
        for link in self._queued:
            link.flush()
        self._queued.clear()

    # Called by the links

    def link_opened(self, link: FramedPeerConnection) -> str | None:
        """See LinkCallbacks."""
        self._open.add(link)
        timeout_s = self._config.handshake_timeout_s
        link.deadline = self._timers.call_later(
            timeout_s, lambda: link.drop(f"the handshake took more than {timeout_s} s")
        )
        if self._stopping:
            return "this node is stopping"
        if self._config.secret is None and not (link.handshake.is_local or is_loopback(link.host)):
            return (
                "the peer is not on the loopback interface, and remote peers require a cluster "
                "secret: use the same secret file on all nodes"
            )
        unauthenticated = sum(not (other.node_id or other.expected_id) for other in self._open)
        if not link.expected_id and unauthenticated > self._config.unauthenticated_max:
            return "too many connections are waiting for their handshake"
        return None

    def link_established(self, link: FramedPeerConnection) -> None:
        """See LinkCallbacks."""
        node_id = link.node_id
        if link.deadline is not None:
            link.deadline.cancel()
        if node_id == GUEST and self.on_guest is not None:
            link.on_messages = IncomingJoin(link, self.on_guest).hear
            link.deadline = self._timers.call_later(
                VISIT_S, lambda: link.drop("the joining node's connection timed out")
            )
            return
        self._failed_dials.pop(node_id, None)
        old = self._links.get(node_id)
        if old is not None and self._crossed(old, link):
            link.drop(
                "duplicate connection: the node with the higher id connected at the same time"
            )
            return
        if old is not None:
            # The peer has given up the old connection. Its remaining messages must not follow newer
            # ones.
            old.drop("replaced by a newer connection")
            self._report_loss(old)
        self._links[node_id] = link
        link.on_part = self.on_part
        self._troubles.settle(f"node {node_id}")
        logger.debug("node %d: connected", node_id)
        self._handler.on_connected(node_id, link.client_address)
        self._tell_news(link)

    def link_closed(self, link: FramedPeerConnection) -> None:
        """See LinkCallbacks."""
        self._open.discard(link)
        if link.deadline is not None:
            link.deadline.cancel()
        if self._stopping:
            return
        if not link.established:
            self._report_failure(link)
        elif self._links.get(link.node_id) is link:
            self._report_loss(link)

    def _crossed(self, old: FramedPeerConnection, new: FramedPeerConnection) -> bool:
        """Whether both nodes have dialed at once, and the old connection is the one that both
        keep."""
        return old.ticks < _YOUNG_TICKS and self._is_from_higher(old) > self._is_from_higher(new)

    def _is_from_higher(self, link: FramedPeerConnection) -> bool:
        """Whether the node with the higher id has dialed."""
        return (link.expected_id != 0) == (self._config.identity.node_id > link.node_id)

    def _report_loss(self, link: FramedPeerConnection) -> None:
        del self._links[link.node_id]
        if link.reason != _REMOVED:
            self._troubles.report(f"node {link.node_id}", f"connection lost: {link.reason}")
        self._handler.on_disconnected(link.node_id)

    def _report_failure(self, link: FramedPeerConnection) -> None:
        """Counts a failed handshake, and logs why it failed, once."""
        handshake = link.handshake
        refused = handshake.refused_by_peer
        is_higher = link.expected_id > self._config.identity.node_id
        if is_higher and refused is not None and refused.code == RefusalCode.WRONG_NODE:
            # Releases before 0.4.0 want to dial themselves.
            return
        verdicts = [each.code for each in (refused, handshake.refused_by_us) if each is not None]
        if RefusalCode.NOT_SOUGHT in verdicts:
            return
        if handshake.awaits_trust:
            self._rejections[link.expected_id] += 1
        source, trouble, reason = failure_of(link)
        self.failed_handshakes[reason] += 1
        if handshake.peer is None:
            self._troubles.report_unproven(source, trouble)
        elif self._troubles.report(source, trouble) and refused is not None:
            self._handler.on_refused(handshake.peer.node_id, refused)

    def _new_link(
        self, expected_id: int, is_local: bool = False, *, is_seed: bool = False
    ) -> FramedPeerConnection:
        handshake = Handshake(
            HandshakeRole.DIALER if expected_id else HandshakeRole.ACCEPTOR,
            self._identity(),
            secret=self._config.secret or b"",
            nonce=secrets.token_bytes(NONCE_BYTES),
            verify=partial(self._verify, expected_id, is_seed),
            certificate=self._certificate,
            rejections=self._rejections[expected_id],
            is_local=is_local,
        )
        return FramedPeerConnection(
            handshake,
            self,
            self._handler.on_messages,
            self._limits,
            expected_id=expected_id,
            memory=self.memory,
        )

    def _verify(
        self, expected_id: int, is_seed: bool, identity: PeerIdentity
    ) -> PeerRefusal | None:
        if is_seed and identity.node_id != expected_id:
            return PeerRefusal(RefusalCode.NOT_SOUGHT, f"the dialer looks for node {expected_id}")
        if identity.node_id == GUEST:
            is_welcome = self.on_guest is not None and not expected_id
            return (
                None
                if is_welcome
                else PeerRefusal(RefusalCode.UNKNOWN_NODE, "node id 0 is invalid")
            )
        refused = self._handler.verify(identity)
        if refused is not None:
            return refused
        node_id, own_id = identity.node_id, self._config.identity.node_id
        if expected_id and node_id != expected_id:
            return PeerRefusal(
                RefusalCode.WRONG_NODE,
                f"node {own_id} expected node {expected_id} at the address where node {node_id} "
                "answers: correct the addresses in the member list",
            )
        return None

    async def _dial(self, node_id: int) -> FramedPeerConnection | None:
        """The present connection to a peer, or a new one."""
        known = self._links.get(node_id)
        if known is not None:
            return known
        seeds = self.seeds_for(node_id)
        addresses = [*self._addresses_of(node_id), *seeds]
        if not addresses:
            return None
        address = addresses[self._failed_dials[node_id] % len(addresses)]
        self._failed_dials[node_id] += 1
        local = None if self._local is None else self._local.connect(node_id)
        link = self._new_link(node_id, local is not None, is_seed=address in seeds)
        connected = False
        try:
            async with asyncio.timeout(self._config.connect_timeout_s):
                if local is None:
                    await create_connection(lambda: link, address.host, address.port)
                else:
                    loop = asyncio.get_running_loop()
                    await loop.create_unix_connection(lambda: link, sock=local)
            connected = True
        except (OSError, UnicodeError) as error:
            trouble = str(error) or "no answer"
            self._troubles.report(f"node {node_id}", f"cannot connect to {address}: {trouble}")
            return None
        finally:
            if not connected and link in self._open:
                # If cancelled between connection_made and its own return, uvloop's
                # create_connection closes the connection without calling connection_lost.
                link.drop("the connection attempt was cancelled")
                link.connection_lost(None)
        return link

    def _schedule_tick(self) -> None:
        self._tick_timer = self._timers.call_later(self._config.ping_interval_s, self._tick)

    def _tick(self) -> None:
        self._ticks += 1
        if self._ticks % _MINUTE_TICKS == 0:
            self._troubles.renew()
        for link in tuple(self._links.values()):
            link.tick()
            if self._ticks % _NEWS_TICKS == 0:
                self._tell_news(link)
        self._schedule_tick()

    def _tell_news(self, link: FramedPeerConnection) -> None:
        """Sends what `news` returns, unless the peer's release does not know it."""
        peer = link.handshake.peer
        if self._news is not None and peer is not None and peer.level >= _NEWS_LEVEL:
            self.send(link.node_id, self._news())
            link.flush()


def _listen_error(address: Address, error: OSError | UnicodeError) -> ListenError:
    if isinstance(error, OSError) and error.errno == errno.EADDRINUSE:
        return ListenError(
            f"peer address {address} is already in use: stop the process that listens there, or "
            "choose another peer address"
        )
    return ListenError(f"cannot listen on peer address {address}: {error}")
