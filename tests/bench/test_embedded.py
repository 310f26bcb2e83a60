"""`python -m bench.embedded` prints all its figures."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

import flo
from bench.embedded import blocking, start_cost
from tests.support.prerequisites import require_program
from tests.support.processes import child_environment


def test_every_figure_is_measured(tmp_path):
    printed = subprocess.run(
        [sys.executable, "-m", "bench.embedded", "--seconds", "0.1", "--rounds", "1"],
        env=child_environment(TMPDIR=str(tmp_path)),
        stdout=subprocess.PIPE,
        text=True,
        check=True,
    ).stdout
    assert len(re.findall(r"\d ms$", printed, re.MULTILINE)) == 4
    assert len(re.findall(r"\d MiB$", printed, re.MULTILINE)) == 4
    assert len(re.findall(r" [13]( +[1-9][\d,]*){2}$", printed, re.MULTILINE)) == 10
    assert list(tmp_path.iterdir()) == []


@pytest.mark.nightly
def test_the_cost_of_a_start_is_measured(tmp_path):
    tree = Path(flo.__file__).parents[1]
    printed = subprocess.check_output(
        [sys.executable, "-m", start_cost.__name__, tree, "--rounds", "1"],
        env=child_environment(TMPDIR=str(tmp_path)),
        text=True,
    )
    assert len(re.findall(r" [1-9][\d.]* \(1.00\)$", printed, re.MULTILINE)) == 6


def test_blocking_calls_are_compared_with_redis(tmp_path):
    require_program("redis-server")
    printed = subprocess.check_output(
        [sys.executable, "-m", blocking.__name__, "--rounds", "1"],
        env=child_environment(TMPDIR=str(tmp_path)),
        text=True,
    )
    assert len(re.findall(r"^(get|put) +[18]( +[\d,.]+){3}$", printed, re.MULTILINE)) == 4
