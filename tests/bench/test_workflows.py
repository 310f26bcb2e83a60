"""`python -m bench workflows` and `workflow-costs`, briefly and with Flo alone."""

import pytest
from click.testing import CliRunner

from bench.__main__ import main
from bench.runs import comparison, figures
from bench.runs.figures import CpuSample
from bench.workflows.deploys import steps_of
from bench.workflows.flo_program import function_name
from bench.workflows.systems import SYSTEMS
from cluster.engine.workflows.definition import check
from flo.wire.routing import partition_of
from tests.bench.kit import rows_of


def test_steps_and_events_complete_what_the_server_counts(tmp_path):
    options = "--workloads apart,event --outstanding 2 --seconds 0.1 --warmup 0 --repetitions 1"
    rows = rows_of(tmp_path, f"workflows --systems flo {options}")
    assert [row["workload"] for row in rows] == ["apart", "event"]
    for row in rows:
        assert row["completed"] >= 2
        assert 0 < row["p50_ms"] <= row["p99_ms"]


def test_workflows_wait_and_files_are_deployed(tmp_path):
    options = "--count 20 --idle 0.1 --kib 2 --seconds 0.1 --rounds 2"
    waiting, deploys = rows_of(tmp_path, f"workflow-costs {options}")
    assert (waiting["runs"], waiting["engines"], waiting["empty_engines"]) == (20, 1, 1)
    assert waiting["engine_heap_mib"] > 0
    assert deploys["deployments"] >= 2
    assert len(deploys["quiet"]["p99_ms_reps"]) == len(deploys["deploying"]["p99_ms_reps"]) == 2


def test_the_deployed_file_is_valid_and_has_its_size():
    text = steps_of(10_000)
    assert 10_000 <= len(text) < 10_500
    assert not check(f"kind: Workflow\nname: a\nversion: 1\n{text}".encode())


@pytest.mark.parametrize("partitions", [2, 8, 30])
def test_only_the_actions_of_steps_share_a_home(partitions):
    def home(name):
        return partition_of(b"default", name.encode(), partitions)

    assert home(function_name("steps", partitions)) == home("@workflow/steps")
    assert home(function_name("apart", partitions)) != home("@workflow/steps")
    assert home(function_name("event", partitions)) != home("@events")


def test_rate_and_cpu_time_are_by_step_and_latency_by_workflow():
    looks = [CpuSample(0, 0, 0, 0, 0, 0), CpuSample(2, 1, 0, 0, 2, engine=0.5)]
    (found,) = figures.windows(looks, [(0, 2)], steps=10)
    assert (found["ops_s"], found["p50_ms"], found["other_cores"]) == (5, 2000, 0.25)
    assert (found["server_cpu_ms"], found["engine_cpu_ms"]) == (100, 50)


def test_each_system_gets_only_its_workloads(tmp_path, monkeypatch):
    def measure(_plan, system, _workload, _outstanding, tuning):
        assert tuning.keys() == system.tuning.keys()
        (found,) = figures.windows([CpuSample(0, 0, 0, 0, 0), CpuSample(1, 0, 0, 0, 0)], [(0, 1)])
        return found, {"about": "", "tuning": ""}

    monkeypatch.setattr(comparison, "_measure", measure)
    rows = rows_of(tmp_path, "workflows --search")
    assert {row["system"] for row in rows} == set(SYSTEMS)
    assert {row["system"] for row in rows if row["workload"] == "apart"} == {"flo"}


@pytest.mark.parametrize(
    ("command", "advice"),
    [
        ("workflows --partitions 1", "two partitions"),
        ("workflows --tune restate.workers=2", "one worker"),
        ("workflow-costs --parts idle", "waiting"),
    ],
)
def test_wrong_options_are_refused(command, advice):
    ended = CliRunner().invoke(main, command)
    assert ended.exit_code == 2
    assert advice in ended.output
