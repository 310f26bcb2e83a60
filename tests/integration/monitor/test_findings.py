"""Each finding on real nodes: the fault is made, `flo doctor` and the metrics tell of it, its
advice is followed, and it goes away."""

import asyncio
import errno
import os
import re
import shutil
import subprocess
import threading
import time
from contextlib import aclosing, suppress
from dataclasses import replace
from pathlib import Path

import pytest
from redis.asyncio import Redis, RedisError

from cluster import Node
from cluster.engine.host.inline import InProcessEngine
from cluster.findings import TABLE
from cluster.findings.functions import HOLDS_UP_SCHEDULE
from cluster.monitor.work import WorkloadMonitor
from cluster.services.authorization import without_names
from flo import App, Context, FloError, NackOptions, StreamGroupReadOptions
from flo.functions._store.schedules import is_held_up
from flo.wire.messages.run_ids import format_id
from tests.access import test_findings as of_access
from tests.integration.engine.loop_kit import Runs, inject
from tests.integration.kit import eventually
from tests.integration.monitor import test_backups as of_backups
from tests.integration.monitor import test_compaction as of_compaction
from tests.integration.monitor import test_members as of_members
from tests.integration.monitor import test_repair_space as of_repair_space
from tests.integration.monitor import test_skew as of_skew
from tests.integration.monitor import test_verify as of_verify
from tests.integration.monitor import test_work_findings as of_work
from tests.integration.monitor.watched import ACTING, Watched, follow, repeating, serving
from tests.integration.nodes_here import LIMITS, LOG_BYTES_MAX, VALUE_BYTES, write
from tests.support.systems import linux_only
from tests.support.waiting import until


def test_every_row_has_its_test() -> None:
    tests = {
        *globals(),
        *vars(of_access),
        *vars(of_backups),
        *vars(of_members),
        *vars(of_compaction),
        *vars(of_skew),
        *vars(of_verify),
        *vars(of_work),
        *vars(of_repair_space),
    }
    assert not [row.code for row in TABLE if f"test_{row.code}" not in tests]


def _is_below(descriptor: int, folder: Path) -> bool:
    return Path(f"/proc/self/fd/{descriptor}").readlink().is_relative_to(folder)


def _fill(disk: pytest.MonkeyPatch, folder: Path) -> None:
    """There is no space to write below `folder`, until `disk.undo()`."""
    real = os.pwrite

    def pwrite(descriptor: int, data: bytes, offset: int) -> int:
        if _is_below(descriptor, folder):
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        return real(descriptor, data, offset)

    disk.setattr(os, "pwrite", pwrite)


@pytest.fixture
def fault():
    """Patches that a test takes back itself."""
    with pytest.MonkeyPatch.context() as patch:
        yield patch


# --- nodes ---


async def test_node_unreachable(three: Watched) -> None:
    await three.stop(3)
    async with three.finding("node_unreachable", "node 3 is unreachable") as found:
        assert found["advice"].startswith("if node 3 is not running, start it")
        await three.start(3)


@pytest.mark.nightly
async def test_distant_node(three: Watched, fault: pytest.MonkeyPatch) -> None:
    """Each round trip counts as long; tests/unit/node/test_round_trips.py has the threshold."""
    fault.setattr("cluster.monitor.round_trips.DISTANT_MS", -1)
    fault.setattr("cluster.monitor.round_trips.LASTING_S", 0.0)
    async with three.finding("distant_node", "node 1 has high latency to nodes 2 and 3"):
        fault.undo()


async def test_partition_held_up(three: Watched, fault: pytest.MonkeyPatch) -> None:
    """An endless loop runs for a second. tests/unit/node has the threshold."""
    fault.setattr("cluster.protocols.resp.in_flight.HOLD_UP_S", 0.0)
    script = "while true do end"
    async with aclosing(Redis(host="127.0.0.1", port=three.ports[1], client_name="cron")) as client:
        sha = await client.script_load(script)

        async def is_found() -> bool:
            with suppress(RedisError):
                await client.evalsha(sha, 0)
            return bool(await three.findings("partition_held_up"))

        await eventually("the script is named", is_found)
    async with three.finding("partition_held_up", f"EVALSHA {sha} of Redis client 127.") as found:
        assert (found["severity"], found["namespace"]) == ("advisory", "redis0")
        assert found["client"].endswith(" (cron)")
        status = three.running[1]._parts.describe.status(None, digest=False)
        for name in (b"(cron)", sha.encode()):
            assert name in status
            assert name not in without_names(status)
        fault.setattr("cluster.monitor.slow_commands.HELD_UP_MINUTES", 0)


