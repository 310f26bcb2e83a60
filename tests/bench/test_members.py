"""Short runs of changing members and of a rolling upgrade, and how their figures are made."""

import json
from pathlib import Path

import pytest
from click.testing import CliRunner

from bench.__main__ import main
from bench.harness.measured_cluster import MeasuredCluster
from bench.load.audited import AuditedLoad
from bench.scenarios.timeline import longest_gap_s
from flo import FloClient
from tests.support.old_release import OldRelease

SHORT = ["--rate", "100", "--keys", "200", "--window", "0.3", "--pause", "0", "--partitions", "3"]


def measure(tmp_path: Path, *arguments: str) -> dict:
    kept = tmp_path / "run.json"
    result = CliRunner().invoke(
        main, [*arguments, *SHORT, "--dir", str(tmp_path), "--json", str(kept)]
    )
    assert result.exit_code == 0, result.output
    (outcome,) = json.loads(kept.read_text())["rows"]
    total = outcome["total"]
    assert (total["failed"], outcome["errors"]) == (0, [])
    assert total["requests"] >= 90 * (total["seconds"] - outcome["load_late_s"])
    assert 0 < total["gap_s"] <= total["partition_gap_s"] < total["seconds"]
    assert outcome["acknowledged_writes"] > 200
    assert (outcome["lost_writes"], outcome["wrong_reads"]) == (0, 0)
    assert (outcome["replicas_compared"], outcome["replicas_equal"]) == (9, True)
    return outcome


@pytest.mark.early
def test_three_to_five_to_three_nodes(tmp_path: Path) -> None:
    page, plot = tmp_path / "page.md", tmp_path / "members.svg"
    page.write_text("<!-- members: begin -->\n<!-- members: end -->\n")
    outcome = measure(tmp_path, "members", "--page", str(page), "--plot", str(plot))
    assert len(outcome["steps"]) == 5
    assert sum(each["event"].startswith("kill -9") for each in outcome["events"]) == 2
    assert "| five nodes |" in page.read_text()
    assert all(each["event"] in plot.read_text() for each in outcome["events"])


@pytest.mark.early
def test_a_rolling_restart_after_another_release_founded_the_cluster(
    tmp_path: Path, old_release: OldRelease
) -> None:
    commit = old_release.source.name.removeprefix("flo-")
    outcome = measure(tmp_path, "rolling", "--founded-by", commit)
    steps = [each["step"] for each in outcome["steps"]]
    assert steps[:4] == ["before", "node 1 restarts", "node 2 restarts", "node 3 restarts"]
    assert steps[4].startswith("level 3 to ")


@pytest.mark.long
def test_a_rolling_upgrade(tmp_path: Path) -> None:
    outcome = measure(tmp_path, "rolling", "--from", "3af10cb")
    assert outcome["steps"][4]["step"].startswith("level 13 to ")


@pytest.mark.parametrize(
    ("name", "said"),
    [("no-such-commit", "neither a file nor a commit"), ("/bin/false", "cannot run")],
)
def test_an_unknown_release_is_refused_before_a_node_starts(name: str, said: str) -> None:
    result = CliRunner().invoke(main, ["rolling", "--from", name])
    assert result.exit_code == 2
    assert said in result.output


async def test_a_missing_and_a_changed_write_count_as_lost(tmp_path: Path) -> None:
    load = AuditedLoad(2, 16)
    with MeasuredCluster(1, 2, tmp_path) as cluster:
        await load.fill(cluster.endpoints, 300)
        assert await load.count_lost(cluster.endpoints) == 0
        async with FloClient(cluster.endpoints) as client:
            await client.kv.delete(load._key(0))
            await client.kv.put(load._key(299), b"another")
        assert await load.count_lost(cluster.endpoints) == 2


def test_a_gap_belongs_to_the_step_in_which_it_begins_and_may_last_to_the_end() -> None:
    times, run = [1.0, 2.0, 5.0, 6.0], (0.0, 10.0)
    assert longest_gap_s(times, run, 0.0, 3.0) == 3.0
    assert longest_gap_s(times, run, 3.0, 6.0) == 1.0
    assert longest_gap_s(times, run, 0.0, 10.0) == 4.0
    assert longest_gap_s([], run, 0.0, 10.0) == 10.0
