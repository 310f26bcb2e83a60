"""Calls continue at another node when theirs falls silent, and only then."""

import asyncio
from contextlib import suppress

import pytest

from flo import FloClient, RetryPolicy
from flo._rpc import failover as _failover
from flo._rpc import pool as _pool
from flo.exceptions import RequestTimeoutError
from flo.types import DequeueOptions
from flo.wire.connection import Request
from flo.wire.messages import core as wire
from flo.wire.messages.queue import QueueDequeue, QueueSettle
from tests.unit.client.fake_node import Action, FakeCluster, FakeNode, Hold, Park
from tests.unit.client.fake_queue import MESSAGE


@pytest.fixture(autouse=True)
def quick(monkeypatch: pytest.MonkeyPatch) -> None:
    """A tenth of the real times, and a pool that gives no node up."""
    for name in ("CHECK_S", "LATE_S", "PING_WAIT_S"):
        monkeypatch.setattr(_failover, name, getattr(_failover, name) / 10)
    monkeypatch.setattr(_pool, "_SILENCE_CHECK_S", 1000)


def led_by_first(cluster: FakeCluster) -> list[FakeNode]:
    cluster.lead(cluster.nodes[0].address)
    return cluster.nodes


async def until_it_gets_calls(client: FloClient, node: FakeNode) -> None:
    while not node.of_type(wire.KvExists):
        await client.kv.exists("key")


async def test_a_write_goes_on_elsewhere_and_runs_once() -> None:
    async with FakeCluster(2) as cluster:
        frozen, other = led_by_first(cluster)
        async with FloClient(frozen.address) as client:
            await client.kv.incr("key")
            frozen.script = lambda _: Hold()
            await client.kv.incr("key")
            await client.kv.incr("key")
            assert len(frozen.of_type(wire.KvIncr)) == len(other.of_type(wire.KvIncr)) == 2
            frozen.release()
            await until_it_gets_calls(client, frozen)
            assert len(cluster.store.executed) == 3
            assert frozen.connections_total == 1


async def test_a_slow_call_stays_at_a_node_that_answers_pings(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(_failover, "PING_WAIT_S", 5.0)
    async with FakeCluster(2) as cluster:
        slow, other = led_by_first(cluster)
        async with FloClient(slow.address) as client:
            slow.script = lambda request: Park() if isinstance(request.body, wire.KvPut) else None
            putting = asyncio.create_task(client.kv.put("key", b"value"))
            await slow.until(lambda _: len(slow.of_type(wire.Ping)) > 3)
            slow.script = None
            slow.wake()
            await putting
            assert not other.connections_total


async def test_a_distant_node_gets_a_round_trip_more_for_its_ping(monkeypatch) -> None:
    monkeypatch.setattr(_failover, "ROUND_TRIP_MAX_S", 1000)
    async with FakeCluster(2) as cluster:
        late, other = led_by_first(cluster)
        async with FloClient(late.address) as distant, FloClient(late.address) as near:
            await distant.ping(other.address)
            pool = distant._link.pool
            pool.note_round_trip(pool.channels[0].endpoint, 1000)
            late.script = lambda _: Hold()
            getting = asyncio.create_task(distant.kv.get("key"))
            await late.until(lambda _: bool(late.of_type(wire.Ping)))
            await near.kv.exists("key")
            assert not other.of_type(wire.KvGet)
            late.release()
            await getting


async def test_calls_stay_while_no_other_node_answers() -> None:
    async with FakeCluster(2) as cluster:
        first, other = led_by_first(cluster)
        async with FloClient(first.address) as client:
            await client.ping(other.address)
            first.script = other.script = lambda _: Hold()
            getting = asyncio.create_task(client.kv.get("key"))
            await other.until(lambda _: len(other.of_type(wire.PartitionTableRequest)) > 2)
            assert not other.of_type(wire.KvGet)
            first.release()
            await getting


async def test_a_call_that_may_not_try_again_waits_for_its_node() -> None:
    async with FakeCluster(2) as cluster:
        frozen, other = led_by_first(cluster)
        async with FloClient(frozen.address, retry=RetryPolicy(max_attempts=1)) as client:
            frozen.script = lambda _: Hold()
            getting = asyncio.create_task(client.kv.get("key"))
            while not other.of_type(wire.KvExists):
                with suppress(RequestTimeoutError):
                    await client.kv.exists("key", timeout_ms=30)
            frozen.release()
            assert await getting is None


@pytest.mark.parametrize("block_ms", [None, 10_000], ids=["in a session", "blocked"])
async def test_a_late_delivery_is_given_back_unless_the_caller_has_it(block_ms: int | None) -> None:
    def deliver(request: Request) -> Action:
        if isinstance(request.body, QueueSettle):
            return Park()
        if not isinstance(request.body, QueueDequeue):
            return None
        is_recovery = block_ms and not request.body.wait_ms
        return MESSAGE._replace(messages=()) if is_recovery else MESSAGE

    async with FakeCluster(2, partition_count=1) as cluster:
        frozen, other = led_by_first(cluster)
        other.script = deliver
        async with FloClient(frozen.address) as client:
            options = DequeueOptions(block_ms=block_ms)
            frozen.script = deliver
            await client.queue.dequeue("mail", 1, options)  # It opens the session.
            frozen.script = lambda _: Hold()
            taking = asyncio.create_task(client.queue.dequeue("mail", 1, options))
            await frozen.until(lambda _: len(frozen.of_type(QueueDequeue)) == 2)
            await client.kv.get("key")
            assert len((await taking).messages) == 1
            # The node had taken a message before it froze, so a cancel comes too late.
            frozen.script = deliver
            (connection,) = frozen.connections
            connection.parked, connection.held = connection.held, []
            frozen.wake()
            await until_it_gets_calls(client, frozen)
            assert len(frozen.of_type(QueueSettle)) == bool(block_ms)
            frozen.drop_connections()


async def test_behind_much_data_only_an_election_moves_calls() -> None:
    async with FakeCluster(2, partition_count=1) as cluster:
        frozen, other = led_by_first(cluster)
        async with FloClient(frozen.address) as client:
            await client.kv.put("key", b"opens the session")
            frozen.script = lambda _: Hold()
            putting = asyncio.gather(*(client.kv.put("key", bytes(60_000)) for _ in range(5)))
            await other.until(lambda _: len(other.of_type(wire.PartitionTableRequest)) > 3)
            assert not other.of_type(wire.KvPut)
            cluster.lead(other.address)
            await putting
