"""Clients and load balancers find the nodes that can serve while others have failed."""

import json

import httpx
import pytest

from flo import FloClient
from flo.wire.routing import partition_of
from tests.integration.kit import eventually
from tests.integration.monitor.watched import Watched
from tests.support.waiting import until


async def answers(nodes, node, path, status):
    async with httpx.AsyncClient(trust_env=False) as http:

        async def has_status():
            return (await http.get(f"http://{nodes.endpoint(node)}{path}")).status_code == status

        await eventually(f"{path} of node {node} answers {status}", has_status)


async def test_the_survivors_of_five_serve_although_they_are_not_ready(tmp_path):
    async with Watched(tmp_path, 5) as nodes:
        await nodes.start(1, 2, 3, 4, 5, partition_count=8)
        await nodes.ready()
        endpoints, replicas = nodes.endpoints, nodes.running[1].monitor._sources.topology.replicas
        await nodes.stop(1, 2)
        for node in (3, 4, 5):
            await answers(nodes, node, "/ready", 503)
            await answers(nodes, node, "/serving", 200)
        async with FloClient(endpoints) as client:
            for key in [b"%d" % number for number in range(20)]:
                if not {1, 2} <= set(replicas[partition_of(b"default", key, 8)]):
                    await client.kv.put(key, key)
                    assert (await client.kv.get(key)).value == key
        nodes.running[3].monitor.begin_stop()
        await answers(nodes, 3, "/serving", 503)
        await nodes.stop(3)
        await answers(nodes, 4, "/serving", 503)


@pytest.mark.nightly
async def test_a_new_client_leaves_a_node_that_has_met_no_peer(three):
    await three.stop(1)
    await three.start(1, secret="another secret, which the peers refuse")
    await until(lambda: three.running[1].monitor.serving_issues())
    for _ in range(3):
        async with FloClient(",".join(map(three.endpoint, (1, 2, 3)))) as client:
            await client.kv.put("key", b"value")
            assert (await client.kv.get("key")).value == b"value"
    await answers(three, 1, "/serving", 503)


@pytest.mark.nightly
@pytest.mark.parametrize(("replication", "spare"), [(3, 1), (5, 2)])
async def test_status_says_how_many_nodes_may_fail(tmp_path, replication, spare):
    async def is_told():
        document = json.loads((await nodes.flo("cluster", "status", "--format", "json")).stdout)
        text = (await nodes.flo("cluster", "status")).stdout
        async with nodes.client() as client:
            own = await client.cluster_status()
        told = {document["tolerated_failures"], own["tolerated_failures"]}
        return told == {spare} and f"fault tolerance: {spare} node" in text

    async with Watched(tmp_path, 5) as nodes:
        await nodes.start(1, 2, 3, 4, 5, replication=replication)
        await nodes.ready()
        await eventually("all nodes count", is_told)
        await nodes.stop(1)
        spare -= 1
        await eventually("one fewer may fail", is_told)
