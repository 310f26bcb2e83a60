"""Real nodes of 0.11.0 and of the present release in one cluster, under load."""

import asyncio
import json

import pytest

from bench.harness.cluster_view import ask
from cluster.levels import MEMBERS, NEWEST, NODE_HEARTBEATS, release_of
from flo import FloClient
from flo.wire.messages.core import ClusterStatusRequest
from tests.integration.kit import check_replicas_agree, eventually
from tests.releases.kept import HERE, Kept
from tests.releases.upgraded import Upgraded, loaded
from tests.support.old_release import PRESENT


def of(release, folder):
    return Upgraded(dict.fromkeys((1, 2, 3), release), folder, partitions=4)


async def has_caught_up(cluster, node):
    """Waits until a node has all its replicas again, and votes in them."""

    async def votes():
        rows = (await cluster.statuses())[node]["partitions"]
        is_whole = len(rows) == cluster.partitions
        return is_whole and all(row.get("votes", True) and not row["learning"] for row in rows)

    await eventually(f"node {node} has caught up", votes)


async def is_held(cluster):
    """Whether all nodes know the new level, and only the hold keeps them from it."""
    return all(
        "upgrade is held" in json.dumps(each) for each in (await cluster.statuses()).values()
    )


@pytest.mark.early
async def test_nodes_are_upgraded_and_go_back_while_the_level_is_held(before_members, tmp_path):
    with of(before_members, tmp_path) as cluster:
        async with loaded(cluster) as traffic:
            await cluster.change(PRESENT, traffic, 2)
            await cluster.flo("cluster", "upgrade", "--hold", through=2)
            cluster.level_wait_s = 0
            await cluster.change(PRESENT, traffic, 1, 3, 2)
            await eventually("the level is held", lambda: is_held(cluster))
            await cluster.change(before_members, traffic, 1)
            assert {cluster.level_on_disk(node) for node in (1, 2, 3)} == {NODE_HEARTBEATS}
            await cluster.change(PRESENT, traffic, 1)
            await cluster.flo("cluster", "upgrade", "--resume")
            await cluster.reach(NEWEST)
        await check_replicas_agree(cluster)

        with pytest.raises(RuntimeError, match="node 3 did not start"):
            await cluster.restart(3, before_members)
        assert f"node-3 is at level {NEWEST}" in cluster.log(3)
        assert f"use Flo {release_of(NEWEST)} or newer" in cluster.log(3)


@pytest.mark.long
async def test_all_nodes_go_back_within_the_wait_and_now_ends_it(before_members, tmp_path):
    with of(before_members, tmp_path) as cluster:
        for release, nodes in (
            *((PRESENT, (1,)), (PRESENT, (2, 3))),
            *((before_members, (1,)), (before_members, (2, 3))),
            (PRESENT, (3, 2)),
        ):
            async with loaded(cluster) as traffic:
                await cluster.change(release, traffic, *nodes)
            assert await cluster.is_at(NODE_HEARTBEATS)
            await check_replicas_agree(cluster)
        async with loaded(cluster) as traffic:
            said = await cluster.flo("cluster", "upgrade", "--now", through=2, exit_code=1)
            assert "node 1" in said
            await cluster.change(PRESENT, traffic, 1)
            await cluster.flo("cluster", "upgrade", "--now", "--wait")
            await cluster.reach(NEWEST)
        await check_replicas_agree(cluster)


@pytest.mark.long
@pytest.mark.parametrize("former", [(1,), (2, 3)])
async def test_either_release_raises_to_the_level_that_both_know(before_members, tmp_path, former):
    """Node 1 leads the control partition."""
    cluster = of(PRESENT, tmp_path)
    cluster.old |= dict.fromkeys(former, before_members)
    cluster.level_wait_s = 0
    Kept(HERE / "0.10.0" / "three", cluster.directory)
    with cluster:
        async with loaded(cluster):
            await cluster.reach(NODE_HEARTBEATS)
        await check_replicas_agree(cluster)
        assert {cluster.level_on_disk(node) for node in (1, 2, 3)} == {NODE_HEARTBEATS}
        async with loaded(cluster) as traffic:
            await cluster.change(PRESENT, traffic, *former)
            await cluster.reach(NEWEST)
        await check_replicas_agree(cluster)


