"""The blocking client in programs that gevent has monkey-patched."""

import subprocess
import sys
from pathlib import Path

import pytest

from bench.harness.isolated_env import installed
from tests.support.prerequisites import require_packages
from tests.support.processes import child_environment
from tests.support.stable_clusters import StableEmbeddedCluster
from tests.support.waiting import TIMEOUT_S

PROGRAM = Path(__file__).with_name("gevent_program.py")


def run(*arguments, program=PROGRAM):
    with require_packages():
        gevent = installed("gevent==26.9.0")
    done = subprocess.run(
        [sys.executable, "-P", "-W", "ignore", program, *arguments],
        capture_output=True,
        text=True,
        env=child_environment(PYTHONPATH=f"{gevent}:{PROGRAM.parents[2]}"),
        timeout=TIMEOUT_S,
        check=False,
    )
    assert not done.stderr, done.stderr
    assert (done.returncode, done.stdout) == (0, "done\n")


@pytest.mark.parametrize("when", ["first", "forked"])
def test_greenlets_share_a_client(when):
    with StableEmbeddedCluster() as cluster:
        run(when, cluster.endpoints.replace("127.0.0.1", "localhost"))


@pytest.mark.parametrize("when", ["first", "forked"])
def test_greenlets_share_a_directory(when, tmp_path):
    run(when, tmp_path / "data")


@pytest.mark.parametrize("state", ["open", "closed", "forgotten"])
def test_no_thread_is_in_a_hub_when_python_finalizes(state, flo_cluster):
    run(state, flo_cluster.endpoints, program=PROGRAM.with_name("gevent_exit_program.py"))


def test_a_hanging_name_lookup_does_not_outlast_the_timeout():
    run(program=PROGRAM.with_name("gevent_lookup_program.py"))
