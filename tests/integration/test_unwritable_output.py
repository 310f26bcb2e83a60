"""Output on a full disk or in a closed pipe changes neither the work nor the exit code."""

import os
import subprocess
import sys
from contextlib import ExitStack, suppress

import pytest

from flo import ConnectionFailedError
from flo.sync import FloClient
from tests.support.ports import free_base_port
from tests.support.systems import linux_only

APP = """
import flo
print("stays in the buffer")
app = flo.App("shop", edition=2)

@app.function
def nothing(): pass
"""


@pytest.fixture(params=[pytest.param("full disk", marks=linux_only), "closed pipe"])
def start(request, tmp_path):
    """Starts a command whose buffered stdout and stderr cannot be written."""
    if request.param == "full disk":
        output = os.open("/dev/full", os.O_WRONLY)
    else:
        reading, output = os.pipe()
        os.close(reading)
    environment = {**os.environ, "PYTHONUNBUFFERED": "", "FLO_CAUSES_A_WARNING": "1"}

    def start(line):
        command = [sys.executable, "-m", "flo", *line.split()]
        process = subprocess.Popen(
            command, stdout=output, stderr=output, env=environment, cwd=tmp_path
        )
        stack.enter_context(process)
        stack.callback(process.terminate)
        return process

    with ExitStack() as stack:
        stack.callback(os.close, output)
        yield start


def store(server, port):
    while server.poll() is None:
        with suppress(ConnectionFailedError), FloClient(f"127.0.0.1:{port}") as client:
            return client.kv.put("key", b"value")
        with suppress(subprocess.TimeoutExpired):
            server.wait(0.05)
    pytest.fail(f"the server ended with {server.returncode}")


def stop(process):
    process.terminate()
    return process.wait()


@pytest.mark.nightly(after=1)
def test_node_worker_and_client_keep_their_exit_codes(start, tmp_path):
    (tmp_path / "shop.py").write_text(APP)
    port = free_base_port(1)
    host = f"--host 127.0.0.1:{port}"
    node = start(f"node --data-dir data --partitions 1 --listen 127.0.0.1:{port}")
    store(node, port)
    worker = start(f"{host} worker shop:app")
    with FloClient(f"127.0.0.1:{port}") as client:
        while not client.runs.functions():
            with pytest.raises(subprocess.TimeoutExpired):
                worker.wait(0.05)
    assert start(f"{host} kv get key").wait() in (1, 3), "a lost result is a failure"
    assert (stop(worker), stop(node)) == (0, 0)


@pytest.mark.parametrize("start", [pytest.param("full disk", marks=linux_only)], indirect=True)
@pytest.mark.nightly
def test_up_serves_and_ends_with_0(start):
    port = free_base_port(1)
    up = start(f"up --nodes 1 --partitions 1 --base-port {port}")
    store(up, port)
    assert stop(up) == 0
