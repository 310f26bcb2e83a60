"""The engine as a child of its node."""

import asyncio
import json
import os
import signal
import sys
import threading
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import pytest

from cluster.engine.host.child import SubprocessEngine
from cluster.primitives.runs.record import read_run
from cluster.testing import HeldPorts
from flo import FloClient
from flo.cli.up.children import node_program
from flo.wire.messages.run_ids import slot_of_id
from flo.wire.run_terms import RunState
from tests.integration.engine.loop_kit import PATIENCE_S, Runs
from tests.integration.monitor.watched import Watched
from tests.support.processes import children_of
from tests.support.waiting import until

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")


def has_ended(pid):
    with suppress(OSError):
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] == "Z"
    return True


class Doomed:
    """A node in the test's loop, whose child obeys the inputs of runs."""

    def __init__(self, nodes, client):
        self.clock = nodes.clocks[1]
        self.core = nodes.running[1]
        self.runs = Runs(client)

    def stored(self, run):
        return self.core.partitions[slot_of_id(run)].read_applied(lambda txn: read_run(txn, run))

    async def end_leases(self, *runs):
        """They have 1,000 s, so that only this ends them."""
        tasks = {run: self.stored(run).task for run in runs}
        self.clock.wall_ahead_s += 1000
        await until(lambda: all(self.stored(run).late for run in runs))
        self.clock.wall_ahead_s += 300
        await until(lambda: all(self.stored(run).task != tasks[run] for run in runs))

    async def start(self, order, slot, attempts):
        return await self.runs.start(order, slot=slot, attempts=attempts, lease_ms=1_000_000)


@pytest.fixture
async def doomed(tmp_path, monkeypatch):
    monkeypatch.setattr(
        "cluster.engine.host.child.MODULE", "tests.integration.engine.doomed_engine"
    )
    async with Watched(tmp_path, 1) as nodes:
        await nodes.start(1, engine=SubprocessEngine)
        async with nodes.client() as client:
            yield Doomed(nodes, client)
    assert not children_of(os.getpid())
    assert not [each for each in threading.enumerate() if each.name == "flo-engine"]


async def test_a_run_that_crashes_the_engine_costs_another_one_lease(doomed, tmp_path):
    mark = tmp_path / "begun"
    other = await doomed.start(b"linger %b" % bytes(mark), 0, attempts=1)
    await until(mark.exists)
    guilty = await doomed.start(b"crash", 1, attempts=1)
    await until(lambda: doomed.core.engine.state.failures == 1)
    await doomed.end_leases(other, guilty)
    summary = (await doomed.runs.ended(other)).summary
    assert (summary.state, summary.attempt) == (RunState.COMPLETED, 1)
    await until(lambda: doomed.core.engine.state.failures == 2)
    assert doomed.core.engine.state.ending == "was killed by SIGKILL"
    await doomed.end_leases(guilty)
    ended = await doomed.runs.ended(guilty)
    assert (ended.summary.state, ended.summary.attempt) == (RunState.TIMED_OUT, 1)
    assert b"'engine-1' lost its lease" in ended.error


@pytest.mark.nightly
async def test_a_run_that_takes_all_memory_or_blocks_the_engine_ends(doomed, tmp_path):
    assert (await doomed.runs.ended(await doomed.start(b"grow", 0, 1))).error == b"MemoryError"
    mark = tmp_path / "blocked"
    guilty = await doomed.start(b"block %b" % bytes(mark), 0, attempts=1)
    for kills in (1, 2):  # The first only makes it a suspect.
        await until(mark.exists)
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr("cluster.engine.host.supervisor.KILL_AFTER_S", 1.0)
            await until(lambda kills=kills: doomed.core.engine.state.failures == kills)
        assert doomed.core.engine.state.ending == "was killed after not responding for 1 s"
        mark.unlink()
        await doomed.end_leases(guilty)
    assert (await doomed.runs.ended(guilty)).summary.state == RunState.TIMED_OUT
    other = await doomed.runs.ended(await doomed.start(b"", 0, attempts=1))
    assert other.summary.state == RunState.COMPLETED


@asynccontextmanager
async def real_node(directory):
    with HeldPorts(2) as held, (directory / "log").open("wb") as log:
        listen, peers = (f"127.0.0.1:{port}" for port in held.numbers)
        node = await asyncio.create_subprocess_exec(
            *node_program(),
            *("--listen", listen, "--peer-listen", peers, "--partitions", "2"),
            *("--data-dir", directory / "data", "--log-format", "json"),
            stdin=asyncio.subprocess.PIPE,
            stdout=asyncio.subprocess.DEVNULL,
            stderr=log,
            start_new_session=True,
        )
        client = FloClient(listen)
        try:
            await client.reconnect(timeout=PATIENCE_S)
            yield node, client
        finally:
            await client.close()
            with suppress(ProcessLookupError):
                os.killpg(node.pid, signal.SIGKILL)
            node.stdin.close()
            await node.wait()


async def serve_one(client):
    runs = Runs(client)
    assert b"has no function" in (await runs.ended(await runs.start(attempts=1))).error


async def test_a_killed_engine_comes_back_and_none_outlives_its_node(tmp_path):
    async with real_node(tmp_path) as (node, client):
        await client.kv.put("k", b"v")
        assert not children_of(node.pid)
        await serve_one(client)
        (first,) = children_of(node.pid)
        assert os.getpriority(os.PRIO_PROCESS, first) == min(19, os.nice(0) + 5)
        os.kill(first, signal.SIGKILL)
        (second,) = await until(lambda: set(children_of(node.pid)) - {first})
        await serve_one(client)
        assert (await client.cluster_status())["vitals"]["engine_restarts"] == 1
        os.kill(second, signal.SIGSTOP)
        node.kill()
        await until(lambda: has_ended(second))


@pytest.mark.nightly
async def test_ctrl_c_stops_both_and_they_share_a_log(tmp_path, monkeypatch):
    monkeypatch.setenv("FLO_LOG_LEVEL", "DEBUG")
    async with real_node(tmp_path) as (node, client):
        await serve_one(client)
        (engine,) = children_of(node.pid)
        command = await asyncio.to_thread(Path(f"/proc/{engine}/cmdline").read_text)
        assert '"log_level": 10' in command
        os.killpg(node.pid, signal.SIGINT)
        assert await node.wait() == 0
        assert has_ended(engine)
    lines = [json.loads(line) for line in (tmp_path / "log").read_text().splitlines()]
    assert ("debug", "flo.raft") in {(each["level"], each["logger"]) for each in lines}
    (error,) = [each for each in lines if each["level"] == "error"]
    assert (error["logger"], "LookupError" in error["exception"]) == ("flo.engine", True)
