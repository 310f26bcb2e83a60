"""Fixtures for the tests of programs that use Flo; pytest finds them once Flo is installed.

Example:
    async def test_an_order_is_kept(flo_cluster, flo_namespace):
        async with flo_cluster.client(flo_namespace) as client:
            await client.kv.put("order:7", b"paid")
"""

from typing import TYPE_CHECKING
from uuid import uuid4

import pytest

if TYPE_CHECKING:
    from collections.abc import Iterator

    from cluster.testing import ClockedNode, EmbeddedCluster


@pytest.fixture(scope="session")
def flo_cluster() -> "Iterator[EmbeddedCluster]":
    """A real three-node cluster on this machine, for the whole test session.

    `.endpoints` is the address for clients; `.client(namespace)` creates one, for use with `async
    with`; `.stop_node(2)` and `.start_node(2)` stop and restart a node. With pytest-xdist, each
    worker has its own cluster.
    """
    # Import here: every run of pytest loads this plugin, even in projects without Flo tests.
    from flo._util.server_check import check_server

    check_server()
    from cluster.testing import EmbeddedCluster

    with EmbeddedCluster() as cluster:
        yield cluster


@pytest.fixture
def flo_node() -> "ClockedNode":
    """A new node with a clock that tests can advance. Start it with `async with flo_node:`.

    `.serve(app)` starts a worker, `.client()` is a connected client, and `await
    .clock.advance("3d")` lets three days pass.
    """
    from flo._util.server_check import check_server

    check_server()
    from cluster.testing import ClockedNode

    return ClockedNode()


@pytest.fixture
def flo_namespace() -> str:
    """A namespace that no other test uses, so that tests do not see each other's keys."""
    return f"test-{uuid4().hex}"
