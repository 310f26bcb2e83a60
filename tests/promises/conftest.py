"""The releases, and the cluster and the programs with which the documentation is tried."""

import pytest

from tests.docs.conftest import cluster, new_site, programs
from tests.support.old_release import PINNED, pinned_release, release_id

__all__ = ["cluster", "new_site", "programs"]


@pytest.fixture(scope="module", params=PINNED, ids=release_id)
def version(request):
    return request.param


@pytest.fixture
def release(version, request):
    return pinned_release(version, request)
