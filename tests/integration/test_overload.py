"""Ten times the load that a cluster can serve: it stays up, and says what it did not do.

What a node may hold is bounded by docs/reference/limits/nodes.md#memory. Every refusal says that
nothing ran, and is believed only as far as the counters agree.

Leaders must stay, also beside other programs, unless the machine makes a node stand still. That no
deadline passes is required only while the cluster has the machine to itself.
"""

import asyncio
import logging
import time
from collections.abc import Callable, Coroutine

import pytest
import uvloop

from bench.harness.local_cluster import LocalCluster
from flo import FloClient
from flo.wire.status import Ran, Status
from tests.integration.node_watch import NodeWatch, leaderships_of, wait_until_settled
from tests.integration.overload_load import (
    NAMESPACE,
    OpenConnection,
    OpenLoad,
    Tally,
    get,
    increment,
    put,
)
from tests.support.systems import linux_only

logger = logging.getLogger("flo.tests")

MIB = 1 << 20
MEMORY_MAX = 384 * MIB
"""Of each node. With default limits docs/reference/limits/nodes.md#memory allows more than twice as
much; without bounds these tests need several times as much."""
PATIENCE_S = 300.0
CAPACITY_S = 1.0
LARGE_BYTES_PER_S = 400 * MIB
"""Several times what the disks and processors of one machine take for three nodes."""


async def capacity_of(cluster: LocalCluster) -> float:
    """Increments per second while clients wait for responses."""
    async with OpenLoad() as load:
        for number, port in enumerate(cluster.client_ports.values()):
            for each in range(4):
                key = b"capacity-%d-%d" % (number, each)
                await load.connect(port, increment(key, revision=1), 0, window=32)
        begun = time.monotonic()
        await load.run(CAPACITY_S)
        await load.drain(PATIENCE_S)
        return load.tally.done / (time.monotonic() - begun)


def check_refusals(tally: Tally, watch: NodeWatch) -> None:
    """Nothing but overload, and nothing that may have run."""
    for refusal, count in tally.refusals():
        if refusal.status == Status.OVERLOADED:
            assert refusal.ran is Ran.NO, f"{count} times: {refusal}"
        else:
            assert refusal.status == Status.UNAVAILABLE, f"{count} times: {refusal}"
            assert watch.is_disturbed, f"{count} times: {refusal}"


async def check_counters(
    cluster: LocalCluster, counters: list[tuple[bytes, OpenConnection]]
) -> None:
    """What was acknowledged was done once, and what was refused as not run was not done."""
    async with FloClient(cluster.endpoints, namespace=NAMESPACE.decode(), timeout_ms=60_000) as flo:
        for key, connection in counters:
            found = await flo.kv.get(key.decode())
            counted = 0 if found is None else int.from_bytes(found.value, "little")
            tally = connection.tally
            unknown = sum(count for refusal, count in tally.refusals() if refusal.ran is not Ran.NO)
            assert tally.done <= counted <= tally.done + unknown, key


async def served_all_the_while(
    cluster: LocalCluster, work: Callable[[], Coroutine[None, None, None]]
) -> None:
    """A client of ours gets through, while `work` continues and at once after it."""
    async with FloClient(cluster.endpoints, timeout_ms=60_000) as flo:
        done = asyncio.create_task(work())
        number = 0
        while not done.done():
            number += 1
            counter = await flo.kv.incr("served")
            assert counter.value == number
            await asyncio.sleep(0.01)
        await done
        for _ in range(100):
            await flo.kv.incr("served")


