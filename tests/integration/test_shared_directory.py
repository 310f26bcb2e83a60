"""Processes of two imitated machines use one data directory."""

import os
import signal
import subprocess
import sys
from contextlib import ExitStack

import pytest

from tests.integration.opened_kit import data, is_running, pid_of
from tests.support.machines import environment_of
from tests.support.ports import free_base_port
from tests.support.systems import linux_only
from tests.support.waiting import TIMEOUT_S, until_sync

__all__ = ["data"]
pytestmark = linux_only

OPENER = """
import sys
from flo import FloError
from flo.sync import FloClient
try:
    with FloClient.open(sys.argv[1], partitions=1, linger_s=0, timeout_ms=60_000) as client:
        for _ in sys.stdin:
            print(client.kv.incr("n").value, flush=True)
except FloError as error:
    print(error, flush=True)
"""


@pytest.fixture
def start(data):
    """Starts Python on a machine."""
    with ExitStack() as stack:

        def start(machine, *arguments, **options):
            process = subprocess.Popen(
                [sys.executable, *map(str, arguments or ("-c", OPENER, data))],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=subprocess.PIPE,
                bufsize=0,
                env=environment_of(machine, data.parent, **options),
            )
            stack.enter_context(process)
            stack.callback(process.kill)
            return process

        yield start


def increment(opener):
    opener.stdin.write(b"\n")
    return opener.stdout.readline().decode().strip()


def output_of(process):
    return b"".join(process.communicate(timeout=TIMEOUT_S)).decode()


def node_command(data):
    listen = f"127.0.0.1:{free_base_port(1)}"
    options = ("--listen", listen, "--partitions", 1, "--ironflow-port", 0)
    return "-m", "flo.cli", "node", "--data-dir", data, *options


@pytest.mark.parametrize("file_system", ["fuse", "nfs"])
def test_a_second_opener_is_refused_and_follows_after_a_clean_stop(file_system, data, start):
    first = start("one", file_system=file_system)
    until_sync(lambda: pid_of(data))  # The node is still importing its modules.
    pid = pid_of(data)
    assert "is in use by another process" in output_of(start("two", file_system=file_system))
    assert (increment(first), pid_of(data)) == ("1", pid)
    told = output_of(first)
    assert f"machines may share ({file_system})" in told
    assert "has ended" not in told
    second = start("two", file_system=file_system)
    assert increment(second) == "2"
    assert "checking for" not in output_of(second) + (data / "embedded/node.log").read_text()


@pytest.mark.nightly
def test_an_opener_takes_over_from_a_frozen_node_which_then_ends(data, start):
    first = start("one")
    assert increment(first) == "1"
    frozen = pid_of(data)
    os.kill(frozen, signal.SIGSTOP)
    try:
        second = start("two", expiry_s=1)
        assert increment(second) == "2"
    finally:
        os.kill(frozen, signal.SIGCONT)
    until_sync(lambda: not is_running(frozen))
    until_sync(lambda: b"is in use by another process" in first.stderr.readline())
    assert increment(second) == "3"


def test_flo_node_is_refused_or_takes_over_and_its_predecessor_exits(data, start):
    first = start("one", *node_command(data))
    assert first.stdout.readline().startswith(b"flo node ready")
    refused = start("two", *node_command(data))
    assert f"is in use by another process (pid {first.pid} on " in output_of(refused)
    assert refused.returncode == 3
    first.send_signal(signal.SIGSTOP)
    second = start("two", *node_command(data), expiry_s=1)
    assert second.stdout.readline().startswith(b"flo node ready")
    first.send_signal(signal.SIGCONT)
    assert "another process has taken over the data directory" in output_of(first)
    assert (first.returncode, second.poll()) == (3, None)
