"""Real nodes of each release from 0.17.0 on are upgraded and downgraded under load."""

import pytest

from cluster.levels import LEVELS, NEWEST, release_of
from flo import __version__
from tests.integration.kit import check_replicas_agree
from tests.releases.deliveries import delivering
from tests.releases.upgraded import Upgraded, loaded
from tests.support.old_release import PINNED, PRESENT, pinned_release, release_id, version_key

NODES = (1, 2, 3)
VERSIONS = [each for each in PINNED if (0, 17) < version_key(each) < version_key(__version__)]
RISING = next(each for each in VERSIONS if version_key(each) < version_key(release_of(NEWEST)))


def _id(version):
    """CI takes the newest release, and the newest from which the level rises."""
    return version if version == RISING else release_id(version, VERSIONS[0])


@pytest.mark.early
@pytest.mark.parametrize("version", VERSIONS, ids=_id)
async def test_nodes_are_upgraded_go_back_and_rise(version, request, tmp_path):
    old = pinned_release(version, request)
    level = max(each.number for each in LEVELS if version_key(each.release) <= version_key(version))
    with Upgraded(dict.fromkeys(NODES, old), tmp_path, partitions=4) as cluster:
        await cluster.reach(level)
        async with delivering(cluster) as deliveries:

            async def change(release, traffic, *nodes):
                for node in nodes:
                    await cluster.change(release, traffic, node)
                    await deliveries.more()
                assert await cluster.is_at(level)
                assert {cluster.level_on_disk(node) for node in NODES} == {level}

            async with loaded(cluster) as traffic:
                await change(PRESENT, traffic, 1, 2)
            # Later writes would replace the rows in which the two releases differ.
            async with deliveries.pause:
                await check_replicas_agree(cluster)
            async with loaded(cluster) as traffic:
                await change(PRESENT, traffic, 3)
                await change(old, traffic, *NODES)
                await change(PRESENT, traffic, *NODES)
                await cluster.flo("cluster", "upgrade", "--now", "--wait")
                await cluster.reach(NEWEST)
        await check_replicas_agree(cluster)
        assert not [node for node in NODES if "Traceback" in cluster.log(node)]

        if level < NEWEST:
            with pytest.raises(RuntimeError, match="node 3 did not start"):
                await cluster.restart(3, old)
            assert f"use Flo {release_of(NEWEST)} or newer" in cluster.log(3)
