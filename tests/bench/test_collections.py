"""`python -m bench collections` measures what it says."""

import json

from click.testing import CliRunner

from bench.__main__ import main
from bench.harness.isolated_env import NotInstalledError
from bench.peers import PEERS
from bench.resp import large
from tests.support.prerequisites import require_packages
from tests.support.redis_server import redis_server


def test_both_systems_give_the_expected_replies(tmp_path, monkeypatch):
    with require_packages():
        if reason := PEERS["redis"].missing():
            raise NotInstalledError(reason)
    monkeypatch.setattr(large, "_REPEATS", 3)
    file = tmp_path / "collections.json"
    small = ["--elements=1001", "--commands=50", "--value-mib=1"]
    ended = CliRunner().invoke(main, ["collections", *small, f"--dir={tmp_path}", f"--json={file}"])
    assert ended.exit_code == 0, ended.output
    names = {"flo": [], "redis": []}
    for row in json.loads(file.read_text())["rows"]:
        system = row["table"].partition(",")[0]
        names[system].append(row["name"])
        assert row["ms"] > 0
        assert row["peak_mib"] > 0
        assert (row["elections"] is None) == (system == "redis")
    assert names["flo"] == names["redis"]
    assert {"ZRANK, middle", "LTRIM, half", "MULTI, 50 SETs", "GET, 1 MiB"} < set(names["flo"])
    assert {"SETBIT, 1 MiB", "GETBIT, 1 MiB"} < set(names["flo"])
    assert list(tmp_path.iterdir()) == [file]


def test_a_refusal_is_not_timed():
    with redis_server() as port:
        step = large.TimedCommand("wrong", [b"GET\r\n"], b"$")
        row = large.measure(large.ServerUnderTest(port, [], lambda: None), step)
    assert row["ms"] is None
    assert "wrong number of arguments" in row["error"]


def test_the_cost_of_loading_is_given_for_each_element(tmp_path):
    file = tmp_path / "costs.json"
    small = ["--load-costs=HSET", "--elements=20000", "--rest=0"]
    ended = CliRunner().invoke(main, ["collections", *small, f"--dir={tmp_path}", f"--json={file}"])
    assert ended.exit_code == 0, ended.output
    row = json.loads(file.read_text())["rows"][0]
    assert (row["table"], row["name"]) == ("flo, cost of loading", "HSET, 20,000")
    assert row["cpu_us"] > 0
    assert row["written_bytes"] > len("element:00000000")
