"""Compiled and interpreted nodes in one cluster keep the same bytes, and read each other's."""

import runpy
import shutil

import pytest

from cluster.assembly.status import build
from flo import FloClient
from tests.integration.kit import Traffic, check_account, check_replicas_agree
from tests.support.old_release import ROOT, MixedCluster, OldRelease

WRITE = runpy.run_path(str(ROOT / "tests/releases/0.1.0/write.py"))["write"]
"""Stores objects of all kinds."""


@pytest.fixture
def interpreted(tmp_path):
    """This version without its compiled modules."""
    for package in ("flo", "cluster"):
        ignored = shutil.ignore_patterns("__pycache__", "*.so")
        shutil.copytree(ROOT / package, tmp_path / "interpreted" / package, ignore=ignored)
    return OldRelease(tmp_path / "interpreted")


async def builds(cluster):
    async with FloClient(cluster.endpoints) as client:
        return [
            (await client.cluster_status(endpoint))["build"]
            for endpoint in cluster.endpoints.split(",")
        ]


@pytest.mark.skipif(build() == "interpreted", reason="this needs a compiled build")
async def test_replicas_of_both_builds_are_equal_and_nodes_may_change_theirs(interpreted, tmp_path):
    cluster = MixedCluster({1: interpreted}, tmp_path, partitions=4)
    with cluster:
        assert await builds(cluster) == ["interpreted", "compiled", "compiled"]
        async with FloClient(cluster.endpoints) as client:
            await WRITE(client)
            await check_replicas_agree(cluster)
        async with Traffic(cluster.endpoints) as traffic:
            await traffic.more(200)
            cluster.kill(1)
            del cluster.old[1]
            cluster.start(1)
            await traffic.more(200)
            cluster.kill(2)
            cluster.old[2] = interpreted
            cluster.start(2)
            await traffic.more(200)
        assert await builds(cluster) == ["compiled", "interpreted", "compiled"]
        await check_account(cluster, traffic.account)
        await check_replicas_agree(cluster)
