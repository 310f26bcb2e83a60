"""`[redis] confirm_pops` on real sockets: how a connection ends decides about its last pop."""

import asyncio
import socket
import struct

import pytest

from cluster.levels import NEWEST
from cluster.primitives.redis.unconfirmed_rows import first_holder, newest_id
from cluster.storage.wal_config import WalConfig
from cluster.testing import HOST
from tests.access.tls_kit import on_both_loops, served
from tests.access.wires import resp
from tests.support.nodes import EmbeddedNodes
from tests.support.waiting import until


@pytest.fixture
async def pair(tmp_path):
    """The node with the only replica, and one that forwards."""
    settings = {"wal": WalConfig(segment_bytes=5 << 20), "redis_confirm_pops": True}
    async with EmbeddedNodes(tmp_path, 2, partition_count=1, replication=1, **settings) as nodes:
        await nodes.start(1, 2)
        await nodes.ready()
        await until(lambda: nodes.running[1]._core.partitions[0].level == NEWEST)
        yield nodes.running[1], nodes.running[2]


def has_pop(txn):
    holder = first_holder(txn)
    return holder is not None and newest_id(txn, holder) is not None


def is_kept(leader):
    return leader._core.partitions[0].read_applied(has_pop)


async def popping(node, leader, *, reads):
    loop, client = asyncio.get_running_loop(), socket.socket()
    client.setblocking(False)
    await loop.sock_connect(client, (HOST, node._core.client_port))
    await loop.sock_sendall(client, b"BRPOP q 0\r\n")
    await until(lambda: is_kept(leader), "the element is kept")
    if reads:
        assert b"job" in await loop.sock_recv(client, 1000)
    return client


async def test_a_command_a_close_and_a_stop_confirm_and_a_reset_returns(pair):
    leader, node = pair
    async with resp(leader.endpoint) as redis:

        async def is_returned():
            await until(lambda: is_kept(leader) is False, "the pop is settled")
            (returned,) = await redis("DEL q")
            await redis("LPUSH q job")
            return returned

        await redis("LPUSH q job")
        with await popping(node, leader, reads=True) as client:
            client.sendall(b"PING\r\n")
            assert not await is_returned()
        (await popping(node, leader, reads=True)).close()
        assert not await is_returned()
        (await popping(node, leader, reads=False)).close()
        assert await is_returned()
        with await popping(node, leader, reads=True) as client:
            client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        assert await is_returned()
        with await popping(node, leader, reads=True):
            await node.stop()
            assert not await is_returned()
        assert leader._core.partitions[0].replica.unconfirmed_ends["returned"] == 2


@on_both_loops
async def test_the_same_holds_with_tls(tmp_path, new_loop):
    async with served(tmp_path, redis_confirm_pops=True) as node:
        partitions = node.core.partitions.values()
        await until(lambda: all(each.level == NEWEST for each in partitions))

        def keeps():
            return any(each.read_applied(has_pop) for each in partitions)

        for ending, left in (("command", 0), ("close", 0), ("reset", 1)):
            async with node.connect() as (reader, writer):
                writer.write(b"LPUSH q job\r\nBRPOP q 0\r\nPING\r\n")
                await reader.readuntil(b"job\r\n+PONG\r\n")
                assert keeps()
                if ending == "command":
                    writer.write(b"PING\r\n")
                elif ending == "close":
                    writer.close()
                else:
                    linger = (socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
                    writer.get_extra_info("socket").setsockopt(*linger)
                    writer.transport.abort()
                await until(lambda: not keeps(), "the pop is settled")
            async with node.connect() as (reader, writer):
                writer.write(b"DEL q\r\n")
                assert await reader.readline() == b":%d\r\n" % left
