"""Workers as docs/data/queues-and-streams.md shows them: an outage, restarts, a lost node."""

import asyncio
import signal
import subprocess
import sys
import textwrap
from collections import Counter

import pytest

from bench.harness.local_cluster import LocalCluster
from flo import FloClient
from tests.integration.kit import eventually
from tests.support.old_release import ROOT

JOBS = 300
WORKERS = 3

_HEAD = """
    import asyncio
    import sys
    from pathlib import Path

    from flo import FloClient

    endpoints, database, done = sys.argv[1], Path(sys.argv[2]), Path(sys.argv[3])


    async def handle(ctx):
        if not database.exists():
            raise ConnectionError("the database is away")
        await asyncio.sleep(0.02)
        with done.open("a") as file:
            file.write(ctx.text() + "\\n")


    async def main():
        async with FloClient(endpoints) as client:
            await client.{worker}.run()


    asyncio.run(main())
"""
QUEUE = 'new_queue_worker(queue="jobs", handler=handle, concurrency=5)'
STREAM = 'new_stream_worker(stream="jobs", group="g", handler=handle, concurrency=5)'


class Workers:
    """Processes, each with a file of what it has done."""

    def __init__(self, folder, endpoints, program):
        self.folder = folder
        self.database = folder / "database"
        self.database.touch()
        self._script = folder / "worker.py"
        self._script.write_text(textwrap.dedent(_HEAD).replace("{worker}", program))
        self._endpoints = endpoints
        self.processes = []

    def start(self):
        done = self.folder / f"done-{len(list(self.folder.glob('done-*')))}"
        done.touch()
        command = [sys.executable, self._script, self._endpoints, self.database, done]
        with (self.folder / "worker.log").open("a") as log:
            self.processes.append(subprocess.Popen(command, cwd=ROOT, stderr=log))

    def stop_first(self):
        """SIGTERM; returns its exit code."""
        process = self.processes.pop(0)
        process.send_signal(signal.SIGTERM)
        return process.wait(60)

    def done(self):
        lines = [path.read_text().splitlines() for path in self.folder.glob("done-*")]
        return Counter(line for each in lines for line in each)

    def kill(self):
        for process in self.processes:
            process.kill()
            process.wait()


async def add(client, program, jobs):
    names = [b"%d" % number for number in jobs]
    if program == QUEUE:
        await client.queue.enqueue_batch("jobs", names)
    else:
        await client.stream.append_batch("jobs", names)


async def dead_letters(client, program):
    if program == QUEUE:
        return (await client.queue.info("jobs")).dead
    return (await client.stream.info("jobs.dlq")).count


@pytest.mark.parametrize("program", [QUEUE, STREAM], ids=["queue", "stream"])
async def test_each_job_is_done_once_through_an_outage_restarts_and_a_killed_node(
    program, tmp_path
):
    with LocalCluster(3, 4, tmp_path, keep=True) as cluster:
        workers = Workers(tmp_path, cluster.endpoints, program)
        try:
            async with FloClient(cluster.endpoints, timeout_ms=20_000) as client:
                for _ in range(WORKERS):
                    workers.start()

                async def are_done(count):
                    return sum(workers.done().values()) >= count

                await add(client, program, range(JOBS // 3))
                await eventually("work has begun", lambda: are_done(10))
                workers.database.unlink()
                await asyncio.sleep(3)  # The outage: long enough for two failures of each job.
                workers.database.touch()

                await add(client, program, range(JOBS // 3, 2 * JOBS // 3))
                for _ in range(WORKERS):
                    workers.start()
                    assert workers.stop_first() == 0

                await add(client, program, range(2 * JOBS // 3, JOBS))
                cluster.kill(2)
                await eventually("all is done", lambda: are_done(JOBS))
                cluster.start(2)
                assert await dead_letters(client, program) == 0
            assert workers.done() == Counter(str(number) for number in range(JOBS))
        finally:
            workers.kill()
