"""A function that keeps its state in steps has the same effects and result, whatever a heuristic
answers. `python -m tests.property.heuristics` tries more programs."""

import logging
import os

import pytest

from tests.property.heuristics.checks import Trial, released_workers, served
from tests.property.heuristics.programs import Program
from tests.support.old_release import NoSuchCommitError
from tests.support.prerequisites import require

pytestmark = [
    pytest.mark.parametrize("first", range(0, 240, 16)),
    pytest.mark.extended,
    pytest.mark.nightly(after=1),
    pytest.mark.filterwarnings("ignore:coroutine .* was never awaited"),
]


@pytest.fixture(autouse=True)
def _no_tracebacks(caplog):
    caplog.set_level(logging.CRITICAL, "flo.worker")


@pytest.fixture(scope="module")
def releases(tmp_path_factory):
    try:
        with released_workers(tmp_path_factory.mktemp("releases")) as workers:
            yield workers
    except NoSuchCommitError as error:
        require(False, f"the commits of releases (git fetch --unshallow): {error}")


def breaches(check, first, others=()):
    trials = {seed: Trial(Program(seed), check, others) for seed in range(first, first + 16)}
    return {f"{check} {seed}": trial.breaches for seed, trial in trials.items() if trial.breaches}


@pytest.mark.parametrize("check", ["plain", "cautious", "wrapped"])
def test_a_run_has_the_right_outcome_or_blocks_before_any_effect(check, first):
    assert not breaches(check, first)


@pytest.mark.skipif("OTHER_PYTHON" not in os.environ, reason="OTHER_PYTHON names no interpreter")
def test_so_has_a_run_that_another_python_resumes(first):
    with served(os.environ["OTHER_PYTHON"]) as other:
        assert not breaches("python", first, [other])


def test_every_difference_from_a_released_worker_is_listed(releases, first):
    assert not breaches("releases", first, releases)


def test_the_run_of_a_released_worker_continues(releases, first):
    assert not breaches("upgrade", first, releases)
