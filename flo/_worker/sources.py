"""Where workers take their work from: a queue, or a stream as a consumer of a group."""

import asyncio
from collections import deque
from collections.abc import Container, Sequence
from contextlib import suppress
from itertools import groupby
from typing import TYPE_CHECKING, cast

from flo._rpc.observer import ClientEvent, MessageHandled, RecordHandled
from flo._worker.acks import DeliveryReport, Key
from flo._worker.inflight import FetchedDelivery
from flo._worker.leases import LEASE_MS
from flo.exceptions import BadRequestError, UnauthorizedError
from flo.queue_types import Delivery, DequeueOptions
from flo.stream_types import FIRST_ID, StreamGroupReadOptions, StreamID, StreamRecord
from flo.wire.admin.export import unpack_rows
from flo.wire.limits import QUEUE_COUNT_MAX
from flo.wire.messages import export
from flo.wire.messages.group import KEY_LANES_FROM
from flo.wire.messages.outcomes import DeliveryOutcome
from flo.worker_types import QueueContext, QueueWorkerOptions, StreamContext, StreamWorkerOptions

if TYPE_CHECKING:
    from flo.client import FloClient

RECOVER_INTERVAL_S = 30.0
"""How often a worker reads the attempt limit, and looks for its or a dead worker's lost records."""


class QueueSource:
    """Implements `DeliverySource` for a queue."""

    is_leased = True
    has_keys = False
    attempts = 0

    def __init__(self, client: "FloClient", config: QueueWorkerOptions) -> None:
        self._client = client
        self._config = config
        self.acknowledger = client.queue._acknowledger(config.queue, None)
        self.takes_ahead = True

    async def begin(self) -> None:
        info = await self._client.queue.info(self._config.queue)
        self.takes_ahead = info.delivery is not Delivery.CONSUME
        # No queue request returns `max_attempts`, but the queue's row of an export does.
        caller, (space, name) = self.acknowledger.caller(), self.acknowledger.where
        kind, home = export.ExportRowKind.QUEUE.value, caller.partition_of(space, name)
        read = export.ExportRead(home, 1 | export.KNOWS_ALL, space, name, (kind, space, name[:-1]))
        with suppress(BadRequestError, UnauthorizedError):  # Then refusals postpone the work.
            page = cast(export.ExportPage, await caller.call(read, partition=home))
            if (rows := unpack_rows(page.rows)) and rows[0][: export.ROW_NAMES_END] == (
                kind,
                space,
                name,
            ):
                self.attempts = cast(int, rows[0][export.QUEUE_MAX_ATTEMPTS_AT])
        self._read_at_s = asyncio.get_running_loop().time()

    async def take(
        self, count: int, _in_flight: Container[Key], _free_keys: bool
    ) -> Sequence[FetchedDelivery]:
        if asyncio.get_running_loop().time() - self._read_at_s > RECOVER_INTERVAL_S:
            await self.begin()
        queue, namespace = self._config.queue, self._client.namespace
        options = DequeueOptions(block_ms=self._config.block_ms, visibility_ms=LEASE_MS)
        found = await self._client.queue._take(
            queue,
            min(count, QUEUE_COUNT_MAX),
            options,
            returns=self._config.return_on_disconnect,
        )
        return [
            FetchedDelivery(message.seq, QueueContext(message, namespace, queue))
            for message in found.messages
        ]

    async def leave(self, _in_flight: Container[Key]) -> None:
        pass

    def event(self, key: Key, duration_ms: float, error: Exception | None) -> ClientEvent:
        assert isinstance(key, int)
        return MessageHandled(self._config.queue, key, duration_ms, error)