@pytest.mark.nightly
async def test_node_duplicated(three: Watched, fault: pytest.MonkeyPatch) -> None:
    fault.setattr("cluster.membership.duplicates._FORGET_S", 3.0)
    await three.stop(3)
    copy = shutil.copytree(three.data_dir(3), three.data_dir(3).with_name("copy"))
    await three.start(3)
    await until(lambda: all(map(three.running[3]._network.connected, (1, 2))), "it is connected")
    config = three.config(3, data_dir=copy, listen=three.endpoint(4), peer_listen=three.peers[4])
    async with Node(config) as second, three.finding("node_duplicated", "node 3 runs twice"):
        await second.stop()
    assert not list(copy.parent.glob("*/damaged-*"))


@pytest.mark.nightly
async def test_no_spare_voter(three: Watched) -> None:
    await three.stop(3)
    async with three.finding("no_spare_voter", "partitions 0 and 1: no spare") as found:
        assert [each.value for each in (await three.scrape()).of("flo_raft_spare_voters")] == [0, 0]
        assert found["advice"].startswith("start node 3, or add a node and run `flo cluster")
        await three.start(3)


async def test_no_leader(three: Watched, caplog: pytest.LogCaptureFixture) -> None:
    await three.stop(2, 3)
    async with three.finding("no_leader", "partitions 0 and 1: no leader: nodes 2 and 3") as found:
        await until(lambda: three.issues(1) == [found["sentence"]], "/ready says the same")
        await until(
            lambda: "no_leader" in [getattr(e, "fields", {}).get("code") for e in caplog.records],
            "the log has its code",
        )
        assert found["advice"] == (
            "start node 2 or 3; if they are lost permanently, stop the other nodes and create a new"
            " cluster with `flo restore DIR --data-dir NEW`, where DIR is a backup, or the data"
            " directories that are left"
        )
        await three.start(2)
    await three.ready()


@pytest.mark.nightly
async def test_not_connected(three: Watched, fault: pytest.MonkeyPatch) -> None:
    loop = asyncio.get_running_loop()
    real = loop.create_connection
    closed = {(2, three.peer_ports[3]), (3, three.peer_ports[2])}

    async def create_connection(make_protocol, host, port):
        if (ACTING.get(), port) in closed:
            raise ConnectionRefusedError(errno.ECONNREFUSED, "a firewall")
        return await real(make_protocol, host, port)

    fault.setattr(loop, "create_connection", create_connection)
    await three.stop(3)
    await three.start(3)
    async with three.finding("not_connected", "node 2 has no connection to node 3") as found:
        assert "compare addresses" in found["advice"]
        fault.undo()


@pytest.mark.nightly
async def test_not_accepted(tmp_path: Path) -> None:
    async with Watched(tmp_path, 3) as nodes:
        await nodes.start(3)
        async with nodes.finding("not_accepted", "node 3 cannot participate until", at=3) as found:
            assert any("node 3 cannot participate" in each for each in nodes.issues(3))
            assert found["advice"].startswith("start nodes 1 and 2")
            await nodes.start(1, 2)
        await nodes.ready()


@pytest.mark.nightly
async def test_replica_learning(three: Watched) -> None:
    await three.stop(2, 3)
    shutil.rmtree(three.data_dir(3))
    await three.start(3)
    async with three.finding("replica_learning", "node 3 is being repaired", at=3) as found:
        assert three.issues(3)
        assert found["advice"].startswith("keep the other nodes running")
        await three.start(2)
    await three.ready()
    assert all(each.group.members.is_voter for each in three.running[3].partitions.values())


@pytest.mark.nightly
async def test_releases_differ(three: Watched, fault: pytest.MonkeyPatch) -> None:
    await three.stop(3)
    fault.setattr("cluster.assembly.core.full_version", lambda: "0.4.0")
    await three.start(3)
    fault.undo()

    async def is_known() -> bool:
        async with three.client() as client:
            status = await client.cluster_status(f"127.0.0.1:{three.ports[1]}")
        return status["releases_differ_s"] > 0

    await eventually("node 1 knows the release of node 3", is_known)
    for clock in three.clocks.values():
        clock.skipped_s += 25 * 3600
    async with three.finding("releases_differ", "node 3: 0.4.0") as found:
        assert found["advice"].startswith("start the newest release on all nodes")
        await three.stop(3)
        await three.start(3)


