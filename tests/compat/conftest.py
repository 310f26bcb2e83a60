"""The official SDK, installed apart, and a cluster for its programs."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from bench.harness.isolated_env import OFFICIAL_SDK, installed
from bench.harness.local_cluster import LocalCluster
from tests.compat.kit import Runs
from tests.support.led_cluster import led_cluster
from tests.support.prerequisites import require_packages


@pytest.fixture(scope="session")
def official_sdk() -> Path:
    """Where the official package is. Skips without it, but never where CI runs."""
    with require_packages():
        return installed(OFFICIAL_SDK)


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[LocalCluster]:
    """Three nodes, eight partitions, all defaults."""
    with led_cluster(tmp_path) as running:
        yield running


@pytest.fixture(scope="session")
def runs(official_sdk: Path, tmp_path_factory: pytest.TempPathFactory, worker_id: str) -> Runs:
    """Runs scenarios, once for all workers."""
    own = tmp_path_factory.getbasetemp()
    return Runs(official_sdk, own, own if worker_id == "master" else own.parent)
