"""`python -m bench memory` measures what it says."""

import json

from click.testing import CliRunner

from bench.__main__ import main
from bench.harness.footprint import ResidentMemory


def run(tmp_path):
    file = tmp_path / "memory.json"
    options = ["--group=keys", "--clients=2", f"--dir={tmp_path}", f"--json={file}"]
    return CliRunner().invoke(main, ["memory", *options]), json.loads(file.read_text())["rows"]


def test_clients_and_the_bystander_are_served(tmp_path):
    ended, rows = run(tmp_path)
    assert ended.exit_code == 0, ended.output
    assert [row["served"] for row in rows] == [2] * 6
    assert all(row["peak_mib"] and row["bystander_calls"] for row in rows)


def test_a_node_above_the_cap_is_killed(tmp_path, monkeypatch):
    monkeypatch.setattr("bench.memory.measure.resident_of", lambda _: ResidentMemory(2000))
    ended, rows = run(tmp_path)
    assert (ended.exit_code, rows[-1]["killed"] > 0) == (1, True)