# --- clocks ---


@pytest.mark.nightly
async def test_clocks_differ(three: Watched) -> None:
    three.clocks[3].wall_ahead_s = -60
    async with three.finding("clocks_differ", "the clock of node 3 is") as found:
        assert (await three.scrape()).sum("flo_peer_clock_offset_seconds", node="3") < -1
        assert found["advice"].startswith("synchronize the clock of node 3 with")
        three.clocks[3].wall_ahead_s = 0


async def test_time_ahead(one: Watched) -> None:
    await one.start(1)
    clock = one.clocks[1]
    clock.wall_ahead_s = 3600
    async with one.client() as client:
        await client.kv.put("key", b"from the future")
    clock.wall_ahead_s = 0
    async with one.finding("time_ahead", "minutes ahead") as found:
        assert found["advice"].startswith("run a time service")
        clock.skipped_s += 2 * 3600


# --- disks ---


@linux_only
async def test_disk_full(one: Watched, fault: pytest.MonkeyPatch) -> None:
    await one.start(1)
    await one.ready()
    async with one.client(timeout_ms=200) as client, repeating(lambda: client.kv.put("k", b"v")):
        _fill(fault, one.data_dir(1))
        async with one.finding("disk_full", f"its disk is full ({one.data_dir(1)} has ") as found:

            async def is_counted() -> bool:
                return (await one.scrape()).sum("flo_refused_total", reason="disk") > 0

            await eventually("a write is refused", is_counted)
            assert found["advice"].startswith("free space on the disk of node 1")
            fault.undo()


async def test_map_full(one: Watched, fault: pytest.MonkeyPatch) -> None:
    fault.setattr("cluster.util.address_space.free_address_bytes", lambda: 0)
    await one.start(1)
    await one.ready()
    async with one.client() as client:
        with suppress(FloError):
            for _ in range(40):
                await client.queue.enqueue("backlog", bytes(30_000))
        async with one.finding("map_full", "has outgrown its memory map"):
            with pytest.raises(FloError, match="has outgrown its memory map"):
                await client.queue.enqueue("backlog", b"more", timeout_ms=500)
            assert not (await one.scrape()).sum("flo_findings", code="disk_full")
            await one.stop(1)
            fault.undo()
            await one.start(1)


async def test_disk_low(one: Watched, fault: pytest.MonkeyPatch) -> None:
    """Then the reserve is reached: the node stays ready, and takes but does not add."""
    free = [1 << 30]
    fault.setattr("cluster.storage.files.free_bytes", lambda _: free[0])
    await one.start(1)
    await one.ready()
    async with one.client() as client:
        await client.queue.enqueue("backlog", b"first")
        free[0] = 13 << 20
        async with one.finding("disk_low", "node 1 has space for"):
            free[0] = 6 << 20
            async with one.finding("disk_full", "is at its reserve"):
                with pytest.raises(FloError, match="too full for new data") as refused:
                    await client.queue.enqueue("backlog", b"second", timeout_ms=1000)
                assert refused.value.outcome == "not_applied"
                assert len((await client.queue.dequeue("backlog", 2)).messages) == 1
                await one.ready()
                fault.undo()
        await client.queue.enqueue("backlog", b"third")


async def test_disk_filling(one: Watched, monkeypatch: pytest.MonkeyPatch) -> None:
    free, began = [50 << 30], time.monotonic()

    def statvfs(_path: Path) -> os.statvfs_result:
        left = free[0] - int((time.monotonic() - began) * (5 << 20))
        return os.statvfs_result((1, 1, 0, left, left, 0, 0, 0, 0, 255))

    monkeypatch.setattr("cluster.monitor.disk.EVERY_S", 0.01)
    monkeypatch.setattr(os, "statvfs", statvfs)
    await one.start(1)
    async with one.finding("disk_filling", "will be full in 3 hours at the current rate") as found:
        assert re.search(r"has [\d.]+ KiB of state, 512.0 KiB of log", found["sentence"])
        for command in re.findall(r"`flo (.*?)`", found["advice"]):
            assert (await one.flo(*command.split())).exit_code == 0
        assert "enlarge it" in found["advice"]
        free[0] = 5 << 40