class StreamSource:
    """Implements `DeliverySource` for one stream of a worker."""

    # The group's own timeout counts until the first renewal.
    is_leased = False
    takes_ahead = True
    attempts = 0

    def __init__(self, client: "FloClient", config: StreamWorkerOptions, stream: str) -> None:
        self._client = client
        self._config = config
        self._place = (stream, config.group, config.consumer)
        self.acknowledger = client.stream._group_acknowledger(*self._place, None)
        self.has_keys = False
        self._is_member = False
        self._recovered_at_s = 0.0
        self._missed: deque[list[StreamID]] = deque()
        """What was delivered to this consumer and is not in flight, in runs without such
        between."""
        self._idle_from: StreamID | None = None
        """Where to continue with taking over from others."""

    async def begin(self) -> None:
        await self._client.stream.group_join(*self._place)
        self._is_member = True
        self._recovered_at_s = 0.0

    async def take(
        self, count: int, in_flight: Container[Key], free_keys: bool
    ) -> Sequence[FetchedDelivery]:
        now = asyncio.get_running_loop().time()
        if not self._recovered_at_s or now - self._recovered_at_s > RECOVER_INTERVAL_S:
            self.attempts = (await self._client.stream.group_info(*self._place[:2])).max_deliver
            if self._config.redeliver_pending_on_reconnect:
                self._missed = deque(await self._find_missed(in_flight))
            self._idle_from = FIRST_ID if self._config.claim_min_idle_ms else None
            self._recovered_at_s = now
        if self._missed:
            return await self._claim_missed(count)
        if self._idle_from is not None:
            return await self._claim_idle(self._idle_from, count)
        options = StreamGroupReadOptions(count=count, block_ms=self._config.block_ms)
        returns = self._config.return_on_disconnect
        # If this worker died before its first renewal, the group's timeout would count.
        found = await self._client.stream._group_take(
            self._place, options, returns=returns, expires=not returns, free_keys=free_keys
        )
        return self._taken(found.records)

    async def leave(self, in_flight: Container[Key]) -> None:
        if not self._is_member:
            return
        self._is_member = False
        missed = [each for run in await self._find_missed(in_flight) for each in run]
        if missed:
            await self.acknowledger.report(
                [DeliveryReport(each, DeliveryOutcome.UNSEEN) for each in missed]
            )
        await self._client.stream.group_leave(*self._place)

    def event(self, key: Key, duration_ms: float, error: Exception | None) -> ClientEvent:
        assert isinstance(key, StreamID)
        stream, group, _ = self._place
        return RecordHandled(stream, group, key, duration_ms, error)

    async def _find_missed(self, in_flight: Container[Key]) -> list[list[StreamID]]:
        pending = await self._client.stream.group_pending(*self._place)
        runs = groupby((entry.id for entry in pending), in_flight.__contains__)
        return [list(run) for is_in_flight, run in runs if not is_in_flight]

    async def _claim_missed(self, count: int) -> list[FetchedDelivery]:
        """Asks for these once more, and for nothing that is in flight."""
        run = self._missed[0]
        some = min(count, len(run))
        claimed = await self._client.stream.group_claim(*self._place, 0, run[0], some)
        if not (claimed.records or claimed.done) and claimed.next_cursor == run[0]:
            return []  # The group is being converted to level 20, which each claim advances.
        del run[:some]
        if not run:
            self._missed.popleft()
        return self._taken(claimed.records)

    async def _claim_idle(self, start: StreamID, count: int) -> list[FetchedDelivery]:
        min_idle_ms = self._config.claim_min_idle_ms
        claimed = await self._client.stream.group_claim(*self._place, min_idle_ms, start, count)
        self._idle_from = None if claimed.done else claimed.next_cursor
        return self._taken(claimed.records)

    def _taken(self, records: list[StreamRecord]) -> list[FetchedDelivery]:
        namespace = self._client.namespace
        if not self.has_keys:
            self.has_keys = any((each.lane or 0) >= KEY_LANES_FROM for each in records)
        return [
            FetchedDelivery(each.id, StreamContext(each, namespace, *self._place), each.lane)
            for each in records
        ]
