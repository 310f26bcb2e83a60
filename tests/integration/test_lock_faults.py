"""Locks while nodes are killed, clocks jump, the network is cut, and holders die or stand still."""

import asyncio
import signal
import sys
from asyncio.subprocess import PIPE, Process
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import cast

import pytest

from bench.harness.local_cluster import LocalCluster
from cluster import Node, NodeConfig
from cluster.testing import EmbeddedCluster
from cluster.util.clock import SystemClock
from flo import FloClient, Lock, LockLostError, PutOptions
from flo._rpc.connection import TcpConnector
from tests.integration.kit import eventually
from tests.support.old_release import ROOT

HOUR_MS = 3_600_000
HOLDER = """
import asyncio
import sys

from flo import FloClient, LockLostError


async def main():
    async with FloClient(sys.argv[1]) as client:
        try:
            async with client.lock("report", ttl="1s") as lock:
                print(lock.token, flush=True)
                await asyncio.sleep(600)
        except LockLostError:
            print("lost", flush=True)


asyncio.run(main())
"""


class Resource:
    """What a lock protects: it refuses tokens below the highest one."""

    def __init__(self) -> None:
        self.token = 0

    def write(self, token: int) -> bool:
        is_late = token < self.token
        self.token = max(token, self.token)
        return not is_late


def is_held(lock: Lock) -> bool:
    with suppress(LockLostError):
        lock.check()
        return True
    return False


async def leader_of_the_lock(client: FloClient) -> int:
    partition = client._open_caller().partition_of(b"default", b"lock:report")
    status = cast("dict[str, list[dict[str, int]]]", await client.cluster_status())
    return next(row["leader"] for row in status["partitions"] if row["partition"] == partition)


async def test_one_holder_while_its_leader_is_killed(cluster: LocalCluster) -> None:
    resource, inside, turns, done = Resource(), list[Lock](), 0, False

    async def contend(client: FloClient) -> None:
        nonlocal turns
        while not done:
            with suppress(LockLostError):
                async with client.lock("report", "3s") as lock:
                    inside.append(lock)
                    try:
                        for _ in range(3):
                            lock.check()
                            assert [each for each in inside if is_held(each)] == [lock]
                            assert resource.write(lock.token)
                            await client.kv.incr("steps")
                        turns += 1
                    finally:
                        inside.remove(lock)

    async def kill() -> None:
        nonlocal done
        await more_turns()
        cluster.kill(await leader_of_the_lock(one))
        await more_turns()
        done = True

    async def more_turns() -> None:
        wanted = turns + 10

        async def reached() -> bool:
            return turns >= wanted

        await eventually("the lock goes round", reached)

    async with (
        FloClient(cluster.endpoints, timeout_ms=20_000) as one,
        FloClient(cluster.endpoints, timeout_ms=20_000) as other,
        asyncio.TaskGroup() as group,
    ):
        for client in (one, one, other, other):
            group.create_task(contend(client))
        group.create_task(kill())


# --- holders ---


@pytest.fixture(scope="module")
def nodes() -> Iterator[EmbeddedCluster]:
    with EmbeddedCluster() as running:
        yield running


@asynccontextmanager
async def holder(endpoints: str) -> AsyncIterator[tuple[Process, int]]:
    """A program that has the lock, and its token."""
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-c", HOLDER, endpoints, cwd=ROOT, stdout=PIPE
    )
    try:
        assert process.stdout is not None
        yield process, int(await process.stdout.readline())
    finally:
        with suppress(ProcessLookupError):
            process.kill()
        await process.wait()


async def test_a_holder_that_stands_still_is_ended_when_it_goes_on(nodes: EmbeddedCluster) -> None:
    async with nodes.client() as client, holder(nodes.endpoints) as (held, token):
        held.send_signal(signal.SIGSTOP)
        async with client.lock("report") as lock:
            assert lock.token > token
            held.send_signal(signal.SIGCONT)
            assert held.stdout is not None
            assert await held.stdout.readline() == b"lost\n"
            lock.check()


async def test_the_lock_of_a_killed_holder_ends(nodes: EmbeddedCluster) -> None:
    async with nodes.client() as client, holder(nodes.endpoints) as (held, token):
        held.kill()
        async with client.lock("report") as lock:
            assert lock.token > token


class CutConnector(TcpConnector):
    """Reaches no node while it is cut."""

    is_cut = False

    async def connect(self, endpoint, on_lost):
        if self.is_cut:
            raise OSError("cut")
        return await super().connect(endpoint, on_lost)


async def test_a_holder_that_is_cut_off_ends_before_the_next_begins(
    nodes: EmbeddedCluster,
) -> None:
    connector = CutConnector()
    away = FloClient(nodes.endpoints, connector=connector)
    async with nodes.client() as client, away:
        held, lost = asyncio.Event(), asyncio.Event()

        async def hold() -> None:
            async with away.lock("report", "1s"):
                connector.is_cut = True
                away.interrupt()
                held.set()
                await asyncio.sleep(600)

        async def work() -> None:
            with pytest.raises(LockLostError, match="not renewed in time"):
                await hold()
            lost.set()

        working = asyncio.create_task(work())
        await held.wait()
        async with client.lock("report"):
            assert lost.is_set()
        await working


# --- clocks ---


class JumpingClock(SystemClock):
    ahead_ms = 0

    def wall_ms(self) -> int:
        return super().wall_ms() + self.ahead_ms


async def test_tokens_protect_when_a_clock_jumps(tmp_path: Path) -> None:
    clock, resource = JumpingClock(), Resource()
    config = NodeConfig(tmp_path / "node", listen="127.0.0.1:0", peer_listen="127.0.0.1:0")
    async with Node(config, clock=clock) as node, FloClient(node.endpoint) as other:
        client = node.client()
        first, second = client.lock("report", "30s"), other.lock("report", "30s")
        assert await first.acquire()
        assert resource.write(first.token)
        clock.ahead_ms = HOUR_MS
        assert await second.acquire()
        assert is_held(first), "it cannot know yet"
        assert resource.write(second.token)
        assert not resource.write(first.token)
        assert not await first.release()
        assert await second.release()

        # Locks continue while the time goes at half speed: also this one ends, and is taken.
        clock.ahead_ms = 0
        await client.kv.put("lock:report", "a dead holder", PutOptions(ttl_ms=500))
        async with client.lock("report", "3s", wait="20s") as lock:
            await asyncio.sleep(3.5)
            lock.check()
