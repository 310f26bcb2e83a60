"""Which exits of a load's workers count as failures."""

from random import Random
from unittest.mock import Mock

import pytest

from bench.chaos.loads.run_workers import WorkerPool


def test_an_exit_is_a_failure_only_while_the_pool_is_in_use(tmp_path):
    scene = Mock(**{"cluster.directory": tmp_path, "cluster.reach.environment": dict})
    with WorkerPool(scene, "load", Random(1), ["platform"], [["worker"]]) as pool:
        pool.processes[0].popen.wait()
        with pytest.raises(AssertionError, match="exited unexpectedly"):
            pool.check_alive()
    pool.check_alive()
