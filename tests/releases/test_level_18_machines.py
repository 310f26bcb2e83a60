"""A node of 0.15.0 gets a second member, which needs level 18 on all nodes."""

import asyncio
from contextlib import AsyncExitStack

from cluster.config.node import NodeConfig
from cluster.levels import FREEZES, MACHINES
from cluster.node import NodeCore
from cluster.testing import HeldPorts
from tests.releases.kept import HERE, Kept
from tests.support.waiting import until


async def test_a_second_member_waits_for_all_nodes_and_then_raises_the_level(tmp_path, caplog):
    kept, failures = Kept(HERE / "0.15.0" / "three", tmp_path), []
    async with AsyncExitStack() as stack:
        *ports, client_port, peer_port = stack.enter_context(HeldPorts(8)).numbers

        async def start(config):
            node = NodeCore(config, on_failure=failures.append)
            await node.start()
            stack.push_async_callback(node.stop)
            return node

        kept.move(ports)
        first = await start(kept.config(1, ports, machine="m", member_count=2))
        await start(kept.config(2, ports))
        own = {"listen": f"127.0.0.1:{client_port}", "peer_listen": f"127.0.0.1:{peer_port}"}
        member = {"machine": "m", "member": 1, "member_count": 2, "join": first.config.own.address}
        joining = asyncio.create_task(start(NodeConfig(tmp_path / "second", **own, **member)))
        stack.callback(joining.cancel)
        await until(lambda: "has to run on node 3 as well" in caplog.text, "it tells why")
        assert first._data.directory.level == FREEZES
        assert first._parts._topology.document.siblings(1) == (1,)

        await start(kept.config(3, ports))
        second = await asyncio.wait_for(joining, 60)
        assert first._data.directory.level >= MACHINES
        assert first._parts._topology.document.siblings(1) == (1, second.config.node_id)
        await until(lambda: any(each.group.is_named for each in second.partitions.values()))
        assert not failures
