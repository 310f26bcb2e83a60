"""One subscription, whichever protocol carries it."""

import asyncio
from collections import deque
from collections.abc import AsyncGenerator, Callable, Coroutine
from contextlib import AsyncExitStack, aclosing
from functools import partial
from hashlib import blake2b
from os import urandom
from time import monotonic
from typing import NamedTuple

from cluster.engine.ironflow.calls import Call, Message, StreamBatch, invalid
from cluster.engine.ironflow.pubsub.acks import Ack, AckingSubscriber, UnackedEvent
from cluster.engine.ironflow.pubsub.deliveries import (
    DeliveryFormat,
    RecordPage,
    RecordPageCache,
)
from cluster.engine.ironflow.pubsub.members import Member, check_right
from cluster.engine.ironflow.topic_counts import Subscriber, present
from cluster.engine.ironflow.topic_log import TopicEventLog
from cluster.engine.ironflow.values import dump
from flo.functions._sourcing import groups
from flo.functions._sourcing.log import EventLogReader, id_of
from flo.functions._sourcing.selection import Delivery, TopicSelector
from flo.functions._sourcing.subscribing import REPLAY_MAX, RunTopicKeepalive, start_of
from flo.functions._store.topics import PUBLISHED, TOPICS

_IDLE_S = 60


class SubscribeOptions(NamedTuple):
    """As `SubscribeOptions` names them."""

    replay: int = 0
    start_after_sequence: int | None = None
    include_metadata: bool = False
    filter: str = ""
    namespace: str = ""
    consumer_group: str = ""
    ack_mode: str = ""


class Subscription:
    """`is_socket` says that its acknowledgements come on its own connection."""

    def __init__(
        self,
        call: Call,
        pattern: str,
        options: SubscribeOptions,
        shape: Callable[[DeliveryFormat, Delivery], Message],
        *,
        is_socket: bool = False,
    ) -> None:
        """Raises ApiError and ValidationError."""
        _check(options)
        if options.consumer_group:
            check_right(call)
        self._call = call
        self._options = options
        self._is_socket = is_socket
        self._selection = TopicSelector(pattern, options.filter)
        # The same after a reconnect, which changes only where it begins.
        same = dump([pattern, *options._replace(replay=0, start_after_sequence=None)])
        self.id = "sub_" + blake2b(same, digest_size=8).hexdigest()
        self._form = DeliveryFormat(
            shape, self.id, call.gateway.namespace.decode(), options.include_metadata
        )
        self.holder: AckingSubscriber | None = None

    def batches(self) -> AsyncGenerator[StreamBatch, None]:
        """The first is empty, and says that the subscription has begun."""
        return self._of_group() if self._options.consumer_group else self._of_log()

    def _hold(self, holder: AckingSubscriber) -> None:
        self.holder = holder
        if not self._is_socket:  # AckEvent finds the holder by this id.
            self._form = self._form._replace(subscription_id=holder.id)

    async def _of_group(self) -> AsyncGenerator[StreamBatch, None]:
        is_manual = self._options.ack_mode == "manual"
        group = await self._call.gateway.persist(self._group)
        member = Member(self._call, group, is_manual=is_manual, gets_notes=not self._is_socket)
        self._hold(member)
        async with aclosing(member.deliveries()) as deliveries:
            async for found in deliveries:
                yield self._form.batch(found)

    async def _group(self) -> groups.ConsumerGroup:
        call, options = self._call, self._options
        key = groups.key_of(options.consumer_group, options.namespace or groups.DEFAULT_NAMESPACE)
        settings = {"pattern": self._selection.choice.text, "filter_expr": options.filter}
        if options.ack_mode not in ("", "unspecified"):
            settings["ack_mode"] = options.ack_mode
        return await groups.for_member(call.gateway, call.site.spawn, key, settings, options.replay)

    async def _of_log(self) -> AsyncGenerator[StreamBatch, None]:
        call, selection, pages = self._call, self._selection, self._call.site.part(RecordPageCache)
        log = EventLogReader(call.gateway, selection.choice.stream)
        announcer = RunTopicKeepalive(call.gateway, selection.choice)
        subscriber = await call.gateway.persist(partial(self._begin, log))

        async def read() -> RecordPage:
            announcer.renew()
            return await pages.after(log, subscriber.position)

        async with AsyncExitStack() as stack:
            stack.callback(announcer.close)
            await announcer.begin()
            stack.enter_context(pages.following(log))
            if selection.choice.prefix == PUBLISHED:
                await stack.enter_async_context(present(call, subscriber))
            if self._options.ack_mode == "manual":
                self._hold(window := _AckWindow(call, gets_notes=not self._is_socket))
                stack.enter_context(window.listed())
                yield StreamBatch(())
                found = window.deliveries(read, selection, subscriber)
                async for some in await stack.enter_async_context(aclosing(found)):
                    yield self._form.batch(some)
            yield StreamBatch(())
            while True:
                page = await read()
                if (batch := await page.batch(selection, self._form)).items:
                    yield batch
                if page.records:
                    subscriber.position = page.records[-1].id

    async def _begin(self, log: EventLogReader) -> Subscriber:
        options, selection = self._options, self._selection
        if log.stream == TOPICS:
            await TopicEventLog(self._call).keep()
        if options.start_after_sequence is not None:
            return Subscriber(selection.choice.rest, id_of(options.start_after_sequence))
        return Subscriber(
            selection.choice.rest, await start_of(log, selection.pick, options.replay)
        )


