"""Nodes work with what macOS has, and clients with what Windows has."""

import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import pytest

from cluster.held_ports import HeldPorts
from tests.support.systems import MACOS, WINDOWS, environment_like

WORKFLOW = Path(__file__).parents[2] / "examples" / "order_workflow.yaml"
PRELUDE = """
import os
from click.testing import CliRunner
from flo.cli import main

def flo(*arguments, code=0):
    done = CliRunner().invoke(main, arguments, catch_exceptions=False)
    assert done.exit_code == code, (arguments, done.output)
    return done.output
"""


@contextmanager
def running(environment, folder, *arguments):
    """Runs a command, which must end with 0 at SIGTERM."""
    command = [sys.executable, "-m", "flo", *arguments]
    with subprocess.Popen(command, env=environment, cwd=folder, stdout=subprocess.PIPE) as process:
        try:
            yield process
        finally:
            process.terminate()
            process.communicate()
    assert process.returncode == 0


def run(environment, folder, program):
    command = [sys.executable, "-c", PRELUDE + program]
    done = subprocess.run(command, env=environment, cwd=folder, capture_output=True)
    assert done.returncode == 0, done.stderr.decode()
    return done.stdout.decode()


@pytest.fixture(scope="module")
def host(tmp_path_factory):
    """A node as on macOS."""
    folder = tmp_path_factory.mktemp("macos")
    with HeldPorts(3) as ports:
        client, peer, ironflow = ports.numbers
        arguments = (
            f"node --data-dir data --partitions 1 --listen 127.0.0.1:{client}"
            f" --peer-listen 127.0.0.1:{peer} --ironflow-port {ironflow}"
        )
        with running(environment_like(MACOS, folder), folder, *arguments.split()) as node:
            assert b"ready" in node.stdout.readline()
            yield f"127.0.0.1:{client}"


@pytest.fixture
def windows(host, tmp_path):
    return {**environment_like(WINDOWS, tmp_path), "FLO_HOST": host}


def test_macos_syncs_fully_and_runs_the_node_for_tests(host, tmp_path):
    program = """
import asyncio, resource
from cluster.testing import ClockedNode, HeldPorts

async def use():
    async with ClockedNode() as node:
        await node.client().kv.put("key", b"value")

resource.setrlimit(resource.RLIMIT_NOFILE, (256, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))
asyncio.run(use())
assert resource.getrlimit(resource.RLIMIT_NOFILE)[0] == 1024
assert HeldPorts(1)._sockets[0].fileno() == -1
flo("export", "all.jsonl")
flo("backup", "create", "backups")
flo("restore", "backups", "--data-dir", "restored")
"""
    run({**environment_like(MACOS, tmp_path), "FLO_HOST": host}, tmp_path, program)


def test_windows_imports_the_client_and_refuses_the_server(windows, tmp_path):
    program = """
import importlib, pkgutil, pytest

for each in pkgutil.walk_packages(importlib.import_module("flo").__path__, "flo."):
    skipped = ("flo.agents.", "flo.cli.up.", "flo._embedded.")
    if not each.name.startswith(skipped) and "__main__" not in each.name:
        importlib.import_module(each.name)
with pytest.raises(importlib.import_module("flo").ValidationError, match="run it in WSL"):
    importlib.import_module("flo").FloClient.open("data")
assert "worker" in flo("--help")
for line in ("up --nodes 1", "node", "restore . --data-dir restored"):
    assert "run it in WSL" in flo(*line.split(), code=3)
for line in ("from cluster import Node", "import cluster.testing"):
    with pytest.raises(ImportError, match="run it in WSL"):
        exec(line)
"""
    run(windows, tmp_path, program)


def test_windows_runs_client_commands(windows, tmp_path):
    program = f"""
from flo.sync import FloClient

with FloClient(os.environ["FLO_HOST"]) as client:
    client.kv.put("東京", b"value")
assert flo("kv", "get", "東京") == "value"
flo("cluster", "status")
flo("doctor")
flo("queue", "enqueue", "東京", "job")
flo("export", "all.jsonl")
flo("workflow", "check", {str(WORKFLOW)!r})
flo("backup", "create", "backups")
flo("backup", "check", "backups")
main(["queue", "ls"])
"""
    assert "東京" in run({**windows, "PYTHONIOENCODING": "cp1252"}, tmp_path, program)


def test_windows_runs_and_stops_a_worker_and_a_continuous_backup(windows, tmp_path):
    (tmp_path / "shop.py").write_text(
        "import flo\napp = flo.App('shop', edition=2)\n"
        "@app.function\ndef double(n: int): return 2 * n"
    )
    program = """
while "double" not in flo("action", "ls"):
    pass
assert "42" in flo("run", "start", "double", "21", "--wait")
assert "another `flo backup`" in flo("backup", "create", "backups", code=1)
"""
    with (
        running(windows, tmp_path, "worker", "shop:app"),
        running(windows, tmp_path, "backup", "follow", "backups") as follower,
    ):
        assert follower.stdout.readline()
        run(windows, tmp_path, program)
