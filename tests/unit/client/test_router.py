"""When a client asks for the partition table."""

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, cast

import pytest

from flo._rpc.router import REFRESH_INTERVAL_S, Router
from flo.wire.messages.core import PartitionTable
from tests.unit.client.clock import Clock

if TYPE_CHECKING:
    from flo._rpc.pool import NodeConnectionPool


class NoPool:
    """Connects to nothing."""

    stays = False

    def any_channel(self, avoid: object = None) -> None:
        return None


async def test_a_client_that_is_not_used_stops_asking(monkeypatch: pytest.MonkeyPatch) -> None:
    clock = Clock(monkeypatch)
    router = Router(lambda: None)
    router.attach(cast("NodeConnectionPool", NoPool()))
    asked = 0

    async def fetch() -> PartitionTable:
        nonlocal asked
        asked += 1
        router.channel(None)  # The question itself needs a connection too.
        return PartitionTable(1, ())

    asking = asyncio.create_task(router.keep_fresh(fetch))
    for uses in (1, 2):
        router.channel(None)
        for _ in range(10):
            await clock.advance(REFRESH_INTERVAL_S)
        assert asked == uses
    asking.cancel()
    with suppress(asyncio.CancelledError):
        await asking
