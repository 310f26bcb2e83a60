"""A cluster goes to the next release node by node, and back, until its level is raised."""

from functools import partial

import pytest

from cluster.levels import NEWEST
from tests.integration.kit import Traffic, check_account, check_replicas_agree, eventually
from tests.releases.neighbour import LEVEL, RELEASE, build_neighbour
from tests.releases.upgraded import Upgraded
from tests.support.old_release import PRESENT, MixedCluster


async def test_nodes_are_upgraded_one_by_one_and_may_go_back_until_the_level_is_raised(tmp_path):
    following = build_neighbour(tmp_path / "next")
    cluster = Upgraded(dict.fromkeys((1, 2, 3), PRESENT), tmp_path, partitions=4)
    with cluster:
        async with Traffic(cluster.endpoints) as traffic:
            await traffic.more(100)
            await eventually("a new cluster has the newest level", partial(cluster.is_at, NEWEST))
            await cluster.change(following, traffic)
            assert await cluster.is_at(NEWEST)
            await cluster.change(PRESENT, traffic)
            cluster.level_wait_s = 0
            await cluster.change(following, traffic)
            await eventually("the level is raised", partial(cluster.is_at, LEVEL))
            await traffic.more(100)
        assert not traffic.account.refused
        await check_account(cluster, traffic.account)
        await check_replicas_agree(cluster)

        cluster.stop(3)
        cluster.old[3] = PRESENT
        with pytest.raises(RuntimeError, match="node 3 did not start"):
            cluster.start(3)
        log = (cluster.directory / "node-3.log").read_text()
        assert f"node-3 is at level {LEVEL}" in log
        assert f"use Flo {RELEASE} or newer" in log


async def test_a_node_of_the_first_release_is_told_to_stop_all(old_release, tmp_path):
    """It works with no other release, so the first upgrade stops every node."""
    cluster = MixedCluster({1: old_release}, tmp_path, nodes=2, partitions=1)
    with cluster:
        log = cluster.directory / "node-2.log"

        async def is_told():
            return "stop all nodes, then start them with Flo" in log.read_text()

        await eventually("the node of the present release says what to do", is_told)
