"""`python -m bench job-faults` uses the manual's configurations, and counts what it says."""

import pytest
from click.testing import CliRunner

from bench.__main__ import main
from bench.installation import ROOT
from bench.libraries import recipes
from bench.libraries.campaign import NAMES, tally
from bench.scenarios.results import load
from tests.support.prerequisites import require_program


def test_the_manual_prints_the_recipes():
    manual = (ROOT / "docs/compatibility/redis.md").read_text()
    for language, recipe in (
        ("toml", recipes.FLO),
        ("python", recipes.CELERY),
        ("ruby", recipes.SIDEKIQ),
    ):
        assert f"```{language}\n{recipe}```" in manual


def test_losses_are_told_apart_by_whether_a_worker_has_read_the_job():
    counts = tally(accepted=[1, 2, 3, 4, 5], received=[1, 2, 2, 3], done=[1, 2, 2])
    assert counts == {
        "accepted": 5,
        "done": 2,
        "never received": 2,
        "lost in library": 1,
        "repeated": 1,
    }


@pytest.mark.long
@pytest.mark.timeout(900)
@pytest.mark.parametrize("name", NAMES)
def test_every_job_reaches_a_worker_through_a_kill_a_freeze_and_a_cut(name, tmp_path):
    if name == "sidekiq":
        require_program("sidekiq")
    file = tmp_path / "faults.json"
    arguments = ["--systems", "flo", "--libraries", name, "--jobs", "900", "--faults", "3"]
    ran = CliRunner().invoke(
        main, ["job-faults", *arguments, "--json", str(file)], catch_exceptions=False
    )
    assert ran.exit_code == 0, ran.output
    (row,) = load(file)["rows"]
    assert (row["accepted"], row["never received"]) == (900, 0)
