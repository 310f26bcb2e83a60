"""`flo cluster freeze` on real nodes."""

import asyncio
import json
from collections import Counter
from itertools import count

import pytest

from cluster.levels import FIRST
from flo import App, Context, UnavailableError
from flo.cli.cluster.freeze import set_frozen
from flo.wire.messages.action import ActionInvoke
from flo.wire.messages.core import CallContext, KvPut
from flo.wire.status import Status
from tests.access.kit import running
from tests.access.web import http_client
from tests.access.wires import resp, wire
from tests.backup.client_kit import Cluster, cluster_of
from tests.backup.restore_kit import back_up, client_of, flo_json, restored
from tests.integration.kit import eventually
from tests.support.waiting import until


def refused():
    return pytest.raises(UnavailableError, match="flo cluster unfreeze")


async def test_from_8_to_32_partitions_no_acknowledged_write_is_lost(tmp_path):
    written, refusals = [], Counter()

    async def write(name):
        for number in count():
            key = f"{name}-{number}"
            try:
                async with client.kv.transaction(key) as txn:
                    await txn.put(key, b"v")
                    txn.outbox.kv.incr("total")
                written.append(key)
            except UnavailableError as error:
                refusals[name] += "frozen" in str(error)

    async with running(tmp_path / "old", 3, partition_count=8) as nodes, client_of(nodes) as client:
        writers = [asyncio.create_task(write(name)) for name in "abcd"]
        await until(lambda: len(written) > 100)
        told = await asyncio.to_thread(flo_json, "--host", nodes.endpoint(), "cluster", "freeze")
        assert told == {"frozen": True, "partition_count": 8}
        await back_up(nodes, tmp_path / "backups")
        refusals.clear()
        await until(lambda: all(refusals[name] > 8 for name in "abcd"))
        for each in writers:
            each.cancel()
        await asyncio.wait(writers)
    for partitions in (32, 8):
        arguments, new = (
            (tmp_path / "backups", "--partitions", partitions),
            tmp_path / str(partitions),
        )
        async with restored(arguments, new) as nodes, client_of(nodes) as client:
            assert all(await asyncio.gather(*map(client.kv.get, written)))
            await asyncio.gather(*(client.kv.put(key, b"new") for key in written))

            async def has_all_posts():
                return int.from_bytes((await client.kv.get("total")).value, "little") == len(
                    written
                )

            await eventually("each post has counted once", has_all_posts)


async def test_it_lasts_through_restarts_and_needs_all_partitions(tmp_path):
    async with cluster_of(tmp_path, 3, replication=1, partition_count=3) as cluster:
        await cluster.kill(3)
        ran = await cluster.flo("cluster", "freeze", "--timeout", "1s")
        assert (ran.exit_code, "nothing was changed" in ran.stderr) == (3, True), ran.stderr
        assert "frozen" not in (await cluster.flo("cluster", "status")).stdout
        await cluster.start(3)
        assert (await cluster.flo("cluster", "freeze")).exit_code == 0
        await cluster.kill()
        await cluster.start()
        with refused():
            await cluster.put({"k": b"v"})
        await cluster.kill(3)
        ran = await cluster.flo("cluster", "unfreeze", "--timeout", "1s")
        assert (ran.exit_code, "may still be frozen" in ran.stderr) == (3, True), ran.stderr
        await cluster.start(3)

        async def shows_the_rest():
            return "frozen: 1 of 3 partitions" in (await cluster.flo("cluster", "status")).stdout

        await eventually("the status shows it", shows_the_rest)
        assert (await cluster.flo("cluster", "unfreeze")).exit_code == 0
        status = await cluster.flo("cluster", "status", "--format", "json")
        assert json.loads(status.stdout)["frozen"] == []


async def test_a_node_that_stopped_before_it_had_its_level_freezes_too(tmp_path, monkeypatch):
    async with Cluster(tmp_path, 3, replication=1, partition_count=3) as cluster:
        await cluster.start(3)
        (partition,) = cluster.groups(3).values()
        await until(lambda: partition.group.is_ready)
        # It meets the others, and stops before it proposes the level.
        monkeypatch.setattr(cluster.running[3]._parts.upgrade, "look_at", lambda _: None)
        await cluster.start(1, 2)
        await cluster.led()
        assert partition.level == FIRST
        await cluster.kill(3)
        await cluster.start(3)
        ran = await cluster.flo("cluster", "freeze")
        assert ran.exit_code == 0, ran.stderr


