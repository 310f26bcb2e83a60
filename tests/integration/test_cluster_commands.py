"""`flo cluster` and the document of members, with real nodes in this process."""

import asyncio
import json
from contextlib import asynccontextmanager, suppress

import pytest
from click.testing import CliRunner

from cluster import Node, NodeConfig
from cluster.control import keys
from cluster.control.document import KEY
from cluster.errors import NodeRemovedError
from cluster.services.control_calls import control_relay
from cluster.storage.wal_config import WalConfig
from cluster.testing import HOST, HeldPorts
from flo import FloClient
from flo.cli import main
from flo.wire.messages import member as wire
from flo.wire.messages.access import AuditRead
from flo.wire.messages.core import CallContext
from flo.wire.messages.engine import SystemKeyChange, SystemKeysCommit
from flo.wire.status import Reason, Refusal
from tests.access.kit import PATIENCE_S, SECRET
from tests.support.waiting import until

PARTITIONS = 4
CONTEXT = CallContext()


class Cluster:
    def __init__(self, directory, ports, founders):
        self._directory, self._founders = directory, founders
        self.listen = {n: f"{HOST}:{port}" for n, port in enumerate(ports[::2], 1)}
        self.peer = {n: f"{HOST}:{port}" for n, port in enumerate(ports[1::2], 1)}
        self.nodes = {}

    async def start(self, node, **settings):
        members = ",".join(f"{n}={self.peer[n]}" for n in range(1, self._founders + 1))
        place = {"node_id": node, "members": members, "partition_count": PARTITIONS}
        if node > self._founders:
            place = {"join": self.peer[min(self.nodes)], "peer_listen": self.peer[node]}
        common = {
            "listen": self.listen[node],
            "secret": SECRET,
            "wal": WalConfig(segment_bytes=5 << 20),
        }
        config = NodeConfig(self._directory / str(node), **place, **common, **settings)
        self.nodes[node] = Node(config)
        await self.nodes[node].start()

    async def stop(self, node):
        with suppress(NodeRemovedError):
            await self.nodes.pop(node).stop()

    def document(self, node=1):
        return self.nodes[node]._core._parts._topology.document

    async def ask(self, body, node=1):
        return await self.nodes[node]._connector.ask(body, CONTEXT)

    async def flo(self, line, code=0, *, at=1):
        options = ["--host", self.listen[at], "cluster"]
        done = await asyncio.to_thread(CliRunner().invoke, main, [*options, *line.split()])
        assert done.exit_code == code, (line, done.output, done.exception)
        return done.stderr if code else done.stdout

    async def status(self, at=1):
        return json.loads(await self.flo("status --format json", at=at))

    async def audit(self):
        records = (await self.ask(AuditRead())).records[::-1]
        return [" ".join(filter(None, (it.action, it.name, it.detail))) for it in records]


@asynccontextmanager
async def founded(directory, founders):
    with HeldPorts(14) as held:
        cluster = Cluster(directory, held.numbers, founders)
        try:
            for node in range(1, founders + 1):
                await cluster.start(node)
            for each in cluster.nodes.values():
                await each.ready(PATIENCE_S)
            yield cluster
        finally:
            await asyncio.gather(*map(cluster.stop, list(cluster.nodes)))


@pytest.mark.nightly
async def test_one_node_grows_to_three_and_seven_and_back_to_three(tmp_path):
    written = []

    async def write_and_check(at):
        async with FloClient(cluster.listen[at], timeout_ms=PATIENCE_S * 1000) as client:
            written.extend(f"key-{len(written)}-{at}" for _ in range(20))
            await asyncio.gather(*(client.kv.put(key, key.encode()) for key in written[-20:]))
            found = await asyncio.gather(*map(client.kv.get, written))
            assert [each.value.decode() for each in found] == written

    async with founded(tmp_path, 1) as cluster:
        await write_and_check(1)
        for joining in ((2, 3), (4, 5, 6, 7)):
            for node in joining:
                await cluster.start(node)
            assert f"with {joining[-1]} nodes" in await cluster.flo("wait")
            await write_and_check(joining[-1])
        held = [node for n in range(PARTITIONS) for node in cluster.document().plan[n].voters]
        assert sorted(held.count(node) for node in range(1, 8)) == [1, 1, 2, 2, 2, 2, 2]
        await cluster.stop(4)
        for node in (4, 2, 3):
            await cluster.flo(f"remove {node}")
        assert "node 1 is removed" in await cluster.flo("remove 1 --wait", at=1)
        assert "with 3 nodes" in await cluster.flo("wait", at=5)
        for node in (1, 2, 3):
            await cluster.stop(node)
        await write_and_check(5)
        assert [each["id"] for each in (await cluster.status(6))["nodes"]] == [5, 6, 7]


