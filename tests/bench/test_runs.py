"""`python -m bench runs`, `sleepers` and `find`, briefly and with Flo alone."""

from pathlib import Path

import pytest
from click.testing import CliRunner

from bench.__main__ import main
from bench.runs import comparison, figures
from bench.runs.figures import CpuSample
from bench.runs.systems import SYSTEMS
from tests.bench.kit import rows_of


def test_each_workload_completes_what_the_server_counts(tmp_path: Path) -> None:
    rows = rows_of(tmp_path, "runs --systems flo --outstanding 4 --seconds 0.1 --warmup 0")
    assert [row["workload"] for row in rows] == ["job", "function", "call", "cpu"]
    for row in rows:
        assert row["completed"] >= 4
        assert 0 < row["p50_ms"] <= row["p99_ms"]
        assert len(row["ops_s_reps"]) == 3


def test_sleepers_wake_and_complete(tmp_path: Path) -> None:
    (row,) = rows_of(tmp_path, "sleepers --count 50 --idle 0.1")
    assert row["runs"] == 50
    assert 0 <= row["woken_s"] <= row["completed_s"]


@pytest.mark.nightly
def test_maps_return_their_results(tmp_path: Path) -> None:
    (row,) = rows_of(tmp_path, "maps --counts 200")
    assert (row["children"], row["log_bytes"] > 100) == (200, True)


def test_a_throttle_and_a_backlog_are_measured(tmp_path: Path) -> None:
    rate, cost = rows_of(tmp_path, "flow-control --rates 20 --waiting 100 --seconds 0.3 --nodes 1")
    assert 1 <= rate["most"] <= 6
    assert (cost["keys"], cost["node_us"] > 0) == (10, True)


def test_a_turn_of_an_agent_adds_no_more_to_the_log_in_a_long_run(tmp_path: Path) -> None:
    short, long = rows_of(tmp_path, "agent --turns 100,1000 --nodes 1")
    assert 0 < long["log_bytes"] < 2 * short["log_bytes"]
    assert short["cpu_ms"] > 0


def test_runs_are_found_and_retried(tmp_path: Path) -> None:
    (row,) = rows_of(tmp_path, "find --count 30 --nodes 1")
    assert (row["runs"], row["retried"]) == (30, 3)
    assert 0 < row["key_p50_ms"] <= row["key_max_ms"]
    assert row["retry_mib"] > 0


def test_runs_are_found_by_tags(tmp_path: Path) -> None:
    rows = rows_of(tmp_path, "tags --count 200 --nodes 1")
    assert [row["found"] for row in rows[::2]] == [1, 2, 100, 2, 1, 1, 0]
    assert all(0 < row["p50_ms"] <= row["max_ms"] for row in rows)


def test_a_unit_on_the_edge_of_a_window_counts_in_part() -> None:
    looks = [CpuSample(10, 0, 0, 0, 0), CpuSample(12, 0.5, 1, 1.5, 4)]
    (found,) = figures.windows(looks, [(1, 9), (9, 11), (10, 11), (11, 13), (13, 20)])
    assert found == {
        "ops_s": 1,
        "p50_ms": 2000,
        "p99_ms": 2000,
        "server_cpu_ms": 250,
        "engine_cpu_ms": 0,
        "worker_cpu_ms": 500,
        "caller_cpu_ms": 750,
        "other_cores": 0.5,
    }


def test_a_search_keeps_the_fastest_tuning(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def measure(_plan, _system, _workload, _outstanding, tuning):
        spans = [(0, 1)] * (2 if tuning["pool"] == "prefork" else 1)
        (found,) = figures.windows([CpuSample(0, 0, 0, 0, 0), CpuSample(1, 0, 0, 0, 0)], spans)
        return found, {"about": "", "tuning": f"{tuning['pool']} {tuning['prefetch']}"}

    monkeypatch.setattr(comparison, "_measure", measure)
    command = "runs --systems celery --tune celery.prefetch=7"
    assert {row["tuning"] for row in rows_of(tmp_path, command)} == {"solo 7"}
    assert {row["tuning"] for row in rows_of(tmp_path, f"{command} --search")} == {"prefork 7"}


def test_variants_change_only_what_exists() -> None:
    for system in SYSTEMS.values():
        for tuning in (*system.tunings(1), *system.tunings(64)):
            assert tuning.keys() == system.tuning.keys()


def test_a_missing_server_is_named(tmp_path: Path) -> None:
    ended = CliRunner(env={"PATH": str(tmp_path)}).invoke(main, "runs --systems celery,dbos")
    assert ended.exit_code == 1
    assert "redis-server is not on the PATH" in ended.stderr
    assert "initdb is not on the PATH" in ended.stderr


@pytest.mark.parametrize(
    ("options", "advice"),
    [
        ("--tune celery.speed=1", "celery.workers"),
        ("--tune celery.workers=0", "1 to 999"),
        ("--tune dbos.poll_s=0.0001", "0.001 to 1"),
        ("--outstanding 257", "1 to 256"),
    ],
)
def test_wrong_options_are_refused(options: str, advice: str) -> None:
    ended = CliRunner().invoke(main, f"runs {options}")
    assert ended.exit_code == 2
    assert advice in ended.output
