from collections.abc import AsyncIterator

import pytest

from cluster.testing import ClockedNode
from flo import App, FloClient


@pytest.fixture
async def node() -> AsyncIterator[ClockedNode]:
    async with ClockedNode() as node:
        yield node


@pytest.fixture
async def client(node: ClockedNode) -> FloClient:
    return node.client()


@pytest.fixture
def edition() -> int:
    return 2


@pytest.fixture
def app(edition: int) -> App:
    return App(edition=edition)
