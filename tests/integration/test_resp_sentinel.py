"""What real nodes tell Sentinel clients, with keys."""

import asyncio
from contextlib import aclosing

import pytest
import redis.asyncio
from redis.asyncio.sentinel import MasterNotFoundError

from flo.wire.messages.member import DRAIN, MembersChange
from tests.access.kit import PATIENCE_S, running
from tests.access.wires import resp

ASK = "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster"


async def named_by(nodes, node):
    """A node, or the first word of an error."""
    async with resp(nodes.endpoint(node), nodes.key) as send:
        (reply,) = await send(ASK)
    by_port = {port: each for each, port in nodes.ports.items()}
    return reply if isinstance(reply, str) else by_port[int(reply[1])]


async def until_all_name(nodes, wanted):
    async with asyncio.timeout(PATIENCE_S):
        while True:
            named = {await named_by(nodes, each) for each in nodes.running}
            if len(named) == 1 and named <= wanted():
                return named.pop()
            await asyncio.sleep(0.02)


def leaders(nodes):
    """Of database 0."""
    cores = {node: each._core for node, each in nodes.running.items()}
    home = cores[min(cores)]._sentinel_events._partition
    return {node for node, core in cores.items() if core.partitions[home].group.is_leader}


async def test_the_nodes_name_the_leader_unless_it_stops_drains_or_is_alone(tmp_path):
    async with running(tmp_path, 3) as nodes:
        nodes.key = await nodes.create_key("reader", "read", "redis3")
        first = await until_all_name(nodes, lambda: leaders(nodes))
        others = nodes.running.keys() - {first}
        async with resp(nodes.endpoint(min(others)), nodes.key) as listener:
            assert await listener("SUBSCRIBE +switch-master") == [
                [b"subscribe", b"+switch-master", 1]
            ]
            nodes.running[first]._core.monitor.begin_stop()  # It continues leading.
            second = await until_all_name(nodes, lambda: others)
            await nodes.ask(MembersChange(DRAIN, second), second)
            await until_all_name(nodes, lambda: others - {second})
            assert b"mymaster 127.0.0.1 " in await asyncio.wait_for(listener._frame(), PATIENCE_S)
        await nodes.stop(first, second)
        await until_all_name(nodes, lambda: {"MASTERDOWN"})


async def test_a_key_is_needed_and_any_will_do(tmp_path):
    async with running(tmp_path) as nodes:
        key, own = await nodes.create_key("app", "write", "redis3"), ("127.0.0.1", nodes.ports[1])
        for protocol in (2, 3):
            options = {"protocol": protocol, "socket_timeout": PATIENCE_S}
            sentinel = redis.asyncio.Sentinel([own], sentinel_kwargs=options, password=key)
            async with aclosing(sentinel.sentinels[0]):
                with pytest.raises(MasterNotFoundError, match="also in sentinel_kwargs"):
                    await sentinel.discover_master("mymaster")
            sentinel = redis.asyncio.Sentinel([own], sentinel_kwargs=options | {"password": key})
            async with aclosing(sentinel.sentinels[0]):
                assert await sentinel.discover_master("mymaster") == own
        admin = await nodes.create_key("admin", "admin")
        async with resp(nodes.endpoint(), key) as send, resp(nodes.endpoint(), admin) as other:
            replies = await send(
                "SUBSCRIBE +switch-master news", "PSUBSCRIBE *", "SUBSCRIBE +sdown"
            )
            assert replies == ["NOPERM", [b"psubscribe", b"*", 1], [b"subscribe", b"+sdown", 2]]
            assert await other("PUBLISH +sdown private") == [0]
            replies = await other("MULTI", "SENTINEL MASTER other", ASK, "EXEC")
            assert replies[-1][1] == [b"127.0.0.1", b"%d" % own[1]]
