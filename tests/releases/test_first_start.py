"""The record of a bootstrap, beside 0.17.0, which has none."""

from contextlib import closing

from bench.harness.cluster_view import replicas_of
from cluster.control.data_directory import DataDirectory
from cluster.levels import LARGE_REDIS
from flo import FloClient
from tests.support.old_release import MixedCluster
from tests.support.waiting import until


def levels(cluster):
    return {row["level"] for port in cluster.client_ports.values() for row in replicas_of(port)}


async def test_a_cluster_of_mixed_releases_keeps_the_way_back(release_0_17, tmp_path):
    with MixedCluster({2: release_0_17}, tmp_path, nodes=2, partitions=2) as cluster:
        await until(lambda: levels(cluster) == {LARGE_REDIS})
        cluster.kill(2)
        cluster.old = {}
        cluster.start(2)
        async with FloClient(cluster.endpoints) as client:
            await client.kv.put("k", b"v")
        cluster.kill(1)
        with closing(DataDirectory(cluster.directory / "node-1", 1, None)) as directory:
            assert directory.bootstrap_level() == directory.level == LARGE_REDIS
        cluster.old = {1: release_0_17}
        cluster.start(1)
        async with FloClient(cluster.endpoints) as client:
            assert (await client.kv.get("k")).value == b"v"
