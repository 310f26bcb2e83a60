"""Clients and nodes of earlier releases and of the present one work with each other."""

import asyncio
import json
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from bench.harness.cluster_view import wait_until_led
from bench.harness.local_cluster import LocalCluster
from tests.promises.compare import broken
from tests.promises.write import LISTS, listed
from tests.support.led_cluster import led_cluster
from tests.support.old_release import (
    PINNED,
    PRESENT,
    MixedCluster,
    OldRelease,
    pinned_release,
    release_id,
)

PROGRAMS = Path(__file__).parent / "programs"
_PATIENCE_S = 120


@pytest.fixture(scope="module")
def cluster(version: str, tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    """Present nodes, new for each release, since the programs expect an empty namespace."""
    with led_cluster(tmp_path_factory.mktemp(version)) as running:
        yield running


@pytest.fixture
def old_nodes(release: OldRelease, tmp_path: Path) -> Iterator[MixedCluster]:
    with MixedCluster({1: release, 2: release, 3: release}, tmp_path) as running:
        asyncio.run(wait_until_led(running))
        yield running


def test_an_old_program_uses_all_primitives_while_a_node_dies(
    version: str, release: OldRelease, cluster: LocalCluster
) -> None:
    run_while_a_node_dies(release, cluster)
    if version != "0.1.0":
        run_while_a_node_dies(release, cluster, "functions.py")


@pytest.mark.nightly
def test_a_present_program_does_so_with_old_nodes(version: str, old_nodes: MixedCluster) -> None:
    run_while_a_node_dies(PRESENT, old_nodes)
    if version == "0.1.0":
        # The first release refuses what it does not know.
        done = PRESENT.flo("--host", old_nodes.endpoints, "export")
        assert done.returncode == 3
        assert "is not served" in done.stderr
    else:
        run_while_a_node_dies(PRESENT, old_nodes, "functions.py")


def run_while_a_node_dies(
    client: OldRelease, cluster: LocalCluster, name: str = "primitives.py"
) -> None:
    """The node is there again afterwards."""
    with subprocess.Popen(
        [sys.executable, PROGRAMS / name, cluster.endpoints],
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


def test_an_old_blocking_program(release: OldRelease, cluster: LocalCluster) -> None:
    done = release.python(str(PROGRAMS / "blocking.py"), cluster.endpoints)
    assert done.returncode == 0, done.stderr


def test_old_commands(release: OldRelease, cluster: LocalCluster) -> None:
    def flo(*arguments: str, given: str = "") -> str:
        place = ("--host", cluster.endpoints, "-n", "old-commands")
        done = release.flo(*place, *arguments, given=given)
        assert done.returncode == 0, done.stderr
        return done.stdout

    flo("kv", "set", "a", "-", given="from a pipe")
    assert flo("kv", "get", "a") == "from a pipe"
    flo("queue", "enqueue", "q", "one")
    assert flo("queue", "dequeue", "q") == "1\tone\n"
    flo("stream", "append", "s", "one")
    assert flo("stream", "read", "s").endswith("-0\tone\n")
    assert json.loads(flo("cluster", "status", "--format", "json"))["node_count"] == 3


@pytest.mark.parametrize("old", [each for each in PINNED if each != "0.1.0"], ids=release_id)
def test_old_commands_print_the_same_json_with_present_nodes(old, request, tmp_path):
    promised = json.loads((LISTS / f"{PINNED[old][:7]}.json").read_text())
    with led_cluster(tmp_path) as nodes:
        found = list(broken(promised, listed(pinned_release(old, request).source, nodes.endpoints)))
    # A restore runs the state machine itself, so no release restores a backup of a later level.
    # From 0.18.0 on, `backup check` makes a trial restore.
    has_trial = tuple(map(int, old.split(".")[:2])) >= (0, 18)
    restoring = ("answers: restore: ", *["answers: backup check: "] * has_trial)
    assert [each for each in found if not each.startswith(restoring)] == []
