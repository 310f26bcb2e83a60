"""Clusters of real node processes, in temporary directories and on free ports."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from bench.harness.local_cluster import LocalCluster
from cluster.testing import EmbeddedCluster
from tests.support.led_cluster import led_cluster
from tests.support.stable_clusters import StableEmbeddedCluster


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[LocalCluster]:
    """Three nodes, eight partitions, all defaults."""
    with led_cluster(tmp_path) as running:
        yield running


@pytest.fixture(scope="module")
def flo_cluster() -> Iterator[EmbeddedCluster]:
    """The plugin's would last for the session, and meet the disk faults that other modules inject
    into this process."""
    with StableEmbeddedCluster() as running:
        yield running
