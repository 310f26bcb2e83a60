"""Nodes with compacted logs go from 0.12.0 to the present release, back, and on to level 17."""

import asyncio

import pytest

from bench.harness.footprint import distrust_states
from cluster.levels import MEMBERS, NEWEST
from flo import FloClient
from tests.integration.kit import check_replicas_agree
from tests.releases.record import SMALL_LOG
from tests.releases.upgraded import Upgraded, loaded
from tests.support.old_release import PRESENT
from tests.support.waiting import until


class SmallLogs(Upgraded):
    def _environment(self, node):
        return {**super()._environment(node), **SMALL_LOG}

    def files(self, pattern):
        return set(self.directory.glob(f"node-?/{pattern}"))

    async def write_past_the_log(self):
        segments = self.files("wal/*.segment")
        async with FloClient(self.endpoints, timeout_ms=30_000) as client:
            for number in range(400):
                await client.kv.put(f"large:{number % 4}", bytes(900 << 10))
                if not segments & self.files("wal/*.segment"):
                    return
        raise AssertionError("the logs were not compacted")

    async def cut_power(self, node, release):
        await asyncio.to_thread(self.kill, node)
        distrust_states(self.directory / f"node-{node}")
        self.old[node] = release
        await asyncio.to_thread(self.start, node)


@pytest.mark.early
async def test_the_way_back_is_open_until_the_level_brings_checkpoints(release_0_12, tmp_path):
    with SmallLogs(dict.fromkeys((1, 2, 3), release_0_12), tmp_path, partitions=2) as cluster:
        async with loaded(cluster) as traffic:
            await cluster.change(PRESENT, traffic)
        await cluster.write_past_the_log()
        assert {cluster.level_on_disk(node) for node in (1, 2, 3)} == {MEMBERS}
        assert not cluster.files("state/*/checkpoint")
        await cluster.cut_power(1, release_0_12)
        async with loaded(cluster) as traffic:
            await cluster.change(release_0_12, traffic, 2, 3)
            await cluster.change(PRESENT, traffic)
            await cluster.flo("cluster", "upgrade", "--now", "--wait")
            await cluster.reach(NEWEST)
        await until(lambda: len(cluster.files("state/*/checkpoint")) == 9)
        snapshots = cluster.files("snapshots/000?/*.snapshot")
        assert snapshots
        await cluster.write_past_the_log()
        await until(lambda: not snapshots & cluster.files("snapshots/000?/*.snapshot"))
        for node in (1, 2, 3):
            await cluster.cut_power(node, PRESENT)
        async with loaded(cluster):
            pass
        await check_replicas_agree(cluster)
