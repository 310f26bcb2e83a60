"""Connections of a node that has no id yet: it proves the secret, asks once, and hangs up.

A guest presents the node id 0. It never becomes a peer: nothing but its response is sent to it, and
only its first message is read.
"""

import asyncio
import secrets
from collections.abc import Callable
from typing import Final

from cluster.peers.certificate import Certificate
from cluster.peers.frames import DEFAULT_FRAME_BYTES_MAX
from cluster.peers.handshake import NONCE_BYTES, Handshake, HandshakeRole
from cluster.peers.identity import PeerIdentity, PeerRefusal
from cluster.peers.link import FramedPeerConnection, PeerConnectionLimits
from cluster.peers.packing import Message, pack_message
from cluster.util.addresses import Address
from flo._util.happy_eyeballs import create_connection

GUEST: Final = 0
VISIT_S: Final = 10.0
"""How long a guest may stay: longer than a commit is tried."""
_LIMITS: Final = PeerConnectionLimits(DEFAULT_FRAME_BYTES_MAX, DEFAULT_FRAME_BYTES_MAX, 1)

OnGuest = Callable[[PeerIdentity, Message, Callable[[Message], None]], None]
"""Gets a guest's identity, its question, and what sends the response."""


class IncomingJoin:
    """The accepting side of a guest's link."""

    def __init__(self, link: FramedPeerConnection, on_guest: OnGuest) -> None:
        self._link = link
        self._on_guest = on_guest
        self._has_asked = False

    def hear(self, _node_id: int, messages: list[Message]) -> None:
        identity = self._link.handshake.peer
        if self._has_asked or len(messages) > 1 or identity is None:
            self._link.drop("a node that has not joined may send only one request per connection")
            return
        self._has_asked = True
        self._on_guest(identity, messages[0], self._answer)

    def _answer(self, message: Message) -> None:
        if not self._link.closing and self._link.enqueue(pack_message(message)):
            self._link.flush()


class OutgoingJoin:
    """The asking side. After `ask`, `link` tells why there is no response."""

    def __init__(
        self, identity: PeerIdentity, secret: bytes | None, question: Message, rejections: int = 0
    ) -> None:
        self.answer: Message | None = None
        self._question = question
        self._is_open = False
        handshake = Handshake(
            HandshakeRole.DIALER,
            identity,
            secret=secret or b"",
            nonce=secrets.token_bytes(NONCE_BYTES),
            verify=_accept,
            certificate=Certificate(),
            rejections=rejections,
        )
        self.link = FramedPeerConnection(handshake, self, self._hear, _LIMITS, expected_id=GUEST)

    async def ask(self, address: Address, connect_timeout_s: float = 2.0) -> None:
        """Returns when the connection has ended. Raises OSError and UnicodeError."""
        try:
            async with asyncio.timeout(connect_timeout_s):
                await create_connection(lambda: self.link, address.host, address.port)
            async with asyncio.timeout(VISIT_S):
                await self.link.closed.wait()
        finally:
            if self._is_open:
                self.link.drop("no answer")

    def link_opened(self, link: FramedPeerConnection) -> str | None:
        self._is_open = True
        return None

    def link_established(self, link: FramedPeerConnection) -> None:
        link.enqueue(pack_message(self._question))
        link.flush()

    def link_closed(self, link: FramedPeerConnection) -> None:
        self._is_open = False

    def _hear(self, _node_id: int, messages: list[Message]) -> None:
        self.answer = messages[0]
        self.link.drop("the join request has been answered")


def _accept(_identity: PeerIdentity) -> PeerRefusal | None:
    return None
