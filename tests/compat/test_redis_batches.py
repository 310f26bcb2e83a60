"""Large batches of unmodified libraries get through."""

import pytest

from bench.harness.isolated_env import installed
from tests.compat.kit import start_program
from tests.compat.redis_apps import PACKAGES
from tests.support.prerequisites import require_packages


@pytest.mark.long
@pytest.mark.timeout(300)
@pytest.mark.parametrize("case", ["due_jobs", "many_jobs", "delete_pattern"])
def test_a_batch_whose_size_the_library_chooses(cluster, case):
    with require_packages():
        packages = installed(*PACKAGES)
    with start_program("redis_batches", packages, str(cluster.client_ports[1]), case) as program:
        try:
            _, complaints = program.communicate(timeout=240)
        finally:
            program.kill()
    assert program.returncode == 0, complaints
