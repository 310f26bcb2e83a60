"""Clients and nodes of the first release and of the present one work with each other."""

import asyncio
import json
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from bench.cluster_view import wait_until_led
from bench.local_cluster import LocalCluster
from tests.support.old_release import PRESENT, MixedCluster, OldRelease

PROGRAMS = Path(__file__).parent / "programs"
_PATIENCE_S = 120


@pytest.fixture(scope="module")
def old_nodes(
    old_release: OldRelease, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[MixedCluster]:
    """Three nodes of the first release."""
    releases = {1: old_release, 2: old_release, 3: old_release}
    with MixedCluster(releases, tmp_path_factory.mktemp("old-nodes")) as running:
        asyncio.run(wait_until_led(running))
        yield running


def test_an_old_program_uses_all_primitives_while_a_node_dies(
    old_release: OldRelease, cluster: LocalCluster
) -> None:
    run_while_a_node_dies(old_release, cluster)


def test_a_present_program_does_so_with_old_nodes(old_nodes: MixedCluster) -> None:
    run_while_a_node_dies(PRESENT, old_nodes)


def run_while_a_node_dies(client: OldRelease, cluster: LocalCluster) -> None:
    """The node is there again afterwards."""
    with subprocess.Popen(
        [sys.executable, PROGRAMS / "primitives.py", cluster.endpoints],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        env=client.environment,
    ) as program:
        assert program.stdout is not None
        wish = program.stdout.readline()
        try:
            if wish:
                cluster.kill(1)
            _, complaints = program.communicate("it is dead\n", timeout=_PATIENCE_S)
        finally:
            program.kill()
            if wish:
                cluster.start(1)
                asyncio.run(wait_until_led(cluster))
    assert (wish, program.returncode) == ("kill a node\n", 0), complaints


def test_an_old_blocking_program(old_release: OldRelease, cluster: LocalCluster) -> None:
    done = old_release.python(str(PROGRAMS / "blocking.py"), cluster.endpoints)
    assert done.returncode == 0, done.stderr


def test_old_commands(old_release: OldRelease, cluster: LocalCluster) -> None:
    def flo(*arguments: str, given: str = "") -> str:
        place = ("--host", cluster.endpoints, "-n", "old-commands")
        done = old_release.flo(*place, *arguments, given=given)
        assert done.returncode == 0, done.stderr
        return done.stdout

    flo("kv", "set", "a", "-", given="from a pipe")
    assert flo("kv", "get", "a") == "from a pipe"
    flo("queue", "enqueue", "q", "one")
    assert flo("queue", "dequeue", "q") == "1\tone\n"
    flo("stream", "append", "s", "one")
    assert flo("stream", "read", "s").endswith("-0\tone\n")
    assert json.loads(flo("cluster", "status", "--format", "json"))["node_count"] == 3


def test_old_nodes_refuse_what_they_do_not_know(old_nodes: MixedCluster) -> None:
    done = PRESENT.flo("--host", old_nodes.endpoints, "export")
    assert done.returncode == 3
    assert "is not served" in done.stderr
