"""Leads calls around a node that has fallen silent, long before the pool gives it up.

The node's connection stays open: closing it would return what workers have leased over it. So a
wrong guess costs little. The calls reach the node through another one, and sessions keep writes
from running twice.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress

from flo._rpc.pool_node import PING
from flo._rpc.router import Router
from flo._rpc.transport import Channel, Reply
from flo._util.tasks import TaskOwner
from flo.wire.messages.core import PartitionTable, PartitionTableRequest, Ping

CHECK_S = 0.15
LATE_S = 0.1
"""A node that owes answers and sends nothing for so long gets a ping."""
PING_WAIT_S = 0.2
"""It is silent if it answers nothing within this time and a round trip, nor until another node has
answered."""
ROUND_TRIP_MAX_S = 0.5
"""A longer round trip was probably measured while the node was paused."""
_CONNECT_S = 0.02


class FailoverMonitor:
    """`move` makes the calls that wait on a channel try again. Requests pay nothing for this: one
    timer looks at all channels."""

    def __init__(self, router: Router, tasks: TaskOwner, move: Callable[[Channel], None]) -> None:
        self._router = router
        self._tasks = tasks
        self._move = move
        self._asked: set[Channel] = set()

    async def watch(self) -> None:
        """Runs forever."""
        loop = asyncio.get_running_loop()
        while True:
            await asyncio.sleep(CHECK_S)
            now = loop.time()
            for channel in self._router.pool.channels:
                is_late = channel.overdue_s(now) > LATE_S and channel not in self._asked
                if is_late and self._router.pool.has_others and self._tasks.is_open:
                    self._asked.add(channel)
                    self._tasks.spawn(self._ask(channel), f"flo failover {channel.endpoint}")

    async def _ask(self, late: Channel) -> None:
        """Returns when the node has answered a ping, or its channel has closed."""
        clock = asyncio.get_running_loop().time
        asked_s, led = clock(), self._router.leads(late)
        pong, wait_s = late.send(Ping(), PING), PING_WAIT_S + self._round_trip_s(late)
        try:
            while not (await asyncio.wait((pong,), timeout=wait_s))[0]:
                if late in self._router.silent:
                    continue
                has_choice = await self._learn_from_others(late)
                now = clock()
                if pong.done() or late.overdue_s(now) < now - asked_s:
                    return
                # Behind much data a ping tells nothing, but the other nodes do if they elect.
                if has_choice and (late.answers_soon or (led and not self._router.leads(late))):
                    self._router.avoid(late)
                    self._move(late)
        finally:
            self._asked.discard(late)
            self._router.trust(late)

    def _round_trip_s(self, channel: Channel) -> float:
        return min(self._router.pool.round_trip_s(channel), ROUND_TRIP_MAX_S)

    async def _learn_from_others(self, late: Channel) -> bool:
        """Whether another node has answered. If none does, the network may be slow."""
        pool = self._router.pool
        if len(pool.channels) == 1:
            pool.connect_all()
            await asyncio.sleep(_CONNECT_S)
        others = [each for each in pool.channels if each is not late]
        asked = [each.send(PartitionTableRequest(), PING) for each in others]
        nearest_s = min(map(self._round_trip_s, others), default=0.0)
        table = await _first_table(asked, 2 * PING_WAIT_S + nearest_s)
        if table is not None:
            self._router.learn(table)
        return table is not None


async def _first_table(
    asked: "list[asyncio.Future[Reply]]", wait_s: float
) -> PartitionTable | None:
    with suppress(TimeoutError):
        for each in asyncio.as_completed(asked, timeout=wait_s):
            if isinstance(reply := await each, PartitionTable):
                return reply
    return None
