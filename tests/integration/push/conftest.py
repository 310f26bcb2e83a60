import pytest

from cluster.testing import ClockedNode
from flo import App
from tests.integration.push.kit import Port


@pytest.fixture
async def node():
    async with ClockedNode() as node:
        yield node


@pytest.fixture
async def client(node):
    return node.client()


@pytest.fixture
def edition():
    return 2


@pytest.fixture
def app(edition):
    return App(edition=edition)


@pytest.fixture
def port():
    port = Port()
    with port.socket:
        yield port
