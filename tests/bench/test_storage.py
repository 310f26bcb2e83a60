"""`python -m bench storage` measures what it says."""

import json

import pytest
from click.testing import CliRunner

from bench.__main__ import main


def figures_of(tmp_path, options):
    path = tmp_path / "rows.json"
    place = ["--dir", str(tmp_path), "--json", str(path)]
    ended = CliRunner().invoke(main, ["storage", *options.split(), *place], catch_exceptions=False)
    assert ended.exit_code == 0, ended.output
    assert list(tmp_path.iterdir()) == [path]
    return {(row["row"], row["name"]): row["value"] for row in json.loads(path.read_text())["rows"]}


def test_a_short_run_has_the_chosen_rows_and_leaves_nothing(tmp_path):
    options = "--mb 1 --hot-mb 2 --away-mb 1 --seconds 0.1 --rest 0 --repetitions 1"
    found = figures_of(tmp_path, f"{options} --rows rest,cpu,start,again,hot,away")
    assert {row for row, _ in found} == {"fill", "rest", "cpu", "start", "again", "hot", "away"}
    assert found["hot", "written"] > 1
    assert found["away", "copies"] == 0


@pytest.mark.parametrize(
    ("options", "remedy"),
    [("--rows cold", "choose from gets, scan"), ("--release none", "pass the path of")],
)
def test_a_wrong_option_names_the_remedy(options, remedy):
    ended = CliRunner().invoke(main, ["storage", *options.split()])
    assert ended.exit_code == 2
    assert remedy in ended.output


def test_the_rows_for_little_memory_also_run_without_a_limit(tmp_path):
    found = figures_of(tmp_path, "--mb 1 --seconds 0.1 --rows gets,scan,overwrites")
    for row in ("gets", "scan", "overwrites"):
        assert found[row, "rate"] > 0
        assert (row, "elections") in found


def test_nothing_is_measured_if_memory_cannot_be_limited(tmp_path):
    ended = CliRunner().invoke(main, ["storage", "--memory-mb", "256", "--cgroup", str(tmp_path)])
    assert ended.exit_code == 1
    assert "all measurements are skipped" in ended.output
    assert not list(tmp_path.iterdir())
