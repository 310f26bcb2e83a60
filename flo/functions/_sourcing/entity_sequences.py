"""Finds the sequences of a client's appends, which their commits do not answer.

The appends that are in progress at once share their reads of the log, so each record is read once.
"""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager

from flo.functions._sourcing.log import START, EventLogReader, id_in, sequence_of
from flo.functions._store.gateway import Gateway
from flo.wire.messages.engine_terms import EVENTS


class EventSequenceLookup:
    def __init__(self, gateway: Gateway) -> None:
        self._log = EventLogReader(gateway, EVENTS)
        self._lock = asyncio.Lock()
        self._position = START
        """No wanted record that is still missing lies before it."""
        self._wanted: dict[bytes, int] = {}

    async def prepare(self) -> None:
        """Call it right before `wanting`."""
        if not self._wanted:
            last = (await self._log.info()).last
            if not self._wanted:
                self._position = last

    @contextmanager
    def wanting(self, event_id: str) -> Iterator[None]:
        """Commit the event within the block."""
        self._wanted[event_id.encode()] = 0
        try:
            yield
        finally:
            del self._wanted[event_id.encode()]

    async def of(self, event_id: str) -> int:
        """0 if somebody has trimmed it from the log."""
        wanted, key = self._wanted, event_id.encode()
        async with self._lock:
            while not wanted[key] and (records := await self._log.read(self._position)):
                for record in records:
                    if (found := id_in(record)) in wanted:
                        wanted[found] = sequence_of(record.id)
                self._position = records[-1].id
        return wanted[key]