async def test_largest_data(one: Watched, fault: pytest.MonkeyPatch) -> None:
    fault.setattr("cluster.monitor.disk.EVERY_S", 0.01)
    await one.start(1)
    async with one.client(namespace="tenant") as client:
        await client.queue.enqueue_batch("mail", [bytes(1024)] * 30)
        await client.stream.append("clicks", bytes(10 << 10))
        assert await one.findings("largest_data") == []
        fault.setattr("cluster.monitor.disk.full_in_s", lambda _: 3600)
        async with one.finding("largest_data", "tenant is among the largest, with about 42"):
            found = await one.findings("largest_data")
            assert (found[1]["queue"], found[2]["stream"]) == ("mail", "clicks")
            status = one.running[1]._parts.describe.status(None, digest=False)
            assert b"tenant" in status
            assert b"tenant" not in without_names(status)
            await one.carry_out(found[2]["advice"].replace(" N`", " 1`"))
            fault.setattr("cluster.monitor.disk.full_in_s", lambda _: 0)


@linux_only
async def test_slow_syncs(
    one: Watched, fault: pytest.MonkeyPatch, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("cluster.monitor.disk.EVERY_S", 0.4)
    await one.start(1)
    real = os.fdatasync
    fault.setattr(os, "fdatasync", lambda descriptor: (time.sleep(0.11), real(descriptor)))
    async with (
        one.client() as client,
        repeating(lambda: client.kv.put("k", b"v")),
        one.finding("slow_syncs", "of the syncs of node 1 take more than") as found,
    ):
        assert str(one.data_dir(1)) in found["sentence"]
        assert found["advice"].endswith("move node 1 to a faster disk")
        fault.undo()


@linux_only
async def test_no_boot_id(one: Watched, fault: pytest.MonkeyPatch, tmp_path: Path) -> None:
    async def crash_and_start() -> None:
        await one.stop(1)
        for mark in one.data_dir(1).glob("state/*/clean"):
            mark.unlink()
        await one.start(1)

    fault.setattr("flo._util.system._BOOT_ID_PATH", tmp_path / "hidden")
    # Only a state without a checkpoint needs the boot id.
    fault.setattr("cluster.upkeep.checkpointing.CheckpointScheduler._advance", lambda _: None)
    await one.start(1)
    await one.ready()
    assert await one.findings("no_boot_id") == []
    await crash_and_start()
    async with one.finding("no_boot_id", "node 1 rebuilt its state") as found:
        assert found["advice"] == "let node 1 read /proc/sys/kernel/random/boot_id, and restart it"
        fault.undo()
        await one.stop(1)
        await one.start(1)


async def test_engine_failing(one: Watched, monkeypatch: pytest.MonkeyPatch) -> None:
    async def end_the_engine(_work: object) -> None:
        one.running[1].engine.running.kill()
        await asyncio.Event().wait()

    inject(monkeypatch, end_the_engine)
    monkeypatch.setattr("cluster.engine.engine.FINISH_S", 0.1)
    monkeypatch.setattr("flo._util.processes._BACKOFF_MAX_S", 0.1)
    await one.start(1, engine=InProcessEngine)
    async with one.client() as client:
        run = format_id(await Runs(client).start(attempts=100, lease_ms=1000))

    async def is_listed() -> bool:
        return run in (await one.flo("run", "ls", "--state", "running")).stdout

    async with one.finding("engine_failing", "times in a row; the last one was cancelled"):
        assert (await one.scrape()).sum("flo_engine_restarts_total") >= 2
        await eventually("the run is listed", is_listed)
        assert (await one.flo("run", "cancel", run)).exit_code == 0
        monkeypatch.setattr("cluster.engine.host.supervisor.STEADY_S", 0.5)
    assert (await one.scrape()).sum("flo_engine_down") == 0


async def test_data_damaged(one: Watched, monkeypatch: pytest.MonkeyPatch) -> None:
    await one.start(1)
    async with one.client() as client:
        await client.kv.put("key", "value")
    monkeypatch.setattr(one.running[1]._parts.installer, "cannot_rebuild", lambda _: True)
    one.running[1].partitions[0].stop_damaged("for this test")
    async with one.finding("data_damaged", "has damaged data in partition 0") as found:
        assert "--salvage" in found["advice"]
        await one.stop(1)
        await one.start(1)


async def test_replica_stopped(one: Watched, caplog: pytest.LogCaptureFixture) -> None:
    value = b"a value to be damaged"
    await one.start(1)

    async def has_stopped() -> bool:
        """The first damage is repaired by the node itself."""
        for number, partition in one.running[1].partitions.items():
            if not partition.stop_reason:
                partition.flush()
                path = one.data_dir(1) / "state" / f"{number:04d}" / "data.mdb"
                with path.open("r+b") as file:
                    for place in re.finditer(value, file.read()):
                        os.pwrite(file.fileno(), b"?", place.start())
        async with one.client(timeout_ms=300) as client:
            await asyncio.gather(client.kv.get("key"), return_exceptions=True)
        return caplog.text.count("this replica stops") > 1

    async with one.client() as client:
        await client.kv.put("key", value)
    await eventually("the replica stops for good", has_stopped)
    async with one.finding("replica_stopped", "has stopped: CorruptState") as found:
        await until(lambda: found["sentence"] in one.issues(1), "/ready says the same")
        assert found["advice"] == "the log of node 1 names the file and the repair commands"
        await until(lambda: "\n  mv " in caplog.text, "the log has the command")
        await one.stop(1)
        command = re.findall(r"^  (mv .*)$", caplog.text, re.MULTILINE)[0]
        await asyncio.to_thread(subprocess.run, ["sh", "-c", command], check=True)
        await one.start(1)
    async with one.client() as client:
        assert (await client.kv.get("key")).value == value


# --- work ---


@linux_only
async def test_replica_behind(three: Watched, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("cluster.monitor.replicas.LEVEL_WITHIN_S", 0.5)
    monkeypatch.setattr("cluster.monitor.replicas.BEHIND_S", 0.5)
    real, works = os.fdatasync, threading.Event()
    policy = three.running[3]._parts.turns.policy

    def fdatasync(descriptor: int) -> None:
        if _is_below(descriptor, three.data_dir(3)):
            if threading.current_thread() is threading.main_thread():
                policy.in_thread = True  # All nodes share this event loop.
            else:
                works.wait()
        real(descriptor)

    await three.running[3].monitor.hand_over()
    monkeypatch.setattr(os, "fdatasync", fdatasync)
    try:
        async with three.client() as client, repeating(lambda: client.kv.put("k", b"v")):
            async with three.finding("replica_behind", "node 3 is not catching up") as found:
                await until(lambda: "not catching up" in str(three.issues(3)), "it is not ready")
                assert found["advice"].endswith("check its disk and network")
                works.set()
            # Under load, too.
            await three.ready()
    finally:
        works.set()


@linux_only
async def test_copy_stalled(
    three: Watched, fault: pytest.MonkeyPatch, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("cluster.monitor.replicas.STALLED_S", 0.5)
    await three.stop(3)
    await write(three, 3 * LOG_BYTES_MAX // VALUE_BYTES)
    _fill(fault, three.data_dir(3) / "snapshots")
    await three.start(3)
    async with three.finding("copy_stalled", "to node 3 has stalled") as found:

        async def is_shown() -> bool:
            scrapes = [await three.scrape(node) for node in (1, 2)]
            return any(each.of("flo_copy_progress_ratio", node="3") for each in scrapes)

        await eventually("a leader shows the copy", is_shown)
        assert three.issues(3)
        assert "its disk needs space for a snapshot" in found["advice"]
        fault.undo()
        await three.ready()


async def test_copy_restarting(
    three: Watched, fault: pytest.MonkeyPatch, monkeypatch: pytest.MonkeyPatch
) -> None:
    def discard(installer, number: int, incoming) -> None:
        incoming.discard()
        installer._partitions[number].transfer.discard_received()

    await three.stop(3)
    await write(three, 3 * LOG_BYTES_MAX // VALUE_BYTES)
    fault.setattr("cluster.repair.installer.SnapshotInstaller._publish_received", discard)
    await three.start(3)
    async with three.finding("copy_restarting", "to node 3 keeps starting over"):
        monkeypatch.setattr("cluster.monitor.replicas.COPIES_APART_S", 0.5)
        fault.undo()
        await three.ready()


async def test_partition_overloaded(one: Watched, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("cluster.monitor.replicas.BUSY_EVERY_S", 0.3)
    await one.start(1, limits=replace(LIMITS, partition_commands_max=2, batch_commands_max=2))
    at_a_time = [100]

    async def burst() -> None:
        puts = [client.kv.put("hot", b"v") for _ in range(at_a_time[0])]
        for outcome in await asyncio.gather(*puts, return_exceptions=True):
            assert not isinstance(outcome, Exception) or isinstance(outcome, FloError)

    async with (
        one.client(timeout_ms=200) as client,
        repeating(burst),
        one.finding("partition_overloaded", "the busiest names: default/hot") as found,
    ):
        assert (await one.scrape()).sum("flo_refused_total", reason="overload") > 0
        assert found["advice"].startswith("reduce the clients' concurrency")
        at_a_time[0] = 1


# --- functions ---


def _app(name: str) -> App:
    app = App(name, edition=2)
    app.function(name="clean")(lambda: None)
    return app


async def test_function_unserved(one: Watched, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("cluster.monitor.functions.PASS_EVERY_S", 0.05)
    monkeypatch.setattr("cluster.monitor.functions.UNSERVED_S", 0.1)
    await one.start(1)
    async with one.client() as client, client.new_worker(_app("shop")) as worker:
        await client.action.register("resize")
        await worker.announce()
        words = "a function for a minute; affected: clean in namespace default"
        async with one.finding("function_unserved", words):
            status = one.running[1]._parts.describe.status(None, digest=False)
            assert b"clean" in status
            assert b"clean" not in without_names(status)
            working = asyncio.create_task(worker.start())
        worker.stop()
        await working
        async with one.finding("function_unserved", words):
            await one.order("action", "delete", "clean")


async def test_runs_blocked(one: Watched, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("cluster.monitor.functions.PASS_EVERY_S", 0.05)
    monkeypatch.setattr("flo.functions._runtime.worker.blocked._PAUSE_MS", 3_600_000)
    app, replays = App(edition=2), []

    @app.function
    async def clean(ctx: Context) -> None:
        assert not replays
        replays.append(None)
        await ctx.sleep(0)

    await one.start(1)
    async with one.client() as client:
        async with client.new_worker(app) as worker:
            working = asyncio.create_task(worker.start())
            run = await client.start(clean)
            async with one.finding("runs_blocked", "a blocked run; affected: clean in"):
                status = one.running[1]._parts.describe.status(None, digest=False)
                assert b"clean" not in without_names(status)
                await run.cancel()
        await working


@pytest.mark.parametrize(
    ("settings", "holds_up"),
    [({}, True), ({"overlap": True}, False), ({"overlap": True, "concurrency": 1}, True)],
)
@pytest.mark.nightly(after=1)
async def test_a_blocked_run_holds_up_its_schedule(
    one: Watched, monkeypatch: pytest.MonkeyPatch, settings: dict, holds_up: bool
) -> None:
    monkeypatch.setattr("cluster.monitor.functions.PASS_EVERY_S", 0.05)
    monkeypatch.setattr("flo.functions._runtime.worker.blocked._PAUSE_MS", 3_600_000)
    app, replays, told = App(edition=2), [], []

    @app.function(every="1s", **settings)
    async def nightly(ctx: Context) -> None:
        replays.append(ctx.run_id)
        assert replays.count(replays[0]) == 1 or ctx.run_id != replays[0]
        await ctx.sleep(0)

    async def telling(*args: object, **keywords: object) -> bool:
        told.append(await is_held_up(*args, **keywords))
        return told[-1]

    monkeypatch.setattr("cluster.monitor.functions.is_held_up", telling)
    words = "affected: nightly in namespace default" + HOLDS_UP_SCHEDULE * holds_up
    await one.start(1, engine=InProcessEngine)
    async with one.client() as client:
        async with client.new_worker(app) as worker:
            working = asyncio.create_task(worker.start())
            async with one.finding("runs_blocked", words):
                await until(lambda: told)
                assert told[-1] == holds_up
                await client.schedules.pause(nightly)
                await until(lambda: not told[-1])
                await client.runs.get(replays[0]).cancel()
        await working


async def test_function_name_shared(one: Watched, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("cluster.monitor.functions.PASS_EVERY_S", 0.05)
    await one.start(1)
    async with one.client() as client:
        workers = [client.new_worker(_app(name)) for name in ("shop", "media")]
        working = asyncio.gather(*[each.start() for each in workers])
        async with one.finding("function_name_shared", "default (apps media and shop)"):
            workers[1].stop()
        workers[0].stop()
        await working


# --- the work of applications ---


def _charging(broken: list) -> App:
    app = App("shop", edition=2)

    @app.function(attempts=1)
    async def charge() -> None:
        assert not broken

    return app


@pytest.mark.nightly
async def test_function_failing(three: Watched, soon: None) -> None:
    app = _charging(broken := [True])
    async with three.client(namespace="shop") as client:
        # Before the worker, whose failures would delay these calls on the shared event loop.
        runs = [await client.start(app.functions["charge"]) for _ in range(300)]
        words = "function charge in namespace shop has 300 failed or timed-out runs"
        async with serving(client, app), three.finding("function_failing", words) as found:
            assert (found["namespace"], found["function"]) == ("shop", "charge")
            assert found["severity"] == "advisory"

            async def is_only_advice() -> bool:
                plain = await three.flo("doctor")
                return plain.exit_code == 0 and words in plain.stdout

            await eventually("`flo doctor` says so, and exits with 0", is_only_advice)
            assert (await three.flo("doctor", "--strict")).exit_code == 1
            await three.ready()
            listed = await follow(three, found, "ls")
            assert sum(run.id in listed for run in runs) == 100, "one page"
            broken.clear()
            assert "retried 300 runs" in await follow(three, found, "retry")


async def test_a_function_is_failing_for_a_day_after_its_latest_failure(
    one: Watched, soon: None
) -> None:
    await one.start(1)
    app = _charging([True])
    async with one.client() as client, serving(client, app):
        run = await client.start(app.functions["charge"])
        async with one.finding("function_failing", "1 failed"):
            one.clocks[1].skipped_s += 86_400
            one.clocks[1].wall_ahead_s -= 86_400
        await run.retry()
        async with one.finding("function_failing", "1 failed"):
            await one.order("action", "delete", "charge")


async def test_runs_unserved(one: Watched, soon: None) -> None:
    old, new = App("shop", edition=2), App("shop", edition=2)
    old.function(name="render")(lambda: None)
    render = new.function(name="render", version=2)(lambda: None)
    await one.start(1)
    async with one.client() as client:
        await client.start(render, labels={"gpu": True})

        async def says(why: str) -> None:
            async def is_said() -> bool:
                return why in str(await one.findings("runs_unserved"))

            await eventually(why, is_said)

        async with one.finding("runs_unserved", "no live worker has the function") as found:
            assert (found["namespace"], found["function"]) == ("default", "render")
            assert "use tags instead" in str(found)
            assert "render" in await follow(one, found, "run")
            async with serving(client, old, labels={"gpu": True}):
                await says("no live worker has version 2 or later")
                async with serving(client, new):
                    await says("no live worker of version 2 or later has the labels gpu=true")
            async with serving(client, new, labels={"gpu": True}):
                await (await client.start(render, labels={"gpu": True})).result()


async def test_runs_that_wait_for_a_busy_worker_are_no_finding(one: Watched, soon: None) -> None:
    app, begun, ending = App(edition=2), asyncio.Event(), asyncio.Event()

    @app.function
    async def slow() -> None:
        begun.set()
        await ending.wait()

    async def is_listed() -> bool:
        return "slow" in (await one.flo("--format", "json", "worker", "ls")).stdout

    await one.start(1)
    async with one.client() as client, serving(client, app, concurrency=1):
        try:
            await eventually("the worker is listed", is_listed)
            for _ in range(40):
                await client.start(slow)
            await begun.wait()
            unserved = await client.start(App(edition=2).function(name="other")(lambda: None))
            async with one.finding("runs_unserved", "function other"):
                assert len(await one.findings("runs_unserved")) == 1
                await unserved.cancel()
        finally:
            ending.set()


async def test_queue_dead_letters(one: Watched, soon: None) -> None:
    await one.start(1)
    async with one.client(namespace="shop") as client:
        await client.queue.enqueue("my mail", b"hello")
        (message,) = (await client.queue.dequeue("my mail", 1)).messages
        await client.queue.nack("my mail", [message.seq], NackOptions(to_dlq=True))
        words = "queue my mail in namespace shop has 1 dead letter"
        async with one.finding("queue_dead_letters", words) as found:
            assert (found["namespace"], found["queue"]) == ("shop", "my mail")
            assert "hello" in await follow(one, found, "list")
            await follow(one, found, "requeue")


async def test_a_pass_over_many_names_takes_many_ticks_and_keeps_the_worst(
    one: Watched, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def bury(queue: str, count: int) -> None:
        for _ in range(count):
            await client.queue.enqueue(queue, b"x")
        taken = (await client.queue.dequeue(queue, count)).messages
        await client.queue.nack(queue, [each.seq for each in taken], NackOptions(to_dlq=True))

    await one.start(1)
    async with one.client() as client:
        await asyncio.gather(*(bury(f"queue-{n}", 1 if n % 5 else 2) for n in range(100)))
    monkeypatch.setattr("cluster.monitor.work.SLICE_S", -1.0)
    watch = WorkloadMonitor(one.running[1].monitor._sources)
    for _ in range(100):
        watch.tick(0.0)
    assert not watch.affected
    for _ in range(100):
        watch.tick(0.0)
    assert {each.name for each in watch.affected} == {f"queue-{n}" for n in range(0, 100, 5)}


async def test_group_dead_letters(one: Watched, soon: None) -> None:
    async def is_counted() -> bool:
        return (await one.scrape()).sum("flo_group_dead_records", stream=stream) == 1

    await one.start(1)
    async with one.client() as client:
        for remedy in ("requeue", "purge", "trim"):
            stream = f"to-{remedy}"
            await client.stream.append(stream, b"hello")
            await one.order("stream", "group", "create", stream, "audit", "--max-deliver", "1")
            options = StreamGroupReadOptions(count=1)
            (record,) = (await client.stream.group_read(stream, "audit", "me", options)).records
            await client.stream.group_nack(stream, "audit", [record.id])
            async with one.finding("group_dead_letters", "has 1 dead letter") as found:
                assert (found["stream"], found["group"]) == (stream, "audit")
                assert "hello" in await follow(one, found, "list")
                await eventually("the metrics have it", is_counted)
                if remedy == "trim":
                    await client.stream.append(stream, b"later")
                    await one.order("stream", "trim", stream, "--maxlen", "1")
                else:
                    await follow(one, found, remedy)


async def test_projection_stopped(one: Watched, soon: None) -> None:
    app, broken = App(edition=2), [True]

    @app.projection(on="order.placed", initial=int, name="orders/day")
    def count(total: int, event) -> int:
        assert not broken
        return total + 1

    await one.start(1)
    # Its system keys come first.
    async with one.client(namespace="a") as client:
        await client.emit("order.placed", {}, key="once")
    async with one.client() as client:
        async with serving(client, app):
            await client.emit("order.placed", {})
            async with one.finding("projection_stopped", "its handler fails on an event") as found:
                assert (found["namespace"], found["projection"]) == ("default", "orders/day")
                assert "AssertionError" in await follow(one, found, "ls")
                broken.clear()
        async with one.finding("projection_stopped", "no worker has run it for a minute"):
            await client.projections.pause(count)
        await client.projections.resume(count)
        async with one.finding("projection_stopped", "no worker has run it") as found:
            assert "`flo projection delete orders/day -n default`" in found["advice"]
            await client.projections.delete(count)


async def test_filter_unserved(one: Watched, soon: None, monkeypatch: pytest.MonkeyPatch) -> None:
    app = App("shop", edition=2)
    app.function(name="large", on="order.*", filter="data.total > 9")(lambda: None)
    app.function(name="filter", on="order.*")(lambda: None)
    await one.start(1)
    async with one.client() as client, client.new_worker(app) as worker:
        await worker.announce()
        monkeypatch.setattr("cluster.util.libraries.HAS_FILTERS", False)
        await client.start("large")  # An unchanged partition is not read again.
        async with one.finding("filter_unserved", "function large in namespace default") as found:
            assert "flo-cluster[cel]" in found["advice"]
            assert len(await one.findings("filter_unserved")) == 1
            monkeypatch.setattr("cluster.util.libraries.HAS_FILTERS", True)
