"""The events that fit a pattern, as they happen."""

import asyncio
from collections import deque
from functools import partial
from types import TracebackType

from flo._validation.checks import within
from flo.argument_types import Duration
from flo.exceptions import NotConnectedError, ValidationError
from flo.functions._sourcing import groups
from flo.functions._sourcing.group_member import GroupMember
from flo.functions._sourcing.log import EventLogReader, event_of, id_of
from flo.functions._sourcing.selection import TopicSelector
from flo.functions._sourcing.subscribing import REPLAY_MAX, RunTopicKeepalive, start_of
from flo.functions._store.arguments import span_ms
from flo.functions._store.gateway import Gateway
from flo.functions.event_types import Event
from flo.functions.upcasters import Upcasters, checked_upcasters
from flo.wire.messages.outcomes import DeliveryOutcome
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

    _member: GroupMember | None = None

    def __init__(
        self,
        gateway: Gateway,
        pattern: str,
        replay: int,
        after: int | None,
        *,
        filter: str = "",
        group: str | None = None,
        upcasters: Upcasters | None = None,
    ) -> None:
        self._upcasters = checked_upcasters(upcasters)
        self._selection = TopicSelector(pattern, filter)
        self._choice = self._selection.choice
        self._group = None if group is None else groups.key_of(group)
        if group is not None and after is not None:
            raise ValidationError("a group keeps its own position: omit after")
        self._joining = asyncio.Lock()
        self._choice.warn_unless_in_log()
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
        await (self._begin() if self._group is None else self._join(self._group))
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
        member, self._member = self._member, None
        if member is not None:
            await member.give_back(error)

    def __del__(self) -> None:
        if self._member is not None:  # It was read without a block, and would renew for ever.
            self._member.abandon()

    def __aiter__(self) -> "Subscription":
        return self

    async def __anext__(self) -> Event:
        if self._group is not None and not self._is_closed:
            if taken := await (await self._join(self._group)).next():
                return self._upcasters.apply(taken)
            if self._member is not None:
                self._member = None
                raise NotConnectedError("the client was closed, so its member has left the group")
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
            picked = await self._selection.pick(records := await log.wait(position))
            # A second reader may have taken the same page meanwhile.
            if records and self._position == position:
                self._ready += picked
                self._position = records[-1].id
        raise StopAsyncIteration

    async def ack(self, event: Event) -> bool:
        """Tells the group that an event is handled, so that it is not delivered again.

        Args:
            event: An event that this subscription has delivered.

        Returns:
            False if the event was answered before, or has been redelivered meanwhile.

        Raises:
            ValidationError: The subscription has no group.

        Example:
            async with client.subscribe("topic:mail.*", group="senders") as mails:
                await client.publish("mail.welcome", {"to": "ada"})
                async for event in mails:
                    print(await mails.ack(event))  # True
                    break
        """
        return await self._settle(event, DeliveryOutcome.DONE)

    async def nack(
        self, event: Event, *, delay: Duration | None = None, to_dlq: bool = False
    ) -> bool:
        """Gives an event back to the group. After its last attempt it becomes a dead letter.

        Args:
            event: An event that this subscription has delivered.
            delay: Seconds until the redelivery, up to a day. Default: a backoff that doubles from
                1 s to 5 min.
            to_dlq: Make it a dead letter at once.

        Returns:
            False if the event was answered before, or has been redelivered meanwhile.

        Raises:
            ValidationError: An argument is invalid, or the subscription has no group.

        Example:
            async with client.subscribe("topic:sms.*", group="texters") as texts:
                await client.publish("sms.code", {"to": "ada"})
                async for event in texts:
                    await texts.nack(event, delay="30s")
                    break
        """
        ms = None if delay is None else span_ms("delay", delay)
        if ms is not None and (to_dlq or ms > groups.DELAY_MS_MAX):
            raise ValidationError(f"delay of {delay!r}: at most a day, and none with to_dlq")
        outcome = DeliveryOutcome.DEAD if to_dlq else DeliveryOutcome.FAILED
        return await self._settle(event, outcome, ms)

    async def _settle(self, event: object, outcome: DeliveryOutcome, ms: int | None = None) -> bool:
        if self._group is None:
            raise ValidationError("only a group keeps acknowledgements: subscribe with group=")
        if not isinstance(event, Event):
            raise ValidationError(f"invalid event {event!r:.80}: pass the delivered Event")
        return self._member is not None and await self._member.settle(event, outcome, ms)

    async def _join(self, key: bytes) -> GroupMember:
        async with self._joining:
            if self._member is None:
                gateway = self._gateway
                settings = {"pattern": self._choice.text, "filter_expr": self._selection.filter}
                find = partial(groups.for_member, gateway, groups.in_background, key, settings)
                member = GroupMember(gateway, await gateway.persist(partial(find, self._replay)))
                await member.join()
                self._member = member
            return self._member

    async def _begin(self) -> tuple[EventLogReader, StreamId]:
        if self._log is None or self._position is None:
            log = EventLogReader(self._gateway, self._choice.stream)
            if self._position is None:
                self._position = await self._gateway.persist(
                    lambda: start_of(log, self._selection.pick, self._replay)
                )
            await self._announcer.begin()
            self._log = log
        return self._log, self._position
