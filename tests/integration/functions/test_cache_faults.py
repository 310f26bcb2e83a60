"""Cached agents in the processes of one `flo worker`, while nodes and processes die or freeze."""

import asyncio
import os
import signal
import subprocess
import sys
from contextlib import contextmanager, suppress

import pytest

from bench.harness.cluster_view import wait_until_led
from bench.harness.local_cluster import LocalCluster
from flo import FloClient
from tests.integration.functions.kit import seen
from tests.support.processes import child_environment
from tests.support.systems import linux_only

pytestmark = [linux_only, pytest.mark.nightly]

AGENTS = 12
APP = """
import asyncio, os
import flo

app = flo.App(edition=2)


def note(name):
    with open(name, "a") as file:
        print(os.getpid(), file=file)


async def answer(history: list[int], question: int) -> int:
    if question < 0 and not os.path.exists("thawed"):
        note("stuck")
        await asyncio.sleep(600)
    return len(history) + abs(question)


@app.function(cached_runs=100, lease=5)
async def agent(ctx: flo.Context) -> list[int]:
    note("begun")
    history = []
    while question := await ctx.receive("question", int):
        history.append(await ctx.step(answer, history, question))
        ctx.outbox.kv.incr("answers")
    return history
"""


@contextmanager
def working(cluster, folder, *options):
    """Yields the process group of a worker, and kills it at the end."""
    command = (sys.executable, "-m", "flo", "worker", "agents:app", *options)
    environment = child_environment(FLO_HOST=cluster.endpoints)
    with subprocess.Popen(command, cwd=folder, env=environment, process_group=0) as worker:
        try:
            yield worker.pid
        finally:
            with suppress(ProcessLookupError):
                os.killpg(worker.pid, signal.SIGKILL)


def pids_in(path):
    return [int(each) for each in path.read_text().split()] if path.exists() else []


async def answered(runs, turns):
    def is_asleep(details):
        return details.status.state == "waiting" and len(details.steps) == 3 * turns + 1

    await asyncio.gather(*(seen(run, is_asleep) for run in runs))


async def ask(runs, question):
    await asyncio.gather(*(run.send("question", question) for run in runs))


async def converse(cluster, client, folder, group):
    while not (await client.worker.list()).workers:  # noqa: ASYNC110
        await asyncio.sleep(0.1)
    runs = [await client.start("agent") for _ in range(AGENTS)]
    for turn in range(5):
        await answered(runs, turn)
        await ask(runs, 10)
    # A run that has waited for its busy process for a second may have gone to the other one.
    assert len(pids_in(folder / "begun")) < 2 * AGENTS

    for node in cluster.client_ports:
        cluster.kill(node)
        await ask(runs, 10)
        cluster.start(node)
        await wait_until_led(cluster)
    await answered(runs, 8)

    os.kill(pids_in(folder / "begun")[-1], signal.SIGKILL)
    await ask(runs, 10)
    await answered(runs, 9)

    # The worker loses the lease of a run that it has resumed, and another one serves all its runs.
    await ask(runs[:1], -10)
    while not pids_in(folder / "stuck"):  # noqa: ASYNC110
        await asyncio.sleep(0.05)
    (folder / "thawed").touch()
    os.killpg(group, signal.SIGSTOP)
    with working(cluster, folder):
        await ask(runs[1:], 10)
        await answered(runs, 10)
    os.killpg(group, signal.SIGCONT)
    await ask(runs, 10)
    await ask(runs, 0)
    return [await run.result(60) for run in runs]


@pytest.mark.timeout(300)
async def test_agents_outlive_nodes_and_processes(tmp_path):
    (tmp_path / "agents.py").write_text(APP)
    with LocalCluster(nodes=3, partitions=1, parent_dir=tmp_path) as cluster:
        await wait_until_led(cluster)
        with working(cluster, tmp_path, "--processes", "2") as group:
            async with FloClient(cluster.endpoints, timeout_ms=30_000) as client:
                results = await converse(cluster, client, tmp_path, group)
                answers = await client.kv.counter("answers")
    assert results == [list(range(10, 21))] * AGENTS
    assert answers == 11 * AGENTS
