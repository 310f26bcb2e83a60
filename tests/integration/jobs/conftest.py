from asyncio import to_thread
from contextlib import AsyncExitStack
from uuid import uuid4

import pytest
import redis.asyncio

import flo.sync
from flo.jobs import flo_driver, redis_driver
from tests.support.redis_server import redis_server
from tests.support.stable_clusters import StableEmbeddedCluster


def pytest_itemcollected(item):
    if hasattr(item, "callspec") and item.callspec.params.get("setup", "").startswith("redis"):
        item.add_marker("extended")


@pytest.fixture(scope="module")
def flo_port():
    with StableEmbeddedCluster() as nodes:
        yield int(nodes.endpoints.rpartition(":")[2])


@pytest.fixture(scope="module")
def redis_port():
    with redis_server() as port:
        yield port


@pytest.fixture(params=["flo native", "redis async"])
def setup(request):
    """The server, and words that describe the client."""
    return request.param


@pytest.fixture
def port(request, setup):
    return request.getfixturevalue(f"{setup.split()[0]}_port")


@pytest.fixture
def prefix():
    return uuid4().hex


@pytest.fixture
def raw(port):
    with redis.Redis("127.0.0.1", port, db=2) as client:
        yield client


@pytest.fixture
async def driver(setup, port, prefix):
    async with AsyncExitStack() as stack:
        if "native" not in setup:
            options = {
                "host": "127.0.0.1",
                "port": port,
                "db": 2,
                "protocol": 3 if "resp3" in setup else 2,
                "decode_responses": "text" in setup,
            }
            if "blocking" in setup:
                client = stack.enter_context(redis.Redis(**options))
            else:
                client = await stack.enter_async_context(redis.asyncio.Redis(**options))
            yield redis_driver(client, prefix=prefix)
            return
        if "blocking" in setup:
            client = flo.sync.FloClient(f"127.0.0.1:{port}")
            await to_thread(client.connect)
            stack.push_async_callback(to_thread, client.close)
        else:
            client = await stack.enter_async_context(flo.FloClient(f"127.0.0.1:{port}"))
        yield flo_driver(client, 2, prefix=prefix)
