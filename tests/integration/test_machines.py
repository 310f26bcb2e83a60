"""Machines with several members, as real nodes in this process."""

import asyncio
import json
import shutil

import pytest
from click.testing import CliRunner

from cluster.levels import MACHINES
from flo import FloClient
from flo.cli import main
from tests.integration.nodes_here import plan_reached
from tests.support.nodes import InProcessNodes
from tests.support.waiting import until

KEYS = [f"key-{at}" for at in range(20)]


class Machines(InProcessNodes):
    def __init__(self, directory, founders):
        super().__init__(directory, founders, joining=8 - founders, partition_count=4)

    def document(self, node=1):
        return self.running[node]._parts._topology.document

    async def start_first(self, node, name=None):
        await self.start(node, machine=name or f"m{node}", member_count=2)

    async def start_second(self, node, first, name=None):
        name = name or f"m{first}"
        await self.start(node, machine=name, member=1, member_count=2, join=self.peers[first])

    async def flo(self, line, code=0):
        words = ["--host", self.endpoint(1), *line.split()]
        done = await asyncio.to_thread(CliRunner().invoke, main, words)
        assert done.exit_code == code, (line, done.output, done.exception)
        return done.output

    async def write(self):
        async with FloClient(self.endpoint(1), timeout_ms=30_000) as client:
            await asyncio.gather(*(client.kv.put(key, key.encode()) for key in KEYS))

    async def check(self):
        async with FloClient(self.endpoint(1), timeout_ms=30_000) as client:
            assert [each.value.decode() for each in await client.kv.mget(KEYS)] == KEYS


async def test_a_node_becomes_a_machine_of_two_members_and_one_again(tmp_path):
    async with Machines(tmp_path, 1) as nodes:
        await nodes.start(1, machine="m1")
        await nodes.write()
        assert nodes.document().version == 0, "one member stores nothing"
        whole = nodes.running[1].config.limits
        await nodes.stop(1)
        await nodes.start_first(1)
        await nodes.start_second(2, 1)
        await plan_reached(nodes)
        assert sorted(nodes.document().plan[at].nodes for at in range(4)) == [(1,)] * 2 + [(2,)] * 2
        for each in nodes.running.values():
            assert each.config.limits.calls_bytes_max == whole.calls_bytes_max // 2
        status = await nodes.flo("cluster status")
        assert "2 nodes on 1 machine, 4 partitions, replication 1" in status
        assert "MACHINE" in status
        doctor = json.loads(await nodes.flo("doctor --json"))
        assert doctor["healthy"]
        assert [each["machine"] for each in doctor["nodes"]] == ["m1", "m1"]
        assert [each["nodes"] for each in doctor["findings"] if each["code"] == "machine_needed"]

        await nodes.stop(1, 2)
        await nodes.start_first(1, "moved")
        await until(lambda: nodes.document().nodes[2].machine == "moved", "both are renamed")
        await nodes.start_second(2, 1, "moved")
        assert "node 2 is removed" in await nodes.flo("cluster remove 2 --wait")
        await nodes.check()


async def test_three_machines_bear_the_loss_and_the_replacement_of_one(tmp_path):
    async with Machines(tmp_path, 3) as nodes:
        await asyncio.gather(*map(nodes.start_first, (1, 2, 3)))
        await nodes.write()
        for first in (1, 2, 3):
            await nodes.start_second(first + 3, first)
        await plan_reached(nodes)
        assert nodes.running[4]._parts.members.registry.level >= MACHINES
        assert "machine_needed" not in await nodes.flo("doctor --json")

        said = await nodes.flo("cluster drain 5 --machine --wait")
        assert "the machine of node 5 leads nothing" in said
        assert nodes.running[1]._parts._topology.draining == {2, 5}
        await nodes.flo("cluster drain 2 --machine --undo")
        assert "2 machines would be left" in await nodes.flo("cluster remove 3 --machine", 1)

        await nodes.stop(3, 6)
        await nodes.write()
        assert "machine m3, with nodes 3 and 6, is unreachable" in await nodes.flo("doctor", 1)
        await nodes.start_first(7)
        await nodes.start_second(8, 7)
        await nodes.flo("cluster remove 6 --machine --wait")
        assert list(nodes.document().nodes) == [1, 2, 4, 5, 7, 8]
        await nodes.check()


async def test_only_its_own_machine_admits_a_member_also_with_an_empty_disk(tmp_path, caplog):
    async with Machines(tmp_path, 3) as nodes:
        await asyncio.gather(*map(nodes.start_first, (1, 2, 3)))
        stray = asyncio.create_task(nodes.start_second(4, 2, "m1"))
        await until(lambda: "node 2 is not on machine m1" in caplog.text, "it is told why")
        stray.cancel()
        with pytest.raises(asyncio.CancelledError):
            await stray
        await nodes.start_second(4, 1)
        await plan_reached(nodes)
        await nodes.stop(4)
        shutil.rmtree(nodes.data_dir(4))
        await until(lambda: not nodes.running[1]._network.connected(4), "node 4 is missed")
        await nodes.start_second(4, 1)
        assert nodes.running[4].config.node_id == 4
        assert nodes.document(4).siblings(4) == (1, 4)
