"""A cluster, a browser and a tab for each module; a namespace for each test."""

from collections.abc import AsyncIterator, Iterator
from itertools import count

import pytest
import pytest_asyncio
from playwright.async_api import Browser

from cluster.testing import EmbeddedCluster
from flo import FloClient
from tests.support.browser import chromium
from tests.support.stable_clusters import StableEmbeddedCluster
from tests.web.console.console import Console, opened

_numbers = count()


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def browser() -> AsyncIterator[Browser]:
    async with chromium() as started:
        yield started


@pytest.fixture(scope="module")
def nodes() -> Iterator[EmbeddedCluster]:
    with StableEmbeddedCluster() as started:
        yield started


@pytest.fixture(scope="module")
def address(nodes: EmbeddedCluster) -> str:
    """That of node 1."""
    return nodes.endpoints.split(",")[0]


@pytest.fixture
def namespace() -> str:
    return f"test-{next(_numbers)}"


@pytest_asyncio.fixture(loop_scope="module")
async def client(nodes: EmbeddedCluster, namespace: str) -> AsyncIterator[FloClient]:
    async with nodes.client(namespace) as connected:
        yield connected


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def tab(browser: Browser, address: str) -> AsyncIterator[Console]:
    async with opened(browser, f"http://{address}/", "default") as console:
        yield console


@pytest_asyncio.fixture(loop_scope="module")
async def console(tab: Console, namespace: str) -> AsyncIterator[Console]:
    """A new tab would cost more than most tests. The log must be empty after each."""
    tab.namespace = namespace
    yield tab
    await tab.open("nowhere")
    await tab.shows("No such page")
    logged, tab.log[:] = list(tab.log), []
    assert logged == []
