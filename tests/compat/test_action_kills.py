"""The official ActionWorker serves invocations while each node and each worker is killed."""

import asyncio
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from bench.harness.local_cluster import LocalCluster
from flo import ActionListRunsOptions, FloClient, RetryPolicy, RunStatus
from tests.compat.kit import start_program
from tests.compat.programs.action_worker import ACTIONS, SETTINGS
from tests.integration.kit import eventually

if TYPE_CHECKING:
    import subprocess

NODES = (1, 2, 3)
CALLERS = 10


class Site(ExitStack):
    """A worker process at each node, and what the workers were given."""

    def __init__(self, cluster: LocalCluster, client: FloClient, sdk: Path, file: Path) -> None:
        super().__init__()
        self.cluster, self.client, self.sdk, self.file = cluster, client, sdk, file
        self.workers: dict[int, subprocess.Popen[str]] = {}
        self.started = 0
        self.inputs: dict[str, int] = {}
        file.touch()

    async def start_worker(self, node: int) -> None:
        endpoint = f"127.0.0.1:{self.cluster.client_ports[node]}"
        worker = start_program("action_worker", self.sdk, endpoint, str(self.file))
        self.workers[node] = self.enter_context(worker)
        self.callback(worker.kill)
        self.started += 1

        async def is_listed() -> bool:
            assert worker.poll() is None, worker.communicate()
            return len((await self.client.worker.list()).workers) == self.started

        await eventually("the worker has registered", is_listed)

    def attempts(self) -> list[bytes]:
        return self.file.read_bytes().splitlines(keepends=True)

    async def invoke(self, numbers: range) -> None:
        for number in numbers:
            started = await self.client.action.invoke(ACTIONS[number % 3], str(number))
            self.inputs[started.run_id] = number

    async def until_attempts(self, count: int) -> None:
        async def are_made(least: int) -> bool:
            return len(self.attempts()) >= least

        for least in (*range(0, count, 500), count):  # A slow machine is no failure.
            await eventually(f"{least} attempts are made", partial(are_made, least))

    async def kill_during(self, node: int, numbers: range) -> None:
        """Kills a node, and the worker of another one. The node's own worker must reconnect."""
        other, before = node % 3 + 1, len(self.attempts())
        async with asyncio.TaskGroup() as callers:
            for caller in range(CALLERS):
                callers.create_task(self.invoke(numbers[caller::CALLERS]))
            await self.until_attempts(before + len(numbers) // 4)
            self.workers[other].kill()
            await asyncio.to_thread(self.cluster.kill, node)
            await self.start_worker(other)
            await self.until_attempts(before + len(numbers) // 2)
            await asyncio.to_thread(self.cluster.start, node)

    async def listed(self) -> dict[str, RunStatus]:
        found: dict[str, RunStatus] = {}
        for name in ACTIONS:
            options = ActionListRunsOptions(limit=1000, cursor=0)
            while options.cursor is not None:
                page = await self.client.action.list_runs(name, options)
                found |= {each.run_id: each.status for each in page.runs}
                options.cursor = page.cursor
        return found

    async def has_ended(self) -> bool:
        return min((await self.listed()).values()) >= RunStatus.COMPLETED


@pytest.mark.parametrize(
    "count", [450, pytest.param(10_000, marks=[pytest.mark.long, pytest.mark.timeout(900)])]
)
async def test_each_invocation_completes_once(
    count: int, official_sdk: Path, cluster: LocalCluster, tmp_path: Path
) -> None:
    async with FloClient(cluster.endpoints, timeout_ms=60_000, retry=RetryPolicy(1000)) as client:
        for name in ACTIONS:
            await client.action.register(name, options=SETTINGS)
        with Site(cluster, client, official_sdk, tmp_path / "attempts") as site:
            for node in NODES:
                await site.start_worker(node)
            for node in NODES:
                await site.kill_during(node, range(count * (node - 1) // 3, count * node // 3))
            await site.until_attempts(count)
            await eventually("all runs have ended", site.has_ended)
            assert [each.poll() for each in site.workers.values()] == [None] * 3
        assert len(site.inputs) == count
        assert await site.listed() == dict.fromkeys(site.inputs, RunStatus.COMPLETED)
        lines = site.attempts()
        attempts = {(line.split()[0].decode(), int(line.split()[2])): line for line in lines}
        assert len(attempts) == len(lines), "two workers had the same attempt"
        ended = {run_id: await client.action.status(run_id) for run_id in site.inputs}
    for run_id, run in ended.items():
        shown, number, attempt, worker = (run.output or b"").decode().split()
        assert (shown, int(number), worker) == (run_id, site.inputs[run_id], run.worker_id)
        assert attempts[run_id, int(attempt)] == run.output
    assert all(attempt <= ended[run_id].attempt for run_id, attempt in attempts)
    again = sum(run.attempt > 1 for run in ended.values())
    print(f"{count} runs completed, {again} were taken again, {len(lines)} handlers began")  # noqa: T201
