from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.integration.monitor.watched import Watched


@pytest.fixture(autouse=True)
def often(monkeypatch: pytest.MonkeyPatch) -> None:
    """Nodes look at themselves, and tell each other, many times a second."""
    monkeypatch.setattr("cluster.monitor.monitor.LOOK_EVERY_S", 0.05)
    monkeypatch.setattr("cluster.upkeep.reports._EVERY_S", 0.1)


@pytest.fixture
async def one(tmp_path: Path) -> AsyncIterator[Watched]:
    """A node alone, not started yet."""
    async with Watched(tmp_path, 1) as nodes:
        yield nodes


@pytest.fixture
async def three(tmp_path: Path) -> AsyncIterator[Watched]:
    """Three nodes, ready. Node 4 can join them."""
    async with Watched(tmp_path, 3, joining=1) as nodes:
        await nodes.start(1, 2, 3)
        await nodes.ready()
        yield nodes


@pytest.fixture
def soon(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("cluster.monitor.work.PASS_EVERY_S", 0.05)
    monkeypatch.setattr("cluster.monitor.work_scan.UNSERVED_S", 0.1)
