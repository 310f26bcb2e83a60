"""The interface between the client and its connections.

`flo._rpc.connection` implements it over TCP; a program with an embedded node can use another one.
"""

import asyncio
from collections.abc import Callable
from typing import Final, NamedTuple, Protocol, TypeAlias

from flo._rpc.endpoints import Endpoint
from flo.exceptions import FloError
from flo.wire.messages.core import Body, CallContext, Result
from flo.wire.status import Refusal


class ChannelLost(NamedTuple):
    """The channel closed before the response arrived: the request may have run."""

    error: type[FloError]
    message: str


class CallMoved(ChannelLost):
    """The node is silent or draining, so the call continues at another one, and gets the same
    result there if it has a session. The channel stays open."""

    __slots__ = ()


class DeadlineExpired:
    """The caller's deadline passed before the response arrived."""

    __slots__ = ()


EXPIRED: Final = DeadlineExpired()

Reply: TypeAlias = Result | Refusal | ChannelLost | DeadlineExpired


class Channel(Protocol):
    """A connection to one node. Requests can be sent without waiting for earlier responses."""

    @property
    def endpoint(self) -> Endpoint:
        """The address that it was opened with."""
        ...

    @property
    def peer(self) -> Endpoint:
        """The address that it reached. It shows whether two names lead to the same node."""
        ...

    @property
    def congested(self) -> bool:
        """Whether too many requests are unsent or unanswered: await `writable` before sending
        more."""
        ...

    @property
    def unanswered(self) -> int:
        """Number of unanswered requests, including abandoned ones."""
        ...

    @property
    def end_reason(self) -> str:
        """Why it closed; only valid afterwards."""
        ...

    def send(self, body: Body, context: CallContext) -> asyncio.Future[Reply]:
        """Sends one request. Cancelling the future abandons the response, not the channel.

        Raises ValidationError, with nothing sent, for values that the protocol cannot carry.
        """
        ...

    async def writable(self) -> None:
        """Returns when the channel is not congested, or has closed."""
        ...

    def silence_s(self, now: float) -> float:
        """How long requests have waited without any data from the node; `now` is event-loop
        time."""
        ...

    def overdue_s(self, now: float) -> float:
        """The same for requests that do not wait for anything at the node."""
        ...

    @property
    def answers_soon(self) -> bool:
        """Whether a healthy node answers a ping at once: it has little to receive and to read
        before."""
        ...

    async def finish(self, reason: str) -> None:
        """Ends requests that lease messages, and returns when the node has back what they took.

        Send no others meanwhile.
        """
        ...

    def close(self, reason: str) -> None:
        """Closes the channel now: unanswered requests are lost."""
        ...

    async def wait_closed(self) -> None:
        """Returns when the channel has closed completely."""
        ...


LostCallback: TypeAlias = Callable[[Channel], None]


class Connector(Protocol):
    """Opens channels."""

    async def connect(self, endpoint: Endpoint, on_lost: LostCallback) -> Channel:
        """Opens a channel; `on_lost` is called once, when it closes. Raises OSError."""
        ...
