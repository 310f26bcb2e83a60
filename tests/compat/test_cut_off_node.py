"""Clients of every kind leave a node that is cut off from the others. `-s` shows how soon."""

import asyncio
import sys
import time
from contextlib import AsyncExitStack, asynccontextmanager, closing, suppress

import pytest
import redis.asyncio

from bench.chaos.proxy import HOST, ProxyLink
from bench.harness.cluster_view import leaders_of, wait_until_settled
from bench.harness.local_cluster import LocalCluster
from cluster.config.http import IRONFLOW_PORT_DISTANCE
from flo import Delivery, FloClient, QueueConfigureOptions
from tests.compat.kit import start_program
from tests.compat.waiting_clients import CLIENTS, Place, keep_running, produce, web
from tests.support.waiting import until

NAMES = [
    *(each.__name__ for each in CLIENTS),
    *("official SDK: dequeue", "official SDK: stream worker"),
]


class LinkedCluster(LocalCluster):
    """A node's own address leads nowhere, since it tells that to the others."""

    def _members(self, node):
        return ",".join(f"{each}={HOST}:{self.links[node, each].port}" for each in self.peer_ports)

    def cut(self, node):
        for pair, link in self.links.items():
            if node in pair:
                link.forward.cut()
                link.backward.cut()

    def heal(self):
        for link in self.links.values():
            link.forward.heal()
            link.backward.heal()


async def opened(stack, port):
    link = ProxyLink(port)
    await link.open()
    stack.push_async_callback(link.close)
    return link


@asynccontextmanager
async def linked(directory):
    async with AsyncExitStack() as stack:
        cluster = LinkedCluster(3, 1, directory, keep=True)
        ports = cluster.peer_ports
        cluster.links = {(a, b): await opened(stack, ports[b]) for a in ports for b in ports}
        for node in ports:
            cluster.links[node, node].refuse()
        await asyncio.to_thread(stack.enter_context, cluster)
        await wait_until_settled(cluster)
        yield cluster, stack


def spawn(stack, work):
    task = asyncio.create_task(work)
    stack.push_async_callback(asyncio.wait, [task])
    stack.callback(task.cancel)


async def official(sdk, port, received):
    with start_program("long_polls", sdk, f"{HOST}:{port}") as program:
        try:
            while line := await asyncio.to_thread(program.stdout.readline):
                received.setdefault(line.strip(), []).append(time.monotonic())
        finally:
            program.kill()


@pytest.mark.parametrize("role", ["leader", "follower"])
async def test_every_client_is_served_again(tmp_path, official_sdk, role):
    async with linked(tmp_path) as (cluster, stack):
        leader = (await leaders_of(cluster))[0]
        node = leader if role == "leader" else leader % 3 + 1
        ports = sorted(cluster.client_ports.values(), key=cluster.client_ports[node].__ne__)
        front = await opened(stack, ports[0])
        api_front = await opened(stack, ports[0] + IRONFLOW_PORT_DISTANCE)
        at, received = Place(front.port, api_front.port, ports), {}
        async with FloClient(at.endpoints) as client:
            await client.queue.configure(
                "consumed", QueueConfigureOptions(delivery=Delivery.CONSUME)
            )
            await client.stream.append("s", b"r")
        for each in CLIENTS:
            spawn(stack, keep_running(each, at, received))
        spawn(stack, official(official_sdk, front.port, received))
        spawn(stack, produce(ports[1], ports[1] + IRONFLOW_PORT_DISTANCE))

        def unserved(since):
            return [name for name in NAMES if received.get(name, [0])[-1] <= since]

        try:
            await until(lambda: not unserved(0), pause_s=0.1)
            cluster.cut(node)
            cut_at = time.monotonic()
            front.lead_to(ports[1])
            api_front.lead_to(ports[1] + IRONFLOW_PORT_DISTANCE)
            since = cut_at + 1  # What was under way has arrived.
            await until(lambda: not unserved(since), pause_s=0.1)
        except (TimeoutError, AssertionError):
            pytest.fail(f"not served: {unserved(time.monotonic() - 10)}")
        for name in NAMES:
            first = min(each for each in received[name] if each > since)
            sys.stdout.write(f"{name:28}{first - cut_at:5.1f} s\n")
        await check_what_goes_on(ports[0])


async def check_what_goes_on(port):
    async with redis.asyncio.Redis(port=port) as sentinel, web(port) as http:
        with pytest.raises(redis.RedisError, match="cannot reach a majority"):
            await sentinel.role()
        assert await sentinel.execute_command("SENTINEL", "MASTERS")
        for path in ("/health", "/", "/v1/kv/watched?stale=true"):
            assert (await http.get(path)).is_success
    async with FloClient(f"{HOST}:{port}") as client:
        assert await client.cluster_status()


async def test_a_failover_a_restart_and_its_own_freeze_close_nothing(tmp_path):
    async with linked(tmp_path) as (cluster, _):
        leader = (await leaders_of(cluster))[0]
        node, other = (each for each in cluster.peer_ports if each != leader)
        reader, writer = await asyncio.open_connection(HOST, cluster.client_ports[node])
        with closing(writer):
            writer.write(b"BRPOP jobs 0\r\n")
            for end, peer in ((cluster.kill, leader), (cluster.stop, other)):
                await asyncio.to_thread(end, peer)
                await asyncio.to_thread(cluster.start, peer)
                await wait_until_settled(cluster)
            with cluster.frozen(node):
                await asyncio.sleep(5)  # Longer than the bound, and than its links last.
            await wait_until_settled(cluster)
            async with redis.asyncio.Redis(port=cluster.client_ports[other]) as client:
                await client.lpush("jobs", "job")
            assert await reader.read(100) == b"*2\r\n$4\r\njobs\r\n$3\r\njob\r\n"


async def test_the_write_of_a_disconnected_client_does_not_run_later(tmp_path):
    async with (
        linked(tmp_path) as (cluster, _),
        redis.asyncio.Redis(port=cluster.client_ports[1]) as client,
    ):
        reader, writer = await asyncio.open_connection(HOST, cluster.client_ports[1])
        with closing(writer):
            writer.write(b"SET key early\r\n")
            assert await reader.readline() == b"+OK\r\n"
            cluster.cut(1)
            await asyncio.sleep(2)  # No node gets it, and it has time left when the cut heals.
            writer.write(b"SET key late\r\n")
            with suppress(ConnectionResetError):
                await reader.read()
        cluster.heal()
        await wait_until_settled(cluster)
        assert await client.get("key") == b"early"
