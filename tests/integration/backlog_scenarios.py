"""Cases for `disk_full_scenarios` in which the nodes' own data fills their volumes."""

import asyncio
import sys
from contextlib import suppress
from functools import partial
from random import Random
from subprocess import PIPE, STDOUT

import pytest
from redis import Redis, ResponseError

from bench.chaos.backlog_faults import is_full
from bench.chaos.backlogs import BACKLOGS, ITEM_BYTES, QueueBacklog
from bench.chaos.client_access import ClientAccess
from bench.harness.isolated_env import installed, run_apart
from cluster import Node, NodeConfig
from tests.compat.javascript import start_node
from tests.compat.kit import PROGRAMS
from tests.compat.redis_apps import PACKAGES
from tests.integration.kit import check_replicas_agree, eventually
from tests.integration.small_disks import PATIENCE_MS, SmallDisk, rows_of

VOLUME_MIB = 64


async def flo(*words):
    command = [sys.executable, "-m", "flo.cli", *map(str, words)]
    process = await asyncio.create_subprocess_exec(*command, stdout=PIPE, stderr=STDOUT)
    output, _ = await process.communicate()
    return process.returncode, output.decode()


async def begin_on_small_volumes(cluster, nodes, mebibytes=VOLUME_MIB):
    """With default settings."""
    cluster.settings = {}
    for node in nodes:
        cluster.stop(node)
        SmallDisk(cluster.directory / f"node-{node}", f"{mebibytes}m")
    await asyncio.gather(*[asyncio.to_thread(cluster.start, node) for node in nodes])
    await cluster.led()


async def restart(cluster):
    for node in cluster.client_ports:
        cluster.kill(node)
    await asyncio.gather(*[asyncio.to_thread(cluster.start, n) for n in cluster.client_ports])


async def backlogs_in_turn(cluster):
    await begin_on_small_volumes(cluster, cluster.client_ports)
    reach = ClientAccess(cluster.endpoints)
    async with reach.client(PATIENCE_MS) as client:
        for kind, make in BACKLOGS.items():
            backlog = make(reach, client)
            await backlog.fill(partial(is_full, cluster))
            mebibytes = len(backlog.accepted) * ITEM_BYTES >> 20
            sys.stderr.write(f"{kind}: {mebibytes} MiB\n")
            assert mebibytes > VOLUME_MIB // 4
            await restart(cluster)
            await backlog.empty(cluster.partitions)
    await cluster.level()
    await check_replicas_agree(cluster)


async def backup_while_full(cluster):
    await begin_on_small_volumes(cluster, cluster.client_ports)
    reach, backup = ClientAccess(cluster.endpoints), cluster.directory / "backup"
    async with reach.client(PATIENCE_MS) as client:
        backlog = QueueBacklog(reach, client)
        await backlog.fill(partial(is_full, cluster))
        for words in (
            ("backup", "create", backup, "--host", cluster.endpoints),
            ("backup", "check", backup),
        ):
            code, output = await flo(*words)
            assert code == 0, output
        copied = sum(each.stat().st_size for each in backup.rglob("*.snapshot"))
        saved = set(backlog.accepted)
        assert copied > len(saved) * ITEM_BYTES

        async def names_the_queue():
            await backlog.fill(partial(is_full, cluster))  # A shorter log may have made space.
            output = (await flo("doctor", "--host", cluster.endpoints))[1]
            return "at its reserve" in output and backlog.name in output

        await eventually("the doctor names the queue", names_the_queue)
        await backlog.empty(cluster.partitions)
    restored = cluster.directory / "restored"
    code, output = await flo("restore", backup, "--data-dir", restored)
    assert code == 0, output
    async with Node(NodeConfig(restored, listen="127.0.0.1:0", peer_listen="127.0.0.1:0")) as node:
        client, found = node.client(), set()
        while messages := (await client.queue.dequeue(backlog.name, 16)).messages:
            found |= {int(each.payload) for each in messages}
            await client.queue.ack(backlog.name, [each.seq for each in messages])
    assert found >= saved


async def scattered_deletes(cluster):
    """Each delete of a small row copies a page, and frees none for a long time."""
    await begin_on_small_volumes(cluster, [1])
    keys = []
    with Redis("127.0.0.1", cluster.client_ports[1], socket_timeout=60) as redis:
        # The node is also full for a moment while it has its first, large segment.
        while len(keys) < 150_000 or not await is_full(cluster):
            await asyncio.sleep(0.02)
            with suppress(ResponseError):
                batch = [b"%08d" % (len(keys) + number) for number in range(1000)]
                redis.mset(dict.fromkeys(batch, bytes(100)))
                keys += batch
        Random(1).shuffle(keys)
        async with ClientAccess(cluster.endpoints).client(PATIENCE_MS) as client:
            with pytest.raises(ResponseError, match="1000 at a time"):
                redis.delete(*keys[:20_000])
            while keys:
                with suppress(ResponseError):  # A store may have to wait for a checkpoint.
                    redis.delete(*keys[-1000:])
                    del keys[-1000:]
            assert redis.dbsize() == 0
            await client.kv.put("key", b"written")


async def one_small_volume(cluster):
    """Node 1 leads at first, and nothing is refused because of it."""
    await begin_on_small_volumes(cluster, [1])

    async def leads():
        return any(row["role"] == "leader" for row in rows_of(cluster, 1))

    await eventually("node 1 leads", leads)
    async with ClientAccess(cluster.endpoints).client(PATIENCE_MS) as client:
        for number in range((VOLUME_MIB << 20) // ITEM_BYTES):
            await client.kv.put(f"key-{number}", bytes(ITEM_BYTES))
    await cluster.says(1, "no space for new data")
    assert not await leads()


async def redis_workers(cluster):
    """They start when the disk is full."""
    await begin_on_small_volumes(cluster, [1], 96)
    celery = partial(run_apart, [installed(*PACKAGES)], str(PROGRAMS / "backlog_celery.py"))
    reach, port = ClientAccess(cluster.endpoints), str(cluster.client_ports[1])
    for start in (celery, partial(start_node, PROGRAMS / "backlog_bullmq.cjs")):
        output, errors = start("fill", port).communicate()
        assert output.strip(), errors
        assert int(output) > 50
        async with reach.client(PATIENCE_MS) as client:
            rest = QueueBacklog(reach, client)
            await rest.fill(partial(is_full, cluster))
            with start("drain", port) as worker:
                try:
                    for number in range(int(output)):
                        line = worker.stdout.readline()
                        assert line == f"done {number}\n", line or worker.communicate()
                finally:
                    worker.kill()
            await rest.empty(cluster.partitions)
