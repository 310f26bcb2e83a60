"""The space of deleted data comes back, on real nodes."""

import asyncio
import json
import os
from contextlib import aclosing

from cluster.upkeep.reclaiming import SHRUNK_FOR_S
from tests.integration.kit import eventually
from tests.support.builds import interpreted_only
from tests.support.live_files import read_each
from tests.support.waiting import until

MIB = 1 << 20


def disk_bytes(nodes, node):
    folder = nodes.data_dir(node)
    paths = [*folder.glob("state/*/data.mdb"), *folder.glob("snapshots/*/*")]
    return sum(read_each(paths, os.path.getsize).values())


async def live_bytes(nodes, node):
    return (await nodes.scrape(node)).sum("flo_state_live_bytes")


async def fill_and_purge(nodes, client):
    """Leaves 4 MiB free in one state of each node."""

    async def all_have(is_right):
        for each in nodes.running.values():
            for partition in each.partitions.values():
                partition.flush()
        return all([is_right(await live_bytes(nodes, node)) for node in nodes.running])

    await asyncio.gather(*(client.kv.put(f"kept-{at}", str(at)) for at in range(20)))
    for _ in range(64):
        await asyncio.gather(*(client.queue.enqueue("backlog", os.urandom(8192)) for _ in range(8)))
    await eventually("it is stored", lambda: all_have(lambda live: live > 4 * MIB))
    await client.queue.purge("backlog")
    await eventually("it is deleted", lambda: all_have(lambda live: live < MIB))
    assert all(disk_bytes(nodes, node) > 4 * MIB for node in nodes.running)


async def test_the_command_compacts_each_node_while_writes_go_on(three):
    async with three.client() as client:
        await fill_and_purge(three, client)
        command = asyncio.create_task(three.flo("cluster", "compact", "--format", "json"))
        sent = 0
        while not command.done():
            await client.queue.enqueue("backlog", str(sent))
            sent += 1
            await asyncio.sleep(0.01)
        ran = await command
        assert ran.exit_code == 0, ran.output
        rows = json.loads(ran.stdout)["nodes"]
        assert [row["node"] for row in rows] == [1, 2, 3]
        for row in rows:
            assert row["live_bytes"] <= row["after_bytes"] < row["before_bytes"] - 3 * MIB
        assert (await client.queue.info("backlog")).ready == sent
        for at in range(20):
            assert (await client.kv.get(f"kept-{at}")).value == str(at).encode()

    await three.stop(3)
    ran = await three.flo("cluster", "compact", "3", "1", "--timeout", "1s")
    assert ran.exit_code == 3
    assert "flo: node 3: " in ran.stderr
    assert ran.stdout.startswith("node 1: ")
    ran = await three.flo("cluster", "compact", "9")
    assert ran.exit_code != 0
    assert "the cluster has no node 9" in ran.stderr


async def test_watches_and_counters_continue_after_a_compaction(one):
    await one.start(1)
    await one.ready()
    async with one.client() as client:
        await client.kv.put("watched/first", "1")
        async with aclosing(client.kv.watch(prefix="watched/", mark_current=True)) as changes:
            while not (change := await anext(changes)).current:
                pass
        await client.kv.delete("watched/first")
        await fill_and_purge(one, client)
        commands = (await one.scrape()).sum("flo_partition_commands_total")
        assert (await one.flo("cluster", "compact")).exit_code == 0
        assert disk_bytes(one, 1) < 3 * MIB
        assert (await one.scrape()).sum("flo_partition_commands_total") >= commands
        await client.kv.put("watched/second", "2")
        seen = set()
        async with aclosing(client.kv.watch(prefix="watched/", after=change.position)) as changes:
            while len(seen) < 2:
                change = await anext(changes)
                assert not change.compacted
                seen.add((change.key, change.value))
        assert seen == {("watched/first", None), ("watched/second", b"2")}


@interpreted_only("it lowers a limit")
async def test_no_room_to_compact(one, monkeypatch):
    """Once there is capacity, the node compacts unasked."""
    monkeypatch.setattr("cluster.upkeep.reclaiming.NODE_BYTES_MIN", 2 * MIB)
    await one.start(1)
    await one.ready()
    async with one.client() as client:
        await fill_and_purge(one, client)
    await one.stop(1)
    await one.start(1)
    reclaiming = one.running[1]._parts.reclaiming
    reclaiming.free_bytes = lambda: MIB
    await until(lambda: reclaiming._shrunk_at, "it has noticed the free pages")
    assert not reclaiming.problem
    one.clocks[1].skipped_s += SHRUNK_FOR_S
    async with one.finding("no_room_to_compact", "node 1 cannot reclaim the space"):
        ran = await one.flo("cluster", "compact")
        assert ran.exit_code == 3
        assert "of free space, but only 1.0 MiB" in ran.stderr
        reclaiming.free_bytes = lambda: None
        one.clocks[1].skipped_s += 60
    await until(lambda: not reclaiming.left, "it is compacted")
    assert disk_bytes(one, 1) < 3 * MIB