def _check(options: SubscribeOptions) -> None:
    after = options.start_after_sequence
    if not 0 <= options.replay <= REPLAY_MAX:
        raise invalid(
            f"invalid replay {options.replay}: expected 0 to {REPLAY_MAX}, or use "
            "start_after_sequence"
        )
    if after is not None and not 0 <= after < 1 << 64:
        raise invalid("start_after_sequence is out of range: pass an event's sequence number, or 0")
    if after is not None and options.replay:
        raise invalid("set either replay or start_after_sequence, not both")
    if after is not None and options.consumer_group:
        raise invalid("a consumer group tracks its own position: omit start_after_sequence")


class _AckWindow(AckingSubscriber):
    """Manual acknowledgement without a group. It ends with its connection, so memory will do."""

    def __init__(self, call: Call, *, gets_notes: bool) -> None:
        super().__init__(call, "sub_" + urandom(8).hex(), gets_notes=gets_notes)

    def take(self, ack: Ack) -> None:
        if (held := super().take(ack)) and ack.kind == "nak":
            self.held[ack.event_id] = UnackedEvent(held.delivery, monotonic() + ack.delay_ms / 1000)

    async def deliveries(
        self,
        read: Callable[[], Coroutine[None, None, RecordPage]],
        selection: TopicSelector,
        subscriber: Subscriber,
    ) -> AsyncGenerator[list[Delivery], None]:
        unsent: deque[Delivery] = deque()
        reading: asyncio.Task[RecordPage] | None = None
        try:
            while True:
                if reading is not None and reading.done():
                    page, reading = reading.result(), None
                    unsent += await page.select(selection)
                    subscriber.position = (
                        page.records[-1].id if page.records else subscriber.position
                    )
                await self.read_notes()
                if found := self._next(unsent):
                    yield found
                if reading is None and not unsent:
                    reading = asyncio.create_task(read())
                    reading.add_done_callback(lambda _: self.changed.set())
                now = monotonic()
                await self.pause(
                    min([each.due - now for each in self.held.values()], default=_IDLE_S)
                )
        finally:
            if reading is not None:
                reading.cancel()

    def _next(self, unsent: deque[Delivery]) -> list[Delivery]:
        """Those that are due again, and new ones as far as there is capacity."""
        now = monotonic()
        due = [each.delivery for each in self.held.values() if each.due <= now]
        found = [each._replace(attempt=each.attempt + 1) for each in due]
        room = groups.INFLIGHT_DEFAULT - len(self.held)
        found += [unsent.popleft() for _ in range(min(room, len(unsent)))]
        self.held |= {
            each.event_id: UnackedEvent(each, now + groups.WAIT_MS_DEFAULT / 1000) for each in found
        }
        return found
