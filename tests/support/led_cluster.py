"""Three node processes with all defaults, for tests."""

import asyncio
from collections.abc import Generator
from contextlib import contextmanager
from pathlib import Path

from bench.harness.cluster_view import wait_until_led
from bench.harness.local_cluster import LocalCluster
from tests.support.stable_clusters import StableLocalCluster


@contextmanager
def led_cluster(parent: Path, *, stable: bool = False) -> Generator[LocalCluster]:
    """Eight partitions, all defaults, every partition led. `parent` is somebody else's to remove.
    With `stable` the election timeout is long, for tests that are not about failover.

    Unlike `EmbeddedCluster` it does not share the process with the tests, so that those which run
    between two of its users may patch the product's classes: its nodes continue storing meanwhile.
    """
    kind = StableLocalCluster if stable else LocalCluster
    with kind(nodes=3, partitions=8, parent_dir=parent, keep=True) as running:
        asyncio.run(wait_until_led(running))
        yield running
