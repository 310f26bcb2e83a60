"""Messages taken for a client that is gone: a queue and a group have them back, undelivered."""

import asyncio

import pytest

from cluster.config.node import Limits
from cluster.protocols.local_channel import LocalConnector
from flo._rpc.endpoints import Endpoint
from flo.wire.connection import encode_request
from flo.wire.messages.core import Body, CallContext, OpenSession, SessionOpened
from flo.wire.messages.group import GroupRead
from flo.wire.messages.queue import QueueDequeue, QueueEnqueue, QueueMessages
from flo.wire.messages.stream import Records, StreamAppend, StreamItem
from flo.wire.registry import OP_OF_REQUEST
from flo.wire.routing import partition_of
from tests.unit.node.gateway_kit import until
from tests.unit.node.small_cluster import SmallCluster
from tests.unit.node.small_gateway import small_client

NS = b"default"
TAKES = [
    (QueueDequeue(NS, b"q"), 2),
    (GroupRead(NS, b"s", b"g", b"c"), 2),
    # It still waits for a session, and so takes nothing.
    (QueueDequeue(NS, b"q", 1, 60_000), 1),
]
"""Requests, and the token of the next delivery."""


@pytest.fixture
def cluster() -> SmallCluster:
    cluster = SmallCluster()
    cluster.run(QueueEnqueue(NS, b"q", b"x"))
    cluster.run(StreamAppend(NS, b"s", (StreamItem(b"x"),)))
    return cluster


def taken_again(cluster: SmallCluster, body: Body) -> list[tuple[bytes, int]]:
    """Payload and token of what the next consumer gets."""
    answer = cluster.run(body)
    if isinstance(answer, QueueMessages):
        assert [message.delivery_count for message in answer.messages] == [1]
        return [(message.payload, message.token) for message in answer.messages]
    assert isinstance(answer, Records)
    return [(record.payload, record.token) for record in answer.records]


@pytest.mark.parametrize("context", [None, CallContext(deadline_ms=60_000)])
@pytest.mark.parametrize(("body", "token"), TAKES)
async def test_when_its_connection_ends(
    cluster: SmallCluster, body: Body, token: int, context: CallContext | None
) -> None:
    async with small_client(cluster) as client:
        admission = cluster.nodes[1].router.admission
        client.send(encode_request(1, 1, OP_OF_REQUEST[type(body)], body, context))
        await until(lambda: admission.calls > 0)
        client.disconnect()
        for _ in range(10):  # The node reads the end of the connection.
            await asyncio.sleep(0)
        cluster.settle()
        assert admission.calls == 0
        assert taken_again(cluster, body) == [(b"x", token)]


async def test_not_if_the_client_gets_them_with_its_next_try(cluster: SmallCluster) -> None:
    """Otherwise two consumers would have the same message."""
    body = QueueDequeue(NS, b"q")
    opened = cluster.run(OpenSession(partition_of(NS, b"q", len(cluster.replicas))))
    assert isinstance(opened, SessionOpened)
    context = CallContext(opened.session, 1, 1, deadline_ms=60_000)
    async with small_client(cluster) as client:
        client.send(encode_request(1, 1, OP_OF_REQUEST[QueueDequeue], body, context))
        await until(lambda: cluster.nodes[1].router.admission.calls > 0)
        client.disconnect()
        for _ in range(10):  # The node reads the end of the connection.
            await asyncio.sleep(0)
        cluster.settle()
        again = cluster.run(body, context=context)
        assert isinstance(again, QueueMessages)
        assert [message.payload for message in again.messages] == [b"x"]
        assert cluster.run(body) == QueueMessages(())


@pytest.mark.parametrize("body", [body for body, _ in TAKES])
async def test_when_a_caller_in_the_same_process_is_cancelled(
    cluster: SmallCluster, body: Body
) -> None:
    node = Endpoint("local", 1)
    router = cluster.nodes[1].router
    connector = LocalConnector(node, router, Limits(), partition_count=4)
    channel = await connector.connect(node, lambda _: None)
    reply = channel.send(body, CallContext(deadline_ms=60_000))
    reply.cancel()
    cluster.settle()
    assert taken_again(cluster, body) == [(b"x", 2)]
