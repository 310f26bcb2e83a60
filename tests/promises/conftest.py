"""The releases, and the cluster and the programs with which the documentation is tried."""

import pytest

from tests.docs.conftest import cluster, new_site, programs
from tests.promises.snippets import RELEASES

__all__ = ["cluster", "new_site", "programs"]


@pytest.fixture(scope="module", params=RELEASES)
def commit(request):
    return request.param


@pytest.fixture
def release(commit, request):
    return request.getfixturevalue(RELEASES[commit])
