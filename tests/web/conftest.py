"""A cluster for the tests of routes, with an HTTP client and an SDK client in one new namespace."""

import pytest

from flo.sync import FloClient
from tests.support.stable_clusters import StableEmbeddedCluster
from tests.web.support import checked_client


@pytest.fixture(scope="module")
def web_cluster():
    with StableEmbeddedCluster() as cluster:
        yield cluster


@pytest.fixture
def api(web_cluster, flo_namespace):
    with checked_client(web_cluster.endpoints.split(",")[0], flo_namespace) as client:
        yield client


@pytest.fixture
def sdk(web_cluster, flo_namespace):
    with FloClient(web_cluster.endpoints, namespace=flo_namespace) as client:
        yield client
