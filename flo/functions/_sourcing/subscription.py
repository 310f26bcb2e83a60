"""The events that fit a pattern, as they happen."""

from collections import deque
from types import TracebackType

from flo._validation.checks import within
from flo.exceptions import ValidationError
from flo.functions._sourcing.log import EventLogReader, event_of, id_of
from flo.functions._sourcing.subscribing import REPLAY_MAX, RunTopicKeepalive, TopicFilter, start_of
from flo.functions._store.gateway import Gateway
from flo.functions.event_types import Event
from flo.functions.upcasters import Upcasters, checked_upcasters
from flo.wire.messages.stream import StreamId, StreamRecord


class Subscription:
    """An async iterator of events from `client.subscribe`, for one reader at a time.

    It starts when its block is entered, or else at the first read, and ends only when the block
    exits. It survives outages, and a cancelled read loses no event.

    Example:
        async with client.subscribe("order.*") as orders:
            await client.emit("order.placed", {"id": 7})
            async for event in orders:
                print(event.name)  # order.placed
                break
    """

    def __init__(
        self,
        gateway: Gateway,
        pattern: str,
        replay: int,
        after: int | None,
        *,
        upcasters: Upcasters | None = None,
    ) -> None:
        self._upcasters = checked_upcasters(upcasters)
        self._choice = TopicFilter(pattern)
        self._choice.check_is_in_log()
        self._replay = within("replay", replay, 0, REPLAY_MAX)
        if replay and after is not None:
            raise ValidationError("pass either replay or after, not both")
        self._position: StreamId | None = (
            None if after is None else id_of(within("after", after, 0, 1 << 53))
        )
        self._gateway = gateway
        self._announcer = RunTopicKeepalive(gateway, self._choice)
        self._log: EventLogReader | None = None
        self._ready: deque[StreamRecord] = deque()
        self._is_closed = False

    async def __aenter__(self) -> "Subscription":
        await self._begin()
        self._is_closed = False
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self._is_closed = True
        self._announcer.close()

    def __aiter__(self) -> "Subscription":
        return self

    async def __anext__(self) -> Event:
        while not self._is_closed:
            if self._ready:
                event = event_of(self._ready[0])
                event = event and self._upcasters.apply(event)
                self._ready.popleft()
                if event:
                    return event
                continue
            log, position = await self._begin()
            self._announcer.renew()
            # A second reader may have taken the same page meanwhile.
            if (records := await log.wait(position)) and self._position == position:
                self._ready += await self._choice.pick(records)
                self._position = records[-1].id
        raise StopAsyncIteration

    async def _begin(self) -> tuple[EventLogReader, StreamId]:
        if self._log is None or self._position is None:
            log = EventLogReader(self._gateway, self._choice.stream)
            if self._position is None:
                self._position = await self._gateway.persist(
                    lambda: start_of(log, self._choice.pick, self._replay)
                )
            await self._announcer.begin()
            self._log = log
        return self._log, self._position