async def ten_times(cluster: LocalCluster, seconds: float, connections: int) -> None:
    ports = list(cluster.client_ports.values())
    capacity = await capacity_of(cluster)
    await wait_until_settled(cluster)
    before = await leaderships_of(cluster)
    async with OpenLoad() as load:
        counters: list[tuple[bytes, OpenConnection]] = []
        for number in range(connections):
            key = b"counter-%d" % number
            frame = increment(key, revision=1 + number % 2)
            rate = 10 * capacity / connections
            counters.append((key, await load.connect(ports[number % 3], frame, rate)))
        for number in range(connections // 5):
            size = min((64 << 10) << number % 5, MIB)
            frame = put(b"large-%d" % number, bytes(size), revision=1)
            rate = LARGE_BYTES_PER_S / (connections // 5) / size
            await load.connect(ports[number % 3], frame, rate)

        async def offer() -> None:
            # The nodes may be faster now than when their capacity was measured.
            await load.run(seconds, until_refused=seconds + 30)
            await load.drain(PATIENCE_S)

        with NodeWatch(cluster) as watch:
            await served_all_the_while(cluster, offer)
        after = await leaderships_of(cluster)
        tally = load.tally
        peaks = {node: peak // MIB for node, peak in watch.peak_bytes.items()}
        logger.info(
            "capacity %.0f/s; offered %.0f/s for %g s; %d sent, %d done, %d refused; peaks in MiB"
            " %s; a node got no processor for %.0f%% of half a second, this process for %.2f s; a"
            " sync took %.2f s; others took %.0f%% of the processors; %d replicas saw an election",
            *(capacity, 10 * capacity, seconds, tally.sent, tally.done, tally.refused.total()),
            *(peaks, 100 * watch.waited_share, watch.latest_s, watch.slowest_sync_s),
            100 * watch.others_share,
            sum(before[key] != after[key] for key in before),
        )
        assert not watch.dead
        assert max(watch.peak_bytes.values()) < MEMORY_MAX
        assert before == after or watch.is_starved, "an election"
        assert tally.ended_by_node == 0
        assert tally.unanswered == 0
        assert any(refusal.status == Status.OVERLOADED for refusal, _ in tally.refusals())
        check_refusals(tally, watch)
        await check_counters(cluster, counters)
    assert await capacity_of(cluster) > 0


@pytest.mark.early
@linux_only
def test_ten_times_the_load(cluster: LocalCluster) -> None:
    uvloop.run(ten_times(cluster, seconds=5, connections=40))


@pytest.mark.long
@pytest.mark.timeout(900)
@linux_only
def test_ten_times_the_load_for_longer_over_more_connections(cluster: LocalCluster) -> None:
    uvloop.run(ten_times(cluster, seconds=120, connections=500))


async def clients_that_do_not_read(cluster: LocalCluster) -> None:
    ports = list(cluster.client_ports.values())
    async with OpenLoad() as first:
        await first.connect(ports[0], put(b"large", bytes(MIB), revision=1), 0, window=1)
        await first.run(0)
        await first.drain(PATIENCE_S)
    await wait_until_settled(cluster)
    before = await leaderships_of(cluster)
    async with OpenLoad() as load:
        for number in range(30):
            frame = get(b"large", revision=1 + number % 2)
            await load.connect(ports[number % 3], frame, 0, window=300, reads=number % 2 == 0)

        async def offer() -> None:
            await load.run(3)
            for connection in load.connections:
                connection.read_on()
            await load.drain(PATIENCE_S)

        with NodeWatch(cluster) as watch:
            await served_all_the_while(cluster, offer)
        assert not watch.dead
        assert max(watch.peak_bytes.values()) < MEMORY_MAX
        assert before == await leaderships_of(cluster) or watch.is_starved, "an election"
        assert load.tally.unanswered == 0
        check_refusals(load.tally, watch)


@linux_only
def test_clients_that_ask_for_much_and_do_not_read(cluster: LocalCluster) -> None:
    uvloop.run(clients_that_do_not_read(cluster))


async def requests_that_do_not_end(cluster: LocalCluster) -> None:
    ports = list(cluster.client_ports.values())
    async with OpenLoad() as load:
        frame = put(b"unfinished", bytes(MIB), revision=1)
        with NodeWatch(cluster) as watch:
            for number in range(600):
                connection = await load.connect(ports[number % 3], frame, 0)
                connection.send(frame[:-1], 0)

            async def offer() -> None:
                """Large values of others get through, between those that hold the capacity."""
                async with OpenLoad() as others:
                    for port in ports:
                        await others.connect(
                            port, put(b"finished", bytes(MIB), revision=1), 0, window=1
                        )
                    await others.run(1)

            await served_all_the_while(cluster, offer)
        assert not watch.dead
        assert max(watch.peak_bytes.values()) < MEMORY_MAX


@linux_only
def test_many_requests_that_do_not_end(cluster: LocalCluster) -> None:
    uvloop.run(requests_that_do_not_end(cluster))