async def test_each_command_is_carried_out_once_and_recorded(tmp_path):
    async with founded(tmp_path, 3) as cluster:
        flo = cluster.flo
        assert "the newest" in await flo("upgrade --wait")
        assert "flo cluster set replication=2" in await flo("remove 3", 1)
        assert "there is no node 9" in await flo("drain 9", 1)
        assert "needs 5 nodes" in await flo("set replication=5", 1)
        assert "replicas to delete" in await flo("set replication=1 --dry-run")
        assert await flo("rebalance") == "nothing to change\n"
        assert cluster.document().version == 0

        assert "node 2 leads nothing" in await flo("drain 2 --wait")
        status = await cluster.status()
        assert [each["state"] for each in status["nodes"]] == ["active", "draining", "active"]
        assert 2 not in [each["leader"] for each in status["partitions"]]
        for line in ("drain 2 --undo", "upgrade --hold", "upgrade --resume", "set node.1.zone=a"):
            assert json.loads(await flo(f"{line} --format json"))["changed"]
            assert (await flo(line)).splitlines()[0] == "nothing to change"

        await cluster.stop(3)
        await until(lambda: not cluster.nodes[1]._core._parts.upgrade.is_connected(3))
        assert "one voter" in await flo("set replication=2 --wait")
        assert "node 3 is removed" in await flo("remove 3 --wait")
        assert await flo("remove 3") == "nothing to change\n"
        assert await cluster.audit() == [
            *("node.drain 2 on", "node.drain 2 off"),
            *("cluster.upgrade hold", "cluster.upgrade resume"),
            *("cluster.set node.1.zone=a", "cluster.set replication=2"),
            *("node.remove 3", "node.removed 3"),
        ]


async def test_the_row_follows_operators_and_nodes_but_no_other_cluster(tmp_path):
    async with founded(tmp_path, 3) as cluster:
        await cluster.ask(wire.MembersChange(wire.RESUME))
        inherited = cluster.document()._replace(cluster_id="former", version=9, replication=1)
        commit = SystemKeysCommit(
            keys.NAMESPACE, 0, (), (SystemKeyChange(KEY, inherited.encode()),)
        )
        stored = asyncio.get_running_loop().create_future()
        relay = control_relay(cluster.nodes[1]._core._parts.dispatcher)
        relay.send(commit, CONTEXT, stored.set_result)
        assert not isinstance(await stored, Refusal)
        await cluster.flo("wait")
        assert (cluster.document().version, cluster.document().replication) == (0, 3)

        orders = {n: wire.MembersChange(wire.SET, zones=((n, b"z%d" % n),)) for n in (1, 2, 3)}
        await asyncio.gather(*(cluster.ask(order, node) for node, order in orders.items()))
        await until(lambda: cluster.document().version == 3)
        assert [each.zone for each in cluster.document().nodes.values()] == ["z1", "z2", "z3"]
        assert cluster.document().replication == 3

        for wrong in (
            (wire.REMOVE,),
            (wire.HOLD, 1),
            (wire.SET,),
            (wire.SET, 0, 0, ((1, b"\xff"),)),
        ):
            assert (await cluster.ask(wire.MembersChange(*wrong))).reason is Reason.MALFORMED

        await cluster.stop(3)
        cluster.peer[3] = cluster.peer[4]
        await cluster.start(3, zone="own")
        await until(lambda: cluster.document().nodes[3][1:3] == ("own", cluster.peer[4]))
