"""A blocking reader follows a run's output while nodes and a worker are killed."""

import subprocess
import sys
from contextlib import contextmanager

import pytest

from flo.sync import FloClient
from tests.support.waiting import until_sync

WORKER = """
import itertools, os, sys, time, flo, flo.sync
app = flo.App(edition=2)

def count():
    for number in itertools.count():
        flo.current_run().publish(number)
        if os.path.exists(sys.argv[2]):
            return
        time.sleep(0.002)

@app.function(lease="10s")
async def chat(ctx: flo.Context):
    await ctx.step(count)

with flo.sync.FloClient(sys.argv[1]) as client:
    client.kv.put("run", client.start(chat, key="only").id)
    client.new_worker(app).start()
"""


@contextmanager
def worker(*arguments):
    with subprocess.Popen([sys.executable, "-c", WORKER, *arguments]) as process:
        try:
            yield
        finally:
            process.kill()


@pytest.mark.nightly
def test_no_value_is_lost_or_repeated_and_a_crash_is_seen(cluster, tmp_path):
    stop = tmp_path / "stop"
    with FloClient(cluster.endpoints) as client:
        with worker(cluster.endpoints, stop):
            run = client.runs.get(until_sync(lambda: client.kv.get("run")).value.decode())
            coming = run.output()
            chunks = [next(coming)]
            for node in (1, 2, 3):
                cluster.kill(node)
                chunks += [next(coming) for _ in range(1500)]
                cluster.start(node)
        stop.touch()
        with worker(cluster.endpoints, stop):
            chunks += coming
        assert list(run.output(chunks[99].id)) == chunks[100:]
    told = [it.data if it.type == "data" else it.type for it in chunks]
    assert told == ["start", *range(len(told) - 4), "start", 0, "done"]
    assert len({it.source for it in chunks}) == 1