@pytest.mark.long
async def test_a_node_joins_when_the_last_one_is_upgraded(before_members, tmp_path):
    with of(before_members, tmp_path) as cluster:
        async with loaded(cluster) as traffic:
            await cluster.change(PRESENT, traffic, 1, 2)
            cluster.options[4] = ["--join", f"127.0.0.1:{cluster.peer_ports[1]}"]
            with pytest.raises(RuntimeError, match="node 4 did not start"):
                await cluster.join()
            assert "upgrade node 3 to Flo 0.12.0 or newer first" in cluster.log(4)
            assert {cluster.level_on_disk(node) for node in (1, 2, 3)} == {NODE_HEARTBEATS}
            await cluster.change(PRESENT, traffic, 3)
            await cluster.restart(4, PRESENT)
            await cluster.flo("cluster", "wait")
            await cluster.reach(MEMBERS)
        assert (await cluster.statuses())[4]["partitions"]
        await check_copies_agree(cluster)


@pytest.mark.long
async def test_a_lost_disk_is_replaced_when_the_last_node_is_upgraded(before_members, tmp_path):
    with of(before_members, tmp_path) as cluster:
        async with loaded(cluster) as traffic:
            await cluster.change(PRESENT, traffic, 1)
            await cluster.restart(3, PRESENT, empty=True)
            await cluster.logged(3, "start node 2 with Flo 0.12.0 or newer")
        assert {cluster.level_on_disk(node) for node in (1, 2)} == {NODE_HEARTBEATS}
        await cluster.restart(2, PRESENT)  # No partition has a majority meanwhile.
        async with loaded(cluster):
            await has_caught_up(cluster, 3)
            await cluster.flo("cluster", "wait")
            await cluster.lose(1)
        await check_replicas_agree(cluster)


@pytest.mark.long
async def test_the_former_release_repairs_under_leaders_of_this_one(before_members, tmp_path):
    with of(before_members, tmp_path) as cluster:
        async with loaded(cluster) as traffic:
            await cluster.change(PRESENT, traffic, 1, 2)
            cluster.options[3] = ["--repair"]
            await cluster.restart(3, before_members, empty=True)
            await has_caught_up(cluster, 3)
            cluster.options.clear()
            await asyncio.to_thread(cluster.stop, 1)
            await traffic.more(100)
            await asyncio.to_thread(cluster.start, 1)
            assert await cluster.is_at(NODE_HEARTBEATS)
            await cluster.change(PRESENT, traffic, 3)
            await cluster.flo("cluster", "upgrade", "--now", "--wait")
            await has_caught_up(cluster, 3)
        await check_replicas_agree(cluster)


@pytest.mark.long
async def test_a_cluster_of_the_first_release_grows_and_loses_a_founder(
    old_release, before_members, tmp_path
):
    payloads = [b"%d" % number for number in range(10)]
    with of(old_release, tmp_path) as cluster:
        async with loaded(cluster), FloClient(cluster.endpoints, timeout_ms=20_000) as client:
            for payload in payloads:
                await client.queue.enqueue("work", payload)
                await client.stream.append("events", payload)
        for node in (1, 2, 3):
            cluster.stop(node)
        cluster.old, cluster.level_wait_s = dict.fromkeys((1, 2, 3), before_members), 0
        for node in (1, 2, 3):
            cluster.start(node)
        await cluster.reach(NODE_HEARTBEATS)
        cluster.level_wait_s = 3600
        async with loaded(cluster) as traffic:
            await cluster.change(PRESENT, traffic)
            for _ in range(2):
                await cluster.join()
            await cluster.flo("cluster", "wait")
            await cluster.lose(1)
            await cluster.flo("cluster", "remove", "1", "--wait")
        async with FloClient(cluster.endpoints, timeout_ms=20_000) as client:
            messages = (await client.queue.peek("work", 100)).messages
            records = (await client.stream.read("events")).records
        assert [each.payload for each in (*messages, *records)] == 2 * payloads
        await check_copies_agree(cluster)


async def check_copies_agree(cluster):
    """Each partition is on three of the nodes, with the same bytes."""

    def copies():
        found = {number: [] for number in range(cluster.partitions)}
        for port in cluster.client_ports.values():
            for row in json.loads(ask(port, ClusterStatusRequest(None, False)).document)[
                "partitions"
            ]:
                told = ask(port, ClusterStatusRequest(row["partition"], True), timeout_s=20)
                for each in json.loads(told.document)["partitions"]:
                    found[row["partition"]].append((each["applied_index"], each["digest"]))
        return found.values()

    async def agree():
        found = await asyncio.to_thread(copies)
        assert all(len(set(each)) == len(dict(each)) for each in found), "replicas differ"
        return all(len(each) == 3 and len(set(each)) == 1 for each in found)

    await eventually("three replicas of each partition are level", agree)
