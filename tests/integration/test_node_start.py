"""Starting and stopping `flo node`: signals at any moment, also as process 1, and its addresses."""

import multiprocessing
import os
import signal
import socket
import subprocess
import sys
import time
import warnings
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from cluster import Node, NodeConfig
from cluster.config.node import PEER_PORT_DISTANCE
from flo import FloClient
from tests.support.ports import free_base_port
from tests.support.prerequisites import require
from tests.support.systems import linux_only

_PATIENCE_S = 60.0
_NEW_PROCESSES = ("unshare", "--pid", "--fork", "--mount-proc", "--kill-child")


def handles_sigterm(pid: int) -> bool:
    status = Path(f"/proc/{pid}/status").read_text()
    caught = int(status.partition("SigCgt:")[2].split()[0], 16)
    return bool(caught >> (signal.SIGTERM - 1) & 1)


@contextmanager
def starting(
    *arguments: str, as_process_1: bool = False
) -> Iterator[tuple["subprocess.Popen[str]", int]]:
    """A node that handles signals already, and its process id here."""
    command = [*(_NEW_PROCESSES if as_process_1 else ()), sys.executable, "-m", "flo.cli", "node"]
    node = subprocess.Popen(
        [*command, *arguments], stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    )
    try:
        until = time.monotonic() + _PATIENCE_S
        while True:
            children = Path(f"/proc/{node.pid}/task/{node.pid}/children").read_text().split()
            pid = node.pid if not as_process_1 else int(children[0]) if children else 0
            if pid and handles_sigterm(pid):
                break
            assert node.poll() is None, node.communicate()
            assert time.monotonic() < until, "the node handles no SIGTERM while it starts"
            time.sleep(0.01)
        yield node, pid
    finally:
        node.kill()
        node.communicate()


def may_unshare() -> bool:
    try:
        return subprocess.run([*_NEW_PROCESSES, "true"], capture_output=True).returncode == 0
    except OSError:
        return False


@pytest.mark.parametrize("as_process_1", [False, True])
@pytest.mark.parametrize("waits_for", ["the secret", "its data"])
@linux_only
def test_sigterm_ends_a_node_that_is_starting(
    tmp_path: Path, waits_for: str, as_process_1: bool
) -> None:
    if as_process_1:
        require(may_unshare(), "the right to make a process namespace (root)")
    data = tmp_path / "data"
    data.mkdir()
    secret = tmp_path / "secret"
    options = ["--data-dir", str(data), "--listen", "127.0.0.1:0", "--peer-listen", "127.0.0.1:0"]
    # Nobody writes to it, so reading never ends.
    if waits_for == "the secret":
        os.mkfifo(secret)
        options += ["--secret-file", str(secret)]
    else:
        os.mkfifo(data / "founding.json")
    with starting(*options, as_process_1=as_process_1) as (node, pid):
        os.kill(pid, signal.SIGTERM)
        output, errors = node.communicate(timeout=_PATIENCE_S)
        assert (node.returncode, output) == (0, "")
        assert errors == "flo node: stopped while it was starting\n"


_SIGTERM_IN_A_FINALIZER = """
import signal
from flo._util.shutdown import StopSignals

class Garbage:
    def __del__(self):
        signal.raise_signal(signal.SIGTERM)

with StopSignals():
    Garbage()
    print("the start continued")
"""


def test_sigterm_ends_a_start_also_if_it_interrupts_a_finalizer() -> None:
    ended = subprocess.run(
        [sys.executable, "-c", _SIGTERM_IN_A_FINALIZER],
        capture_output=True,
        text=True,
        timeout=_PATIENCE_S,
    )
    assert (ended.returncode, ended.stdout) == (0, "")
    assert ended.stderr == "flo node: stopped while it was starting\n"


@linux_only
def test_a_second_sigterm_does_no_harm(tmp_path: Path) -> None:
    options = ("--data-dir", str(tmp_path), "--listen", "127.0.0.1:0", "--peer-listen")
    with starting(*options, "127.0.0.1:0") as (node, pid):
        assert node.stdout is not None
        assert node.stdout.readline().startswith("flo node ready")
        while node.poll() is None:
            os.kill(pid, signal.SIGTERM)
            time.sleep(0.001)
        assert node.returncode == 0


async def test_every_ipv6_interface_serves_ipv4_too(tmp_path: Path) -> None:
    require(socket.has_dualstack_ipv6(), "IPv6")
    port = free_base_port(1)
    async with Node(NodeConfig(tmp_path, listen=f"[::]:{port}")) as node:
        for each in (port, port + PEER_PORT_DISTANCE):
            for host in ("127.0.0.1", "::1"):
                socket.create_connection((host, each)).close()
        assert node.endpoint == f"[::1]:{port}", "an address that works here"


async def test_nobody_is_told_to_connect_to_every_interface(tmp_path: Path) -> None:
    """As in a container, where the node cannot know its address outside."""
    port = free_base_port(1)
    async with Node(NodeConfig(tmp_path, listen=f"0.0.0.0:{port}")) as node:
        await node.ready()
        assert node.endpoint == f"127.0.0.1:{port}"
        async with FloClient(f"localhost:{port}") as client:
            await client.kv.put("key", b"value")
            health = client.health()
            assert health.leaders_known == health.partitions
            assert [each.endpoint for each in health.nodes] == [f"localhost:{port}"]
            status = await client.cluster_status()
            assert status["nodes"][0]["client_address"] is None


async def test_a_forked_child_holds_neither_the_data_nor_the_ports(tmp_path: Path) -> None:
    config = NodeConfig(tmp_path, listen=f"127.0.0.1:{free_base_port(1)}")
    child = multiprocessing.get_context("fork").Process(target=time.sleep, args=(600,))
    async with Node(config):
        with warnings.catch_warnings():
            warnings.simplefilter("ignore", DeprecationWarning)  # This process has threads.
            child.start()
    try:
        async with Node(config) as node:
            await node.client().kv.put("key", b"value")
        assert child.is_alive()
    finally:
        child.kill()
        child.join()
