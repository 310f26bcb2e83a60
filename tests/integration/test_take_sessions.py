"""The session of a blocking take changes neither its result nor its errors."""

import asyncio

import pytest

from cluster import Node
from flo import DequeueOptions, FloClient, RequestTimeoutError, RetryPolicy, UnavailableError
from flo._rpc.endpoints import parse_endpoints
from flo.wire.messages.core import OpenSession
from flo.wire.messages.deliveries import delivers
from flo.wire.routing import partition_of
from flo.wire.status import Ran, Reason, Refusal
from tests.integration.takes_kit import (
    NS,
    VALUE,
    WAIT_MS,
    cluster_of,
    prepare,
    take,
    until_parked,
)
from tests.support.waiting import until
from tests.unit.client.fake_node import FakeCluster, Hold
from tests.unit.client.scripted import scripted


async def test_a_first_take_times_out_like_any_other():
    async with scripted() as there:
        there.answers[OpenSession] = Hold()
        with pytest.raises(RequestTimeoutError, match=r"queue\.dequeue of 'x'"):
            await there.client.queue.dequeue("x", 1, DequeueOptions(block_ms=1), timeout_ms=20)


async def test_a_refused_session_is_an_error_of_the_take():
    refusal = Refusal(Reason.LEADER_UNKNOWN, Ran.NO, "no leader")
    async with (
        FakeCluster() as cluster,
        FloClient(cluster.endpoints, retry=RetryPolicy(max_attempts=2)) as client,
    ):
        cluster.nodes[0].script = lambda each: refusal if type(each.body) is OpenSession else None
        with pytest.raises(
            UnavailableError, match=r"queue\.dequeue of 'x': no leader.* 2 attempts"
        ):
            await take(client, "queue")


async def test_a_take_outlasts_a_new_cluster_with_more_partitions(tmp_path):
    """It opens its session in the partition that the queue had before."""
    queue = next(name for name in "abcdefgh" if partition_of(NS, name.encode(), 2))
    async with cluster_of(tmp_path / "old", 1) as nodes:
        await nodes.start(1)
        await nodes.ready()
        old = nodes.running[1]
        config = nodes.config(1, data_dir=tmp_path / "new", partition_count=2)
        async with FloClient(old.endpoint) as client:
            options = DequeueOptions(block_ms=WAIT_MS)
            taking = asyncio.create_task(client.queue.dequeue(queue, 1, options))
            await until(lambda: client._open_caller().sessions._exclusive)
            await old.stop()
            async with Node(config) as new:
                await new.client().queue.enqueue(queue, VALUE)
                assert [each.payload for each in (await taking).messages] == [VALUE]


async def test_the_next_take_leaves_the_result_of_a_cancelled_one(tmp_path):
    """The forwarding node loses the leader's response, and needs it again for the release."""
    async with cluster_of(tmp_path, 2) as nodes:
        await nodes.start(1, 2)
        await nodes.ready()
        leader, forwarder = nodes.running[1], nodes.running[2]
        add = await prepare(leader, "queue")
        async with FloClient(forwarder.endpoint) as client:
            router = client._link._router
            channel = await router.pool.open(*parse_endpoints(forwarder.endpoint))
            router.channel = lambda _: channel
            for _ in range(3):
                await add()
            # They open two sessions, and leave one message.
            await asyncio.gather(take(client, "queue"), take(client, "queue"))
            link = forwarder._core._network._links[1]._transport
            link.pause_reading()
            cancelled = take(client, "queue")
            while (await leader.client().queue.peek("x", 1)).messages:
                assert not cancelled.done()
            cancelled.cancel()
            await asyncio.wait([cancelled])
            taking = take(client, "queue")
            await until_parked(leader, "queue")
            link.abort()
            assert delivers(await taking)
            assert len(client._open_caller().sessions._idle[0]) == 2
