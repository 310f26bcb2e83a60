"""Lets the overdue waits of one namespace and partition time out, once their events are delivered.

A round awaits only requests of the gateway and `catch_up`, so that a simulation can drive it.
"""

import asyncio
from collections.abc import Awaitable, Callable

from flo.functions._store import system_keys as system
from flo.functions._store.events import WHOLE
from flo.functions._store.followers import position_of
from flo.functions._store.gateway import Gateway
from flo.wire.messages import engine as wire
from flo.wire.messages.event_keys import OVERDUE, overdue_of
from flo.wire.messages.run_ids import slot_of_id
from flo.wire.messages.stream import StreamId
from flo.wire.routing import partition_of_slot


class FollowerProgress:
    """How far the follower of the events is, which it stores only now and then."""

    def __init__(self) -> None:
        self._cursor = self._reached = b""
        self._empty_rounds = 0
        self._has_changed = asyncio.Event()

    def note(self, cursor: bytes, *, had_records: bool) -> None:
        """After each round, when all effects up to the cursor are stored."""
        self._cursor = cursor
        self._empty_rounds += not had_records
        self._has_changed.set()

    async def reach(self, cursor: bytes) -> None:
        if cursor == self._reached:
            return
        # The last record may have been trimmed. Then a read that has begun since finds nothing.
        enough = self._empty_rounds + 2
        while self._cursor < cursor and self._empty_rounds < enough:
            self._has_changed.clear()
            await self._has_changed.wait()
        self._reached = cursor


class OverdueWaits:
    """`catch_up` returns when the events are delivered up to a cursor."""

    def __init__(
        self, gateway: Gateway, partition: int, catch_up: Callable[[bytes], Awaitable[None]]
    ) -> None:
        self._gateway = gateway
        self._partition = partition
        self._catch_up = catch_up
        self._seen: int | None = None

    async def round(self, wait_ms: int = 0) -> None:
        """Answers the next overdue runs, for which it waits so long."""
        gateway, slot = self._gateway, self._partition
        body = wire.SystemKeysRead(gateway.namespace, slot, OVERDUE, limit=system.WRITES_MAX)
        body = body._replace(seen=self._seen, wait_ms=wait_ms)
        page: wire.SystemKeyPage = await gateway.ask(body, slot, wait_ms)
        if page.rows:
            # The end is read after the keys, so it lies behind every event from before their times.
            await self._catch_up(await gateway.events.end() + b":" + WHOLE)
            keys = [row.key for row in page.rows]
            deletes = tuple([wire.SystemKeyChange(key, None) for key in keys])
            answers = tuple([each for key in keys if (each := self._answer(key))])
            await system.commit(gateway, slot, {}, deletes, answers)
        if page.digest is not None:
            self._seen = page.digest

    def _answer(self, key: bytes) -> wire.RunDeliverEvent | None:
        if (overdue := overdue_of(key)) is None:
            return None
        at_ms, run = overdue
        # An import writes the keys to every partition.
        if partition_of_slot(slot_of_id(run), self._gateway.partition_count) != self._partition:
            return None
        position = position_of(StreamId(at_ms, 0))
        return wire.RunDeliverEvent(self._gateway.namespace, run, 0, position, b"")
