"""Every asynchronous test here runs on asyncio's event loop and on uvloop."""

import asyncio
from collections.abc import Callable, Mapping

import pytest
import uvloop

from tests.unit.node.run_kit import Runs


def pytest_asyncio_loop_factories(
    config: pytest.Config, item: pytest.Item
) -> Mapping[str, Callable[[], asyncio.AbstractEventLoop]]:
    del config, item
    return {"asyncio": asyncio.new_event_loop, "uvloop": uvloop.new_event_loop}


@pytest.fixture
def runs():
    """A cluster with the function `f`; its rows must agree at the end."""
    runs = Runs()
    runs.define()
    yield runs
    runs.audit()
