"""The fixed sequences of `flo bench damage --operator`, and whether their checks can fail."""

import json
import os
import re
import subprocess
import sys

import pytest
from click.testing import CliRunner

from bench.__main__ import main
from bench.damage.deployment import PARTITIONS
from bench.damage.incidents import Incidents
from bench.damage.model import WrongAnswer
from bench.damage.sequence import FIXED, plan_of
from bench.damage.writers import CLONE_KEYS, Writers
from cluster import Node, NodeConfig
from cluster.testing import free_ports
from tests.support.prerequisites import require
from tests.support.processes import child_environment

# What `sitecustomize` does in each process of a run, the incidents, and the expected failure.
ABLATIONS = {
    "clusters are not compared": (
        "from cluster.membership import identity_check\nfrom cluster.peers import handshake\n"
        "identity_check.TERM_IDS = handshake.TERM_IDS = 1000",
        "rolling_replacement rolling_replacement no_volumes",  # Until nobody knows a founder.
        "two clusters have merged|acknowledged writes are lost",
    ),
    "doctor ignores diverged folders": (
        "from cluster.findings import table\n"
        "table.TABLE = [row for row in table.TABLE if row.code != 'writes_set_aside']",
        "old_majority_first",
        "acknowledged writes are lost",
    ),
}


def sequences(folder, *, seed, trials, exit_code=0):
    """The output and the results of a run."""
    file = folder / "results.json"
    command = [sys.executable, "-m", "bench", "damage", "--operator", "--jobs=6", "--resume"]
    command += [f"--seed={seed}", f"--trials={trials}", f"--json={file}", f"--logs={folder}"]
    done = subprocess.run(
        command, capture_output=True, text=True, env=child_environment(), check=False
    )
    assert done.returncode == exit_code, done.stdout + done.stderr
    return done.stdout, json.loads(file.read_text())["rows"]


def new_node(directory):
    listen, peers = (f"127.0.0.1:{port}" for port in free_ports(2))
    return Node(NodeConfig(directory, listen=listen, peer_listen=peers, partition_count=PARTITIONS))


@pytest.mark.timeout(600)
def test_the_fixed_sequences_end_healthy(tmp_path):
    printed, rows = sequences(tmp_path, seed=0, trials=len(FIXED))
    assert [row["failure"] for row in rows] == [""] * len(FIXED)
    require("no size limit" not in printed, "the right to mount a tmpfs, to fill the disks")
    assert max(row["disk_used"] for row in rows) > 0.6


@pytest.mark.nightly
@pytest.mark.timeout(900)
def test_drawn_sequences_resume(tmp_path):
    _, first = sequences(tmp_path, seed=len(FIXED), trials=1)
    _, rows = sequences(tmp_path, seed=len(FIXED), trials=5)
    assert (rows[:1], len(rows)) == (first, 5)


@pytest.mark.nightly
@pytest.mark.timeout(600)
@pytest.mark.parametrize("name", ABLATIONS)
def test_a_sequence_fails_without_a_safeguard(name, tmp_path, monkeypatch):
    change, incidents, failure = ABLATIONS[name]
    (tmp_path / "sitecustomize.py").write_text(
        f"{change}\nfrom bench.damage import sequence as it\n"
        f"incidents = [getattr(it.Incidents, each) for each in {incidents.split()}]\n"
        "it.FIXED = [it.SequencePlan(3, 3, 0.05, incidents)]\n"
    )
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=os.pathsep)
    _, (row,) = sequences(tmp_path, seed=0, trials=1, exit_code=1)
    assert re.search(failure, row["failure"])


def test_a_hundred_seeds_have_every_incident_on_full_disks_and_on_five_nodes():
    plans = [plan_of(seed) for seed in range(100)]
    every = {value for name, value in vars(Incidents).items() if not name.startswith("_")}
    assert {each for plan in plans if plan.nodes == 5 for each in plan.incidents} == every
    assert {each for plan in plans if plan.backlog > 0.6 for each in plan.incidents} == every


def test_real_nodes_are_refused():
    result = CliRunner().invoke(main, ["damage", "--operator", "--real"])
    assert result.exit_code == 2
    assert "omit --real" in result.output


async def test_the_writers_notice_each_kind_of_loss(tmp_path):
    writers = Writers()
    async with new_node(tmp_path / "first") as node:
        await writers.check(node.client())
        await writers.check(node.client())
        await writers.add_to_backlog(node.client())
        await node.client().kv.put(CLONE_KEYS[0], b"")
        with pytest.raises(WrongAnswer, match="clone"):
            await writers.check(node.client())
    async with new_node(tmp_path / "empty") as node:
        with pytest.raises(WrongAnswer, match="6 acknowledged writes are lost"):
            await writers.check(node.client())
        writers.keys.clear()
        with pytest.raises(WrongAnswer, match="the version"):
            await writers.check(node.client())
        with pytest.raises(WrongAnswer, match="the token"):
            await writers.take_locks(node.client())
        with pytest.raises(WrongAnswer, match="4 of 4 messages"):
            await writers.consume_backlog(node.client())
