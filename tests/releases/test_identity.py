"""Clusters of earlier releases get an identity, and their nodes and clients continue working."""

import asyncio
import json

import pytest

from flo import FloClient
from tests.integration.kit import Traffic, check_account, check_replicas_agree, eventually
from tests.releases.kept import HERE, HeldClock, Kept, running
from tests.releases.upgraded import Upgraded
from tests.support.old_release import PRESENT
from tests.support.waiting import until


@pytest.mark.parametrize(
    ("source", "level_wait_s"),
    [("0.1.0/three", 0), ("0.8.0/three", 3600), ("0.12.0/changed", 3600)],
)
async def test_stored_data_gets_one(tmp_path, source, level_wait_s):
    """It needs the control partition, but no later level."""
    kept = Kept(HERE / source, tmp_path)
    async with running(kept, HeldClock(kept.at_ms), level_wait_s=level_wait_s) as (client, nodes):
        identity = await until(lambda: client.health().cluster_identity)
        await until(lambda: {each._parts.describe.identity() for each in nodes} == {identity})


async def test_it_is_made_beside_nodes_of_0_12_and_outlasts_the_way_back(release_0_12, tmp_path):
    async def identity():
        return json.loads(await cluster.flo("cluster", "status", "--format", "json"))[
            "cluster_identity"
        ]

    with Upgraded(dict.fromkeys((1, 2, 3), release_0_12), tmp_path, partitions=4) as cluster:
        async with Traffic(cluster.endpoints, clients=2) as traffic:
            await traffic.more(50)
            assert await identity() is None
            await cluster.change(PRESENT, traffic, 3)
            await eventually("the cluster has an identity", identity)
            first = await identity()
            await cluster.change(release_0_12, traffic, 3)
            await cluster.change(PRESENT, traffic, 1)
            await eventually("the upgraded node knows it", identity)
            async with FloClient(cluster.endpoints, cluster_identity=first) as client:
                await client.kv.put("named", b"yes")
            new_node = cluster.endpoints.split(",")[0]
            got = await asyncio.to_thread(
                release_0_12.flo, "--host", new_node, "kv", "get", "named"
            )
            assert got.stdout.strip() == "yes", got.stderr
        assert not traffic.account.refused
        await check_account(cluster, traffic.account)
        await check_replicas_agree(cluster)
