"""Learns which nodes a cluster has, and leads calls away from those that drain or leave.

A draining node's connection stays open: closing it would return what workers have leased over it.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress

from flo._rpc.pool_node import PING
from flo._rpc.router import REFRESH_INTERVAL_S, Router
from flo._rpc.transport import Channel
from flo.wire.messages.node import NodeList, NodeListRequest
from flo.wire.status import Reason, Refusal

CHECK_S = 1.0
IDLE_INTERVAL_S = 60.0
"""An unused client asks too, or all the nodes that it knows might be replaced meanwhile."""
_ANSWER_S = 1.0
_NEVER = 0
"""In place of the id of a node that does not know the request."""


class NodeDiscovery:
    """`move` makes the blocked calls on a channel try again."""

    def __init__(self, router: Router, move: Callable[[Channel], None]) -> None:
        self._router = router
        self._move = move
        self._ids: dict[Channel, int] = {}
        """Each node tells its own id, as the address of a channel may be any of its names."""
        self._draining: set[int] = set()
        self._turn = 0

    async def watch(self) -> None:
        """Runs forever."""
        router, clock = self._router, asyncio.get_running_loop().time
        asked_s, is_used = clock(), False
        while True:
            await asyncio.sleep(CHECK_S)
            channels = router.pool.channels
            self._ids = {each: node for each, node in self._ids.items() if each in channels}
            is_used = router.take_use() or is_used or any(each.unanswered for each in channels)
            is_due = clock() - asked_s >= (REFRESH_INTERVAL_S if is_used else IDLE_INTERVAL_S)
            asked = self._whom_to_ask(is_due=is_due)
            if asked:
                asked_s, is_used = clock(), False
                await asyncio.gather(*map(self._ask, asked))
            self._leave_draining()

    def _whom_to_ask(self, *, is_due: bool) -> list[Channel]:
        """The nodes that have not told their id, or else one in turn."""
        pool = self._router.pool
        channels = [each for each in pool.channels if each not in self._router.silent]
        new = [each for each in channels if each not in self._ids]
        if new and (is_due or pool.has_others):
            return new
        able = [each for each in channels if self._ids.get(each) != _NEVER]
        if not (is_due and able):
            return []
        self._turn += 1
        return [able[self._turn % len(able)]]

    async def _ask(self, channel: Channel) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(_ANSWER_S):
                reply = await channel.send(NodeListRequest(), PING)
            if isinstance(reply, NodeList):
                self._ids[channel] = reply.node_id
                self._draining = {row.node_id for row in reply.nodes if row.is_draining}
                self._router.learn_nodes(row.address for row in reply.nodes)
            elif isinstance(reply, Refusal) and reply.reason is Reason.UNKNOWN_OP:
                self._ids[channel] = _NEVER

    def _leave_draining(self) -> None:
        router = self._router
        draining = {each for each, node in self._ids.items() if node in self._draining}
        router.set_draining(draining)
        if not draining:
            return
        if router.preferred():
            for channel in draining:
                self._move(channel)
        else:
            router.pool.connect_all()
