"""The blocking client in real uWSGI and in a real Jupyter kernel."""

import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

import pytest

from bench.harness.isolated_env import installed
from cluster.testing import free_ports
from tests.support.prerequisites import require_packages, require_program
from tests.support.processes import child_environment
from tests.support.waiting import TIMEOUT_S, until_sync

ROOT = Path(__file__).parents[2]

SITE = """
import os
from flo.sync import FloClient

client = FloClient.open("data", linger_s=0, timeout_ms="50s")
for _ in range(30):
    client.kv.delete("visits")

def application(environ, start_response):
    start_response("200 OK", [])
    return [b"%d %d" % (os.getpid(), client.kv.incr("visits").value)]
"""

NOTEBOOK = '''
from jupyter_client.manager import run_kernel

CELLS = """
from flo.sync import FloClient
client = FloClient.open("data", linger_s=0, timeout_ms="50s")
print([client.kv.incr("visits").value for _ in range(30)][-1])
---
import asyncio
await asyncio.sleep(0)
print(client.kv.transact("visits", lambda txn: txn.get("visits")).counter)
---
async def view():
    client.kv.get("visits")
print(type((await asyncio.gather(view(), return_exceptions=True))[0]).__name__)
client.close()
"""
with run_kernel(kernel_name="python3") as kernel:
    for cell in CELLS.split("---"):
        kernel.execute_interactive(cell)
'''


def environment_with(package, **variables):
    with require_packages():
        return child_environment(PYTHONPATH=f"{installed(package)}:{ROOT}", **variables)


@pytest.mark.parametrize("kind", ["current, with threads", "Debian's, without"])
def test_the_workers_of_uwsgi_and_their_successors_use_the_masters_client(tmp_path, kind):
    (port,) = free_ports(1)
    (tmp_path / "app.py").write_text(SITE)
    if kind.startswith("current"):
        environment = environment_with("pyuwsgi==2.0.31")
        command = [sys.executable, "-c", "import pyuwsgi; pyuwsgi.run()", "--threads", "4"]
    else:
        environment = child_environment(PYTHONPATH=str(ROOT))
        command = [require_program("uwsgi_python3"), "-H", sys.prefix]
    command += f"--master -p 2 --http-socket 127.0.0.1:{port} -w app -L".split()
    command += ["--max-requests", "60", "--min-worker-lifetime", "0"]
    opener = build_opener(ProxyHandler({}))

    def visit(_=None):
        with suppress(OSError), opener.open(f"http://127.0.0.1:{port}", timeout=TIMEOUT_S) as page:
            return tuple(map(int, page.read().split()))

    with subprocess.Popen(command, cwd=tmp_path, env=environment) as server:
        try:
            pages = [until_sync(visit)]
            with ThreadPoolExecutor(8) as pool:
                pages += pool.map(visit, range(199))
        finally:
            server.send_signal(signal.SIGINT)
    assert sorted(count for _, count in pages) == list(range(1, 201))
    assert len({pid for pid, _ in pages}) > 2


@pytest.mark.parametrize("version", ["6.29.5", "7.4.0"])
def test_a_cell_may_block_and_a_task_of_the_notebook_may_not(tmp_path, version):
    done = subprocess.run(
        [sys.executable, "-c", NOTEBOOK],
        cwd=tmp_path,
        env=environment_with(f"ipykernel=={version}", HOME=str(tmp_path)),
        capture_output=True,
        text=True,
        timeout=2 * TIMEOUT_S,
        check=False,
    )
    assert done.stdout.split() == ["30", "30", "WrongLoopError"], done.stderr
