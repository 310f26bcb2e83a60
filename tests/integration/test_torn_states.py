"""Restoring meta pages is outside LMDB's interface, so it is tried with the oldest and the newest
`lmdb` that Flo allows."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from bench.harness.isolated_env import installed
from tests.support.prerequisites import require_packages
from tests.support.torn_states import DEFECTS

ROOT = Path(__file__).parents[2]
OLDEST = "1.4.0"


def experiment(folder, *defect, packages=()):
    return subprocess.run(
        [sys.executable, "-m", "tests.support.torn_states", folder, "20", *defect],
        env={**os.environ, "PYTHONPATH": os.pathsep.join(map(str, [*packages, ROOT]))},
        cwd=folder,
        capture_output=True,
        text=True,
        check=False,
    )


def test_the_installed_lmdb_returns_to_its_checkpoint(tmp_path):
    ran = experiment(tmp_path)
    assert ran.returncode == 0, ran.stderr


def test_the_oldest_lmdb_does_too(tmp_path):
    assert f'"lmdb>={OLDEST.removesuffix(".0")},' in (ROOT / "pyproject.toml").read_text()
    with require_packages():
        packages = [installed(f"lmdb=={OLDEST}")]
    ran = experiment(tmp_path, packages=packages)
    assert (ran.returncode, ran.stdout.strip()) == (0, OLDEST), ran.stderr


@pytest.mark.parametrize("defect", DEFECTS)
def test_a_defect_is_noticed(tmp_path, defect):
    ran = experiment(tmp_path, defect)
    assert ran.returncode < 0 or ", in crash\n" in ran.stderr, ran.stderr
