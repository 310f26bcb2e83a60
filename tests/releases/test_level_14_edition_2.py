"""Step marks, blocking and early events need no level 15."""

import pytest

from cluster.levels import DEPLOYS
from flo import FloClient
from tests.integration.functions.kit import PATIENCE_S, seen
from tests.releases.upgraded import Upgraded
from tests.support.old_release import PRESENT
from tests.support.shop import shop, waiting, waits_for, working


@pytest.mark.parametrize("is_upgraded", [False, True])
async def test_they_work_on_a_node_of_0_12_and_on_a_held_one(release_0_12, tmp_path, is_upgraded):
    log = []
    with Upgraded({1: release_0_12}, tmp_path, nodes=1, partitions=1) as cluster:
        await cluster.reach(DEPLOYS - 1)
        if is_upgraded:
            await cluster.restart(1, PRESENT)
            await cluster.flo("cluster", "upgrade", "--hold")
        async with FloClient(cluster.endpoints) as client:
            async with working(client, shop(log)):
                accepted, kept = [await waiting(client, "order") for _ in range(2)]
            early = await client.start("collect")
            for number in 1, 2:
                await client.emit("paid", number)
            await early.send("go")
            async with working(client, shop(log, has_fee=True)):
                await waits_for(early, "paid")
                await client.emit("paid", 3)
                assert await early.result(PATIENCE_S) == [1, 2, 3]
                for run in accepted, kept:
                    await run.send("go")
                    details = await seen(run, lambda it: it.status.state == "delayed")
                    (note,) = details.notes
                    assert (details.status.failures, note.kind) == (0, "blocked")
                    assert f"flo run accept {run.id} 0" in note.detail
                await accepted.accept(0)
                assert await accepted.result(PATIENCE_S) == "goods"
            async with working(client, shop(log)):
                assert await kept.result(PATIENCE_S) == "goods"
        assert await cluster.is_at(DEPLOYS - 1)
    assert log == ["goods", "goods"]
