"""Cases for `disk_full_scenarios` in which the nodes' own data fills their volumes."""

import asyncio
import json
import shutil
import sys
from contextlib import suppress
from functools import partial
from subprocess import PIPE, STDOUT

from redis import Redis, ResponseError

from bench.chaos.backlog_faults import is_full
from bench.chaos.backlogs import BACKLOGS, ITEM_BYTES, QueueBacklog
from bench.chaos.client_access import ClientConnectSettings
from bench.harness.cluster_view import ask
from bench.harness.footprint import allocated_mb
from bench.harness.isolated_env import installed, run_apart
from cluster import Node, NodeConfig
from cluster.findings.cluster_view import SPACE_FULL
from flo import FloClient, UnavailableError
from flo.wire.messages.core import ClusterStatusRequest
from tests.compat.javascript import start_node
from tests.compat.kit import PROGRAMS
from tests.compat.redis_apps import PACKAGES
from tests.integration.kit import check_replicas_agree, eventually
from tests.integration.small_disks import PATIENCE_MS, SmallDisk, rows_of
from tests.integration.worker_kinds import KINDS, in_background
from tests.support.old_release import RELEASE_0_17, unpack
from tests.support.waiting import until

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
    reach = ClientConnectSettings(cluster.endpoints)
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
    reach, backup = ClientConnectSettings(cluster.endpoints), cluster.directory / "backup"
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


async def fill_with(cluster, add):
    """Returns the number of accepted items."""
    count = 0
    while not await is_full(cluster):
        with suppress(UnavailableError):
            await add(f"{count:<30000}")
            count += 1
    return count


async def workers_with_results(cluster):
    await begin_on_small_volumes(cluster, cluster.client_ports)
    async with FloClient(cluster.endpoints) as client:
        for kind in ("queue", "stream", "job"):
            done = set()

            async def store(item, done=done):
                await client.kv.put(f"result-{int(item)}", b"ok")
                done.add(int(item))

            work = await KINDS[kind](client, store)
            count = await fill_with(cluster, work.add)
            assert count > 100
            async with in_background(work.serve()):
                await until(lambda done=done, count=count: len(done) == count, f"{kind} is drained")
            assert not await work.dead()
            if kind == "stream":
                await client.stream.delete("work", force=True)
            if kind != "job":
                await client.kv.put("producer", b"again", timeout_ms=PATIENCE_MS)


async def handlers_that_only_add(cluster):
    await begin_on_small_volumes(cluster, cluster.client_ports)
    async with FloClient(cluster.endpoints) as client:
        added, refusals = [], []

        async def add_for_ever(_item):
            try:
                while True:
                    added.append(await client.queue.enqueue("results", bytes(30_000)))
            except UnavailableError as error:
                refusals.append(error)
                raise

        work = await KINDS["queue"](client, add_for_ever, attempts=2)
        await fill_with(cluster, work.add)
        async with in_background(work.serve()):
            await until(lambda: len(refusals) > 40, "the credit is used up")
            assert not await work.dead()
            status = await asyncio.to_thread(ask, cluster.client_ports[1], ClusterStatusRequest())
        assert added
        assert json.loads(status.document)["vitals"]["space"] == SPACE_FULL
        for queue in ("work", "results"):
            await client.queue.delete(queue, force=True)
        await client.kv.put("producer", b"again", timeout_ms=PATIENCE_MS)


async def scattered_deletes(cluster):
    """A delete of every fourth member changes more pages than are free, and empties none."""
    await begin_on_small_volumes(cluster, cluster.client_ports)
    members = []
    with Redis("127.0.0.1", cluster.client_ports[1], socket_timeout=60) as redis:

        async def insist(*words):
            async def runs():
                with suppress(ResponseError):
                    return redis.execute_command(*words) is not None

            await eventually(f"{words[0]} runs", runs)

        # A node is also full for a moment while it has its first, large segment.
        while len(members) < 20_000 or not await is_full(cluster):
            with suppress(ResponseError):
                batch = [b"%0300d" % (len(members) + number) for number in range(400)]
                redis.zadd("z", {member: int(member) for member in batch})
                members += batch
        # On so small a volume, the space kept for the log could hold a copy of all pages.
        # The log shrinks to one segment, now or later, so it counts as free.
        ballast = [cluster.directory / f"node-{node}/ballast" for node in cluster.client_ports]
        for file in ballast:
            state_bytes = int(1e6 * allocated_mb(file.parent / "state"))
            usable = shutil.disk_usage(file.parent).total - state_bytes
            file.write_bytes(bytes(max(0, usable - (18 << 20))))
        await insist("ZREM", "z", *members[::4])
        await cluster.says(1, "It is stored in steps")
        await restart(cluster)
        await insist("ZREM", "z", *members[2::4])
        await insist("DEL", "other")
        assert redis.zrange("z", 0, -1) == members[1::2]
        await insist("ZREMRANGEBYSCORE", "z", 100, "inf")
        for file in ballast:
            file.unlink()
        await insist("SET", "key", "written")
    await cluster.level()
    await check_replicas_agree(cluster)


async def filled_by_0_17(cluster):
    """That release has no reserve. The upgrade is held, so the rescue happens at its level."""
    old = unpack(RELEASE_0_17, cluster.directory / "release")
    for node in cluster.client_ports:
        cluster.kill(node)
        shutil.rmtree(cluster.directory / f"node-{node}")
        SmallDisk(cluster.directory / f"node-{node}", "160m")
    cluster.settings = old.environment
    await asyncio.gather(*[asyncio.to_thread(cluster.start, n) for n in cluster.client_ports])
    await cluster.led()
    held = old.flo("cluster", "upgrade", "--hold", "--host", cluster.endpoints)
    assert held.returncode == 0, held.stderr

    async def have_no_space():
        nodes = [rows_of(cluster, node) for node in cluster.client_ports]
        return sum(any(row["disk_full"] for row in rows) for rows in nodes) >= 2

    reach = ClientConnectSettings(cluster.endpoints)
    async with reach.client(PATIENCE_MS) as client:
        backlog = QueueBacklog(reach, client)
        await backlog.fill(have_no_space)
        cluster.settings = {}
        await restart(cluster)
        await backlog.empty(cluster.partitions)
    await cluster.level()
    assert {row["level"] for row in rows_of(cluster, 1)} == {19}
    await check_replicas_agree(cluster)


async def one_small_volume(cluster):
    """Node 1 leads at first, and nothing is refused because of it."""
    await begin_on_small_volumes(cluster, [1])

    async def leads():
        return any(row["role"] == "leader" for row in rows_of(cluster, 1))

    await eventually("node 1 leads", leads)
    async with ClientConnectSettings(cluster.endpoints).client(PATIENCE_MS) as client:
        for number in range((VOLUME_MIB << 20) // ITEM_BYTES):
            await client.kv.put(f"key-{number}", bytes(ITEM_BYTES))
    await cluster.says(1, "no space for new data")
    assert not await leads()


async def redis_workers(cluster):
    """They start when the disk is full."""
    await begin_on_small_volumes(cluster, [1], 96)
    celery = partial(run_apart, [installed(*PACKAGES)], str(PROGRAMS / "backlog_celery.py"))
    reach, port = ClientConnectSettings(cluster.endpoints), str(cluster.client_ports[1])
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
