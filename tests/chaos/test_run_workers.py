"""The worker processes of the loads do not outlive the harness."""

import asyncio
import os
import signal
import sys
from contextlib import suppress
from pathlib import Path

import pytest

from bench.chaos.waiting import eventually
from bench.installation import ROOT

WORKER = """
import asyncio
from bench.chaos.loads import run_worker

async def serve(client, app):
    while True:
        run_worker.tell_busy()
        await asyncio.sleep(0.01)

run_worker.serve = serve
run_worker.main(None)
"""
HARNESS = """
import asyncio, os, signal, sys
from pathlib import Path

sys.path.insert(0, sys.argv[1])
from bench.chaos.loads.run_workers import WorkerProcess
from bench.chaos.client_access import ClientConnectSettings

async def main():
    given = {**ClientConnectSettings("unused:1").environment(), "PYTHONPATH": "modules"}
    worker = WorkerProcess(["idle"], given, Path("out"), Path("log"))
    await worker.busy()
    assert worker.popen.poll() is None, Path("log").read_text()
    worker.popen.send_signal(getattr(signal, sys.argv[2]))
    print(worker.popen.pid, flush=True)
    await asyncio.Event().wait()

asyncio.run(main())
"""


def state_of(pid: int) -> str:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]
    except OSError:
        return "Z"


@pytest.mark.parametrize(("sent", "states"), [("SIGSTOP", "T"), ("SIGCONT", "RS")])
async def test_a_worker_ends_with_a_killed_harness(tmp_path: Path, sent: str, states: str) -> None:
    (tmp_path / "modules").mkdir()
    (tmp_path / "modules" / "idle.py").write_text(WORKER)
    (tmp_path / "bench.py").write_text("raise SystemExit('a file of the user was imported')")
    packages = str(ROOT)
    harness = await asyncio.create_subprocess_exec(
        *(sys.executable, "-P", "-c", HARNESS, packages, sent),
        cwd=tmp_path,
        stdout=asyncio.subprocess.PIPE,
    )

    async def is_in(states: str) -> bool:
        return state_of(pid) in states

    try:
        pid = int(await harness.stdout.readline())
        await eventually("the signal has its effect", lambda: is_in(states))
        assert os.getpgid(pid) != os.getpgid(harness.pid), "Ctrl-C would reach the worker"
    finally:
        with suppress(ProcessLookupError):
            harness.send_signal(signal.SIGKILL)
        await harness.communicate()
    await eventually("the worker ends", lambda: is_in("ZX"))
