"""Passes requests from the in-process client to the node, without a socket but with the same
limits.

`flo.wire.rules` checks each request and refuses what a connection would refuse. Common requests and
all responses are passed on without encoding.
"""

import asyncio
from functools import partial
from typing import TYPE_CHECKING, Final

from cluster.gate.request import ClientRequest, ProtocolLimits
from cluster.protocols.sent_deliveries import give_back
from flo._rpc.transport import Channel, ChannelLost, LostCallback, Reply
from flo.exceptions import NotConnectedError, ValidationError
from flo.wire.errors import LocalProtocolError, ProtocolError
from flo.wire.messages.core import (
    Body,
    CallContext,
    PartitionRow,
    PartitionTable,
    PartitionTableRequest,
)
from flo.wire.messages.node import ClusterIdentityRequest, NodeListRequest
from flo.wire.rules import checked
from flo.wire.status import Ran, Reason, Refusal

if TYPE_CHECKING:
    from cluster.config.node import Limits
    from cluster.gate.callers import Caller
    from cluster.primitives.operation import Answer
    from cluster.protocols.runner import RequestRunner
    from cluster.services.relay import BlockingRequest
    from flo._rpc.endpoints import Endpoint

_ONLY_HERE: Final = "an embedded node's client can send requests to that node only"


class LocalConnector:
    """Implements `Connector` for the client of an embedded node.

    The partition table tells the client that this node leads everything, so it never connects to
    another one: the node forwards requests to the leaders. Without `caller` the client has all
    permissions.
    """

    def __init__(
        self,
        endpoint: "Endpoint",
        router: "RequestRunner",
        limits: "Limits",
        *,
        partition_count: int,
        protocol: str = "flo",
        caller: "Caller | None" = None,
    ) -> None:
        self._caller = caller or router.admission.gate.own_caller(protocol)
        self._endpoint = endpoint
        self._router = router
        self._limits = limits
        row = PartitionRow(str(endpoint), ())
        self._table = PartitionTable(1, (row,) * partition_count)
        self._channel: LocalChannel | None = None

    async def connect(self, endpoint: "Endpoint", on_lost: LostCallback) -> Channel:
        if endpoint != self._endpoint:
            raise OSError(_ONLY_HERE)
        self._channel = LocalChannel(
            endpoint, self._router, self._limits, self._table, on_lost, caller=self._caller
        )
        return self._channel

    async def ask(self, body: Body, context: CallContext) -> Reply:
        """Sends one request without the client's retries and timeouts."""
        assert self._channel is not None, "the client must connect before it sends a request"
        return await self._channel.send(body, context)

    def refuse(self, refusal: Refusal) -> None:
        """Refuses new requests from now on; running ones continue."""
        if self._channel is not None:
            self._channel.refuse(refusal)

    def abandon(self, refusal: Refusal) -> None:
        """Refuses new requests, and ends running ones: they may have taken effect."""
        if self._channel is not None:
            self._channel.abandon(refusal)

    def resume(self, router: "RequestRunner") -> None:
        """Accepts requests again, with all permissions, for a node that has restarted."""
        self._router, self._caller = router, router.admission.gate.own_caller(self._caller.protocol)
        if self._channel is not None:
            self._channel.resume(router, self._caller)

    async def drained(self) -> None:
        """Returns when all requests are answered."""
        if self._channel is not None:
            await self._channel.drained()


