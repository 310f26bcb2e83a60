"""Flo of an earlier release, to run beside the present one.

Tests take the fixture `old_release`. What it starts imports `flo` and `cluster` from that release
and everything else from the present environment. `MixedCluster` has nodes of both.
"""

import fcntl
import json
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

import pytest

from bench.harness.local_cluster import LocalCluster
from tests.support.prerequisites import require
from tests.support.processes import child_environment

ROOT = Path(__file__).parents[2]
COMMIT = "5df20b33356324895dd9b36efe207b498bbcf47b"
BEFORE_RUNS = "42237c4d4787e929fd71502b44a48222fdd58b80"
BEFORE_MEMBERS = "3af10cbe81c5737d238818c907957013fea2f596"
RELEASE_0_12 = "bd2eafb440cffacb80f888b6ab9a8f5b18b9b933"
RELEASE_0_17 = "3748a18f79ca62177dbf106d44ca39ecf2a3676e"
PINNED: dict[str, str] = json.loads((ROOT / "tests/promises/releases.json").read_text())
"""The commit of each release that has a compatibility list, newest first."""
_PATIENCE_S = 60


@dataclass(frozen=True)
class OldRelease:
    """The source of a release, in a directory of its own."""

    source: Path

    @property
    def environment(self) -> dict[str, str]:
        """For any Python program that shall import this release. No FLO_ variable is handed on."""
        kept = child_environment()
        # The second one keeps the current directory off the path: it may hold the present version.
        return {**kept, "PYTHONPATH": str(self.source), "PYTHONSAFEPATH": "1"}

    def python(self, *arguments: str, given: str = "") -> "subprocess.CompletedProcess[str]":
        """Runs Python with these arguments, `given` on its standard input, until it ends."""
        return subprocess.run(
            [sys.executable, *arguments],
            input=given,
            capture_output=True,
            text=True,
            env=self.environment,
            timeout=_PATIENCE_S,
            check=False,
        )

    def flo(self, *arguments: str, given: str = "") -> "subprocess.CompletedProcess[str]":
        """Runs its command line."""
        return self.python("-m", "flo.cli", *arguments, given=given)


PRESENT = OldRelease(ROOT)
"""The present version, for what is done with both."""


class MixedCluster(LocalCluster):
    """Nodes of different releases: those in `old` start with that one, the others with the present.

    `old` may change between `stop` or `kill` and `start`; a node keeps its data and its ports.
    """

    def __init__(
        self, old: dict[int, OldRelease], parent: Path, *, nodes: int = 3, partitions: int = 8
    ) -> None:
        """The directory of the cluster is made in `parent`, which somebody else removes."""
        self.old = old
        super().__init__(nodes=nodes, partitions=partitions, parent_dir=parent, keep=True)

    def _environment(self, node: int) -> dict[str, str] | None:
        return self.old[node].environment if node in self.old else None


class NoSuchCommitError(Exception):
    """Git does not have it here; the message says why."""


def unpack(commit: str, source: Path) -> OldRelease:
    """The release of a commit, put into the new directory `source`. Raises NoSuchCommitError."""
    git = ["git", "-C", str(ROOT), "archive", commit]
    try:
        archive = subprocess.run(git, capture_output=True, check=True).stdout
    except OSError as error:
        raise NoSuchCommitError(str(error)) from error
    except subprocess.CalledProcessError as error:
        raise NoSuchCommitError(error.stderr.decode().strip()) from error
    # Renamed when complete.
    unfinished = source.with_suffix(".unfinished")
    unfinished.mkdir(exist_ok=True)
    subprocess.run(["tar", "-x", "-C", str(unfinished)], input=archive, check=True)
    unfinished.rename(source)
    return OldRelease(source)


@pytest.fixture(scope="session")
def old_release(tmp_path_factory: pytest.TempPathFactory, worker_id: str) -> OldRelease:
    """The first release."""
    return _shared(COMMIT, tmp_path_factory, worker_id)


@pytest.fixture(scope="session")
def before_runs(tmp_path_factory: pytest.TempPathFactory, worker_id: str) -> OldRelease:
    """0.4.0, the last release without runs and their tables."""
    return _shared(BEFORE_RUNS, tmp_path_factory, worker_id)


@pytest.fixture(scope="session")
def before_members(tmp_path_factory: pytest.TempPathFactory, worker_id: str) -> OldRelease:
    """0.11.0, the last release whose nodes are fixed."""
    return _shared(BEFORE_MEMBERS, tmp_path_factory, worker_id)


@pytest.fixture(scope="session")
def release_0_12(tmp_path_factory: pytest.TempPathFactory, worker_id: str) -> OldRelease:
    """0.12.0."""
    return _shared(RELEASE_0_12, tmp_path_factory, worker_id)


@pytest.fixture(scope="session")
def release_0_17(tmp_path_factory: pytest.TempPathFactory, worker_id: str) -> OldRelease:
    """0.17.0, of level 19."""
    return _shared(RELEASE_0_17, tmp_path_factory, worker_id)


def pinned_release(version: str, request: pytest.FixtureRequest) -> OldRelease:
    """Any release of `PINNED`, which so needs no fixture of its own."""
    fixture = request.getfixturevalue
    return _shared(PINNED[version], fixture("tmp_path_factory"), fixture("worker_id"))


def release_id(version: str, newest: str = next(iter(PINNED))) -> str:
    """A parameter id with which `-k "not superseded"` selects the newest release."""
    return version if version == newest else f"{version}-superseded"


def version_key(version: str) -> tuple[int, ...]:
    return tuple(map(int, version.split(".")[:3]))


def _shared(commit: str, tmp_path_factory: pytest.TempPathFactory, worker_id: str) -> OldRelease:
    """A release, unpacked once for all workers.

    Skips where git does not have its commit, as in a shallow clone, but never where CI runs.
    """
    own = tmp_path_factory.getbasetemp()
    shared = own if worker_id == "master" else own.parent
    source = shared / f"flo-{commit[:7]}"
    with (shared / "old-release.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        try:
            return OldRelease(source) if source.is_dir() else unpack(commit, source)
        except NoSuchCommitError as error:
            require(False, f"the commit {commit[:7]} (git fetch --unshallow): {error}")
