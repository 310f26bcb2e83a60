"""Fixtures and helpers for tests of opened directories."""

import json
import os
import signal
import subprocess
import sys
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest

from flo._embedded import opener
from tests.support.processes import child_environment
from tests.support.waiting import TIMEOUT_S

SMALL = {"partitions": 1, "timeout_ms": 60_000}
HOLDER = """
import json, sys
from flo.sync import FloClient
client = FloClient.open(sys.argv[1], **json.loads(sys.argv[2]))
print(client.kv.incr("opens").value, flush=True)
sys.stdin.read()
"""


def pid_of(directory):
    with suppress(FileNotFoundError, ValueError):
        return int((directory / "embedded" / "node.pid").read_text())
    return None


def is_running(pid):
    with suppress(FileNotFoundError, ProcessLookupError):
        return Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2][0] != "Z"
    return False


@pytest.fixture
def data(tmp_path, monkeypatch):
    monkeypatch.setattr(opener, "START_WAIT_S", TIMEOUT_S)
    yield tmp_path / "data"
    for path in tmp_path.rglob("node.pid"):
        pid = pid_of(path.parents[1])
        with suppress(OSError):
            if str(tmp_path).encode() in Path(f"/proc/{pid}/cmdline").read_bytes():
                os.kill(pid, signal.SIGKILL)


@pytest.fixture
def hold(data):
    """Starts a process that opens the directory, increments a counter and prints it."""
    with ExitStack() as stack:

        def start(program=HOLDER, **options):
            process = subprocess.Popen(
                [sys.executable, "-c", program, data, json.dumps(SMALL | options)],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                text=True,
                env=child_environment(),
            )
            stack.enter_context(process)
            stack.callback(process.kill)
            return process

        yield start


def flo_command(*arguments, **variables):
    return subprocess.run(
        [sys.executable, "-m", "flo.cli", "--timeout", "60s", *map(str, arguments)],
        capture_output=True,
        text=True,
        env=child_environment(**variables),
    )