async def test_each_protocol_reads_and_cannot_write(tmp_path):
    async with (
        running(tmp_path) as nodes,
        client_of(nodes) as client,
        resp(nodes.endpoint()) as redis,
        wire(nodes.endpoint()) as plain,
        http_client(nodes) as http,
    ):
        reading = "EVAL return(redis.call('get',KEYS[1])) 1 k"
        await redis("SET k v", "RPUSH list a", reading)
        txn = await client.kv.begin("t")
        await txn.put("t", b"v")
        await set_frozen(client, is_on=True)
        with refused() as caught:
            await txn.commit()
        assert (caught.value.outcome, caught.value.retryable) == ("not_applied", True)
        for command in ("SET k w", "BLPOP list 0", "EVAL redis.call('del',KEYS[1]) 1 k"):
            assert await redis(command) == ["MISCONF"]
        assert (await redis("MULTI", "DEL k", "EXEC"))[-1] == "MISCONF"
        for command in ("GET k", reading):
            assert await redis(command) == [b"v"]
        answer = await http.put("/v1/kv/k", content=b"w")
        assert (answer.status_code, "unfreeze" in answer.text) == (503, True)
        put = KvPut(b"default", b"k", b"w")
        assert (await plain.ask(put, CallContext())).status is Status.RATE_LIMITED
        assert (await plain.ask(put, revision=2)).status is Status.UNAVAILABLE
        for body in (put, ActionInvoke(b"default", b"a", b"")):
            assert (await plain.ask(body)).status is Status.OVERLOADED
        await nodes.create_key("made-meanwhile")
        await set_frozen(client, is_on=False)
        assert (await client.keys.audit(limit=1)).records[0].action == "cluster.unfreeze"
        await txn.commit()


@pytest.mark.parametrize("starts_frozen", [False, True])
async def test_workers_continue_afterwards(tmp_path, starts_frozen):
    app, begun, may_end = App(edition=2), [], asyncio.Event()

    async def handle(_):
        begun.append(True)
        await may_end.wait()

    @app.function(name="work")
    async def work(ctx: Context) -> None:
        await ctx.step(handle, 0)

    async def add_work():
        await client.queue.enqueue("q", b"m")
        await client.stream.append("s", b"r")
        await client.action.invoke("act", b"")
        return await client.start(work)

    async with running(tmp_path) as nodes, client_of(nodes) as client:
        await client.action.register("act")
        workers = [
            client.new_action_worker(),
            client.new_worker(app),
            client.new_queue_worker(queue="q", handler=handle),
            client.new_stream_worker(stream="s", group="g", handler=handle),
        ]
        workers[0].register_action("act", handle)
        first = await add_work()
        await set_frozen(client, is_on=starts_frozen)
        working = [asyncio.create_task(each.run()) for each in workers]
        await until(lambda: starts_frozen or len(begun) == 4)
        await set_frozen(client, is_on=True)
        may_end.set()
        await until(lambda: nodes.nodes[1]._core.router.admission.counts.reasons["frozen"] > 16)
        await set_frozen(client, is_on=False)
        assert not [each for each in working if each.done()]
        for run in (first, await add_work()):
            await run.result(timeout="30s")
        await until(lambda: len(begun) == 8)
        await asyncio.gather(*(each.close() for each in workers), *working)


async def test_a_restore_follows_the_events_that_the_freeze_held_up(tmp_path):
    app = App(edition=2)

    @app.function(name="react", on="paid")
    async def react(order: int) -> None: ...

    async with cluster_of(tmp_path / "old") as cluster, cluster.client() as client:  # No engine.
        worker = client.new_worker(app)
        working = asyncio.create_task(worker.run())
        await (await client.start(react, 0)).result(timeout="30s")
        await asyncio.gather(worker.close(), working)
        await client.emit("paid", 1)
        await set_frozen(client, is_on=True)
        await cluster.create(tmp_path / "backups")
    arguments = (tmp_path / "backups", "--partitions", 4)
    async with restored(arguments, tmp_path / "new") as nodes, client_of(nodes) as client:
        assert len([each async for each in client.export() if each["type"] == "run"]) == 2


async def test_a_node_that_joins_is_frozen(tmp_path):
    async with running(tmp_path, joining=1) as nodes, client_of(nodes) as client:
        await set_frozen(client, is_on=True)
        await nodes.start(2)
        held = nodes.nodes[2]._core.partitions
        await until(lambda: held and all(each.replica.refuses_writes for each in held.values()))
