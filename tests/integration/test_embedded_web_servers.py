"""An embedded node under Django's development server, and under uvicorn with several workers."""

import json
import os
import sys
from contextlib import ExitStack

import pytest

from cluster.testing import HeldPorts
from flo.sync import FloClient
from tests.integration.embedded_site_kit import EXAMPLE
from tests.support.waiting import until_sync
from tests.support.web_servers import HOST, Program, child_pids, kill_node, node_pid, request

pytestmark = [pytest.mark.skipif(sys.platform != "linux", reason="needs Linux")]

SETTINGS = """
from mysite.settings import *

FLO_EMBEDDED["linger_s"] = 120  # On a busy machine, a reload can outlast the default.
"""
FASTAPI_APP = """
import os
from contextlib import asynccontextmanager
from pathlib import Path

from fastapi import FastAPI, Request

from flo import FloClient

@asynccontextmanager
async def lifespan(app):
    async with FloClient.open("data", linger_s=0) as client:
        await client.kv.incr("starts")
        Path(f"started-{os.getpid()}").touch()
        yield {"flo": client}
        await client.kv.incr("stops")

app = FastAPI(lifespan=lifespan)

@app.post("/visits")
async def visit(request: Request):
    return (await request.state.flo.kv.incr("visits")).value
"""


@pytest.fixture
def port():
    with HeldPorts(1) as held:
        yield held.numbers[0]


@pytest.fixture
def run(tmp_path):
    """Starts a server whose directory is `tmp_path / "data"`."""
    with ExitStack() as stack:
        stack.callback(kill_node, tmp_path / "data")

        def run(*arguments, **variables):
            server = Program(*arguments, cwd=tmp_path, log=tmp_path / "server.log", **variables)
            stack.callback(server.kill)
            return server

        yield run


@pytest.mark.nightly
def test_the_node_outlives_a_reload_of_runserver(tmp_path, port, run):
    settings = tmp_path / "local_settings.py"
    settings.write_text(SETTINGS)
    server = run(
        *("django", "runserver", f"{HOST}:{port}", "--settings", settings.stem),
        PYTHONPATH=str(EXAMPLE),
    )

    def notes():
        status, body = request(port, "GET", "/notes/list")
        return status == 200 and json.loads(body)

    def has_reloaded():
        # The reloader misses a change that comes before its first look at the file.
        changed_ns = settings.stat().st_mtime_ns + 1_000_000
        os.utime(settings, ns=(changed_ns, changed_ns))
        return not first & child_pids(server.pid)

    server.until(notes)
    assert request(port, "POST", "/notes", "before")[0] == 201
    first, node = child_pids(server.pid), node_pid(tmp_path / "data")
    assert first
    assert node
    server.until(has_reloaded)
    server.until(notes)
    assert request(port, "POST", "/notes", "after")[0] == 201
    assert notes() == {"notes": ["before", "after"]}
    assert node_pid(tmp_path / "data") == node


def test_the_lifespans_of_uvicorn_workers_share_a_node(tmp_path, port, run):
    directory = tmp_path / "data"
    (tmp_path / "visits.py").write_text(FASTAPI_APP)
    server = run(
        *("uvicorn", "visits:app", "--workers", 2, "--host", HOST, "--port", port),
        *("--timeout-worker-healthcheck", 60),
    )
    server.until(lambda: len(list(tmp_path.glob("started-*"))) == 2)
    server.until(lambda: request(port, "GET", "/openapi.json")[0] == 200)
    for visit in range(1, 21):
        assert request(port, "POST", "/visits") == (200, b"%d" % visit)
    assert (directory / "embedded" / "node.log").read_text().count("flo node ready") == 1

    assert server.stop() == 0
    until_sync(lambda: node_pid(directory) is None)
    with FloClient.open(directory, linger_s=0) as client:
        assert [client.kv.counter(key) for key in ("starts", "visits", "stops")] == [2, 20, 2]
