"""`python -m bench libraries` counts what it says."""

import pytest
from click.testing import CliRunner

from bench.__main__ import main
from bench.libraries import program
from bench.libraries.scenario import NAMES, tally
from bench.scenarios.results import load


def test_lost_and_repeated_jobs_are_counted():
    counts = tally(accepted=[1, 2, 3, 4], done=[1, 2, 2, 2, 4, 4])
    assert counts == {"accepted": 4, "done": 3, "lost": 1, "repeated": 2}


def test_a_job_is_accepted_only_when_adding_it_has_succeeded(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "done").touch()
    calls = []

    def add(job, due):
        calls.append((job, due is not None))
        if len(calls) == 2:
            assert program.count_of(tmp_path / "accepted") == 1
            raise ConnectionError

    program.add_jobs(program.ProgramArguments("add", [], 9, 12, backlog=3, schedules=True), add)
    assert calls == [(9, False), (10, True), (10, True), (11, False)]
    assert (tmp_path / "accepted").read_text().split() == ["9", "10", "11"]


@pytest.mark.long
@pytest.mark.timeout(900)
@pytest.mark.parametrize("name", NAMES)
def test_a_library_goes_on_after_its_node_is_killed(name, tmp_path):
    file = tmp_path / "libraries.json"
    arguments = ["libraries", "--systems", "flo", "--libraries", name, "--jobs", "500"]
    ran = CliRunner().invoke(main, [*arguments, "--json", str(file)], catch_exceptions=False)
    assert ran.exit_code == 0, ran.output
    (row,) = load(file)["rows"]
    assert row["accepted"] == row["done"] + row["lost"] == 500
    # Celery loses a task whose pop was on its way to a worker.
    assert row["lost"] <= (2 if name == "celery" else 0)