class LocalChannel:
    """Implements `Channel`. Answers arrive in a later pass of the event loop, never inside
    `send`."""

    def __init__(
        self,
        endpoint: "Endpoint",
        router: "RequestRunner",
        limits: "Limits",
        table: PartitionTable,
        on_lost: LostCallback,
        *,
        caller: "Caller",
    ) -> None:
        self._caller = caller
        self._protocol_limits = ProtocolLimits(protocol=caller.protocol)
        """Objects are not encoded, so only the node's own limits apply."""
        self._endpoint = endpoint
        self._router = router
        self._requests_max = limits.connection_requests_max
        self._value_bytes_max = limits.value_bytes_max
        self._table = table
        self._on_lost = on_lost
        self._loop = asyncio.get_running_loop()
        self._replies: set[asyncio.Future[Reply]] = set()
        self._sending = False
        self._refusal: Refusal | None = None
        self._lost: ChannelLost | None = None
        self._closed = asyncio.Event()
        self._progress = asyncio.Event()
        """Set with every response. Clear it before waiting."""

    @property
    def endpoint(self) -> "Endpoint":
        return self._endpoint

    @property
    def peer(self) -> "Endpoint":
        return self._endpoint

    @property
    def congested(self) -> bool:
        return len(self._replies) >= self._requests_max

    @property
    def unanswered(self) -> int:
        return len(self._replies)

    @property
    def end_reason(self) -> str:
        return "" if self._lost is None else self._lost.message

    def send(self, body: Body, context: CallContext) -> asyncio.Future[Reply]:
        reply: asyncio.Future[Reply] = self._loop.create_future()
        if self._lost is not None:
            reply.set_result(self._lost)
            return reply
        self._replies.add(reply)
        self._sending = True
        try:
            self._run(body, context, reply)
        except BaseException:
            self._replies.discard(reply)
            raise
        finally:
            self._sending = False
        return reply

    async def writable(self) -> None:
        while self.congested and self._lost is None:
            await self._next_answer()

    async def drained(self) -> None:
        while self._replies:
            await self._next_answer()

    def silence_s(self, now: float) -> float:
        # The node itself times out requests, so the channel never counts as silent.
        return 0.0

    def overdue_s(self, now: float) -> float:
        return 0.0

    @property
    def answers_soon(self) -> bool:
        return True

    def refuse(self, refusal: Refusal) -> None:
        self._refusal = refusal

    def abandon(self, refusal: Refusal) -> None:
        self._refusal = refusal
        for reply in list(self._replies):
            self._deliver(reply, refusal._replace(ran=Ran.UNKNOWN))

    def resume(self, router: "RequestRunner", caller: "Caller") -> None:
        self._router, self._caller, self._refusal = router, caller, None

    async def finish(self, reason: str) -> None:
        # Replies that nobody awaits any more are given back as they come.
        pass

    def close(self, reason: str) -> None:
        if self._lost is None:
            self._lost = ChannelLost(
                NotConnectedError, f"the in-process connection to the node is closed: {reason}"
            )
            self._loop.call_soon(self._end, self._lost)

    async def wait_closed(self) -> None:
        await self._closed.wait()

    def _run(self, body: Body, context: CallContext, reply: "asyncio.Future[Reply]") -> None:
        if self._refusal is not None:
            self._answer(reply, self._refusal)
            return
        if isinstance(body, PartitionTableRequest):
            self._answer(reply, self._table)
            return
        if isinstance(body, (NodeListRequest, ClusterIdentityRequest)):
            # The client asks no more after this refusal.
            self._answer(reply, Refusal(Reason.UNKNOWN_OP, Ran.NO, _ONLY_HERE))
            return
        try:
            body = checked(body, self._value_bytes_max)
        except LocalProtocolError as invalid:
            raise ValidationError(str(invalid)) from invalid
        except ProtocolError as error:
            self._answer(reply, error.refusal)
            return
        refusal = self._caller.refuse(body)
        if refusal is not None:
            self._answer(reply, refusal)
            return
        client_request = ClientRequest(body, context, self._protocol_limits, self._caller)
        call = self._router.run(client_request, partial(self._finish, body, reply))
        if call is not None:
            # Also if its caller was cancelled. What it has taken by then goes back.
            reply.add_done_callback(partial(_stop, call))

    def _finish(self, body: Body, reply: "asyncio.Future[Reply]", answer: "Answer") -> None:
        if self._sending:
            # Not at once: a client that sends in a loop must let other tasks run.
            self._loop.call_soon(self._hand_over, body, reply, answer)
        else:
            self._hand_over(body, reply, answer)

    def _hand_over(self, body: Body, reply: "asyncio.Future[Reply]", answer: "Answer") -> None:
        if reply.done():
            give_back(self._router, body, answer)
        self._deliver(reply, answer)

    def _answer(self, reply: "asyncio.Future[Reply]", answer: "Answer") -> None:
        """Answers without the router, while the request is being sent."""
        self._loop.call_soon(self._deliver, reply, answer)

    def _deliver(self, reply: "asyncio.Future[Reply]", answer: Reply) -> None:
        self._replies.discard(reply)
        # The future is already done if its caller was cancelled or timed out.
        if not reply.done():
            reply.set_result(answer)
        self._progress.set()

    async def _next_answer(self) -> None:
        self._progress.clear()
        await self._progress.wait()

    def _end(self, lost: ChannelLost) -> None:
        # First, as the callback reports the number of unanswered requests.
        self._on_lost(self)
        for reply in list(self._replies):
            self._deliver(reply, lost)
        self._progress.set()
        self._closed.set()


def _stop(call: "BlockingRequest", _reply: "asyncio.Future[Reply]") -> None:
    call.stop_waiting()
