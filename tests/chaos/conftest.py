"""What the runs need of this machine, and small programs on a disk whose power can be cut."""

import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from random import SystemRandom

import pytest

from bench.chaos.faults import FAULTS, POWER_FAULTS
from bench.chaos.power import PowerLossDisk, build_shim, find_compiler
from bench.chaos.rounds import ChaosSettings
from tests.support.prerequisites import require

Execute = Callable[[str], None]

_ROOT = Path(__file__).parents[2]
_HELPERS = """
import os

def write(name, offset, data, sync=True):
    fd = os.open(name, os.O_RDWR | os.O_CREAT)
    os.pwrite(fd, data, offset)
    if sync:
        os.fdatasync(fd)
    os.close(fd)

def sync_directory():
    fd = os.open(".", os.O_RDONLY | os.O_DIRECTORY)
    os.fsync(fd)
    os.close(fd)
"""


@pytest.fixture(scope="session")
def any_shim(tmp_path_factory: pytest.TempPathFactory) -> Path | None:
    """The library for power cuts; None without a C compiler."""
    compiler = find_compiler()
    return None if compiler is None else build_shim(compiler, tmp_path_factory.mktemp("shim"))


@pytest.fixture
def shim(any_shim: Path | None) -> Path:
    """The same, for tests that are nothing without it."""
    require(any_shim, "a C compiler")
    return any_shim


@pytest.fixture
def for_minutes(minutes: float, only_seed: int | None, any_shim: Path | None) -> ChaosSettings:
    """Of a long run: all kinds of faults, longer ones, and sometimes two at a time."""
    return ChaosSettings(
        SystemRandom().getrandbits(32) if only_seed is None else only_seed,
        rounds_max=1 << 32,
        faults_s=60 * minutes,
        fault_s=(0.1, 10.0),
        together=0.3,
        names=(*FAULTS, *POWER_FAULTS) if any_shim is not None else tuple(FAULTS),
        shim=any_shim,
    )


@pytest.fixture
def disk(tmp_path: Path, shim: Path) -> PowerLossDisk:
    return PowerLossDisk(shim, tmp_path / "data")


@pytest.fixture
def execute(tmp_path: Path, disk: PowerLossDisk) -> Execute:
    """Runs a program in the data directory, which ends as if killed."""

    def run(program: str) -> None:
        disk.before_start()
        subprocess.run(
            [sys.executable, "-c", f"{_HELPERS}\n{program}\nos._exit(0)"],
            env={**disk.environment(), "PYTHONPATH": os.fspath(_ROOT)},
            cwd=tmp_path / "data",
            check=True,
        )

    return run
