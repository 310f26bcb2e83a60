"""One Redis and one Flo node for all tests of a module."""

import asyncio
from collections.abc import Iterator
from contextlib import closing

import pytest

from bench.harness.cluster_view import wait_until_led
from bench.harness.local_cluster import LocalCluster
from tests.resp.comparison import Ports
from tests.resp.connection import Connection
from tests.support.prerequisites import require
from tests.support.redis_server import redis_server


@pytest.fixture(scope="module")
def flo_port(tmp_path_factory: pytest.TempPathFactory) -> Iterator[int]:
    parent = tmp_path_factory.mktemp("resp")
    with LocalCluster(nodes=1, partitions=4, parent_dir=parent, keep=True) as cluster:
        asyncio.run(wait_until_led(cluster))
        yield cluster.client_ports[1]


@pytest.fixture(scope="module")
def redis_port() -> Iterator[int]:
    with redis_server() as port:
        with closing(Connection(port)) as client:
            is_7_0 = b"redis_version:7.0." in client.call("INFO server").text
        require(is_7_0, "Redis 7.0: other versions word errors and numbers differently")
        yield port


@pytest.fixture(scope="module")
def ports(redis_port: int, flo_port: int) -> Ports:
    return Ports(redis_port, flo_port)


@pytest.fixture(params=(2, 3), ids=("RESP2", "RESP3"))
def protocol(request: pytest.FixtureRequest) -> int:
    return request.param


@pytest.fixture
def redis(redis_port: int) -> Iterator[Connection]:
    yield from _emptied(redis_port)


@pytest.fixture
def flo(flo_port: int) -> Iterator[Connection]:
    yield from _emptied(flo_port)


def _emptied(port: int) -> Iterator[Connection]:
    with closing(Connection(port)) as client:
        assert client.call("FLUSHALL").text == b"OK"
        yield client
