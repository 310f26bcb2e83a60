"""One subscription, whichever protocol carries it."""

import asyncio
from collections import deque
from collections.abc import AsyncGenerator, Callable
from contextlib import AsyncExitStack, aclosing
from functools import partial
from hashlib import blake2b
from os import urandom
from time import monotonic
from typing import NamedTuple

from cluster.engine.ironflow.calls import Call, Message, StreamBatch, invalid
from cluster.engine.ironflow.pubsub import config_topics, projection_topics
from cluster.engine.ironflow.pubsub.acks import Ack, AckingSubscriber, UnackedEvent
from cluster.engine.ironflow.pubsub.deliveries import (
    DeliveryFormat,
    ReadPage,
    RecordPage,
    RecordPageCache,
)
from cluster.engine.ironflow.pubsub.members import Member, check_right
from cluster.engine.ironflow.pubsub.run_topics import RunFollower, run_in
from cluster.engine.ironflow.topic_counts import Subscriber, present
from cluster.engine.ironflow.topic_log import TopicEventLog
from cluster.engine.ironflow.values import dump
from flo.functions._sourcing import groups
from flo.functions._sourcing.log import START, EventLogReader, id_of
from flo.functions._sourcing.selection import Delivery, TopicSelector
from flo.functions._sourcing.subscribing import (
    CONFIG_TOPICS,
    PROJECTION_TOPICS,
    REPLAY_MAX,
    RunTopicKeepalive,
    start_of,
)
from flo.functions._store.topics import PUBLISHED, TOPICS
from flo.wire.messages.stream import StreamId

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
        return self._of_group() if self._options.consumer_group else self._of_pages()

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

    async def _of_pages(self) -> AsyncGenerator[StreamBatch, None]:
        async with AsyncExitStack() as stack:
            read = await self._reader(stack)
            if self._options.ack_mode == "manual":
                self._hold(window := _AckWindow(self._call, gets_notes=not self._is_socket))
                stack.enter_context(window.listed())
                yield StreamBatch(())
                found = window.deliveries(read, self._selection)
                async for some in await stack.enter_async_context(aclosing(found)):
                    yield self._form.batch(some)
            yield StreamBatch(())
            while True:
                if (batch := await (await read()).batch(self._selection, self._form)).items:
                    yield batch

    async def _reader(self, stack: AsyncExitStack) -> ReadPage:
        call, options, choice = self._call, self._options, self._selection.choice
        if choice.text.startswith(CONFIG_TOPICS):
            return await config_topics.following(call, choice)
        if choice.text.startswith(PROJECTION_TOPICS):
            start = options.replay, options.start_after_sequence
            return await stack.enter_async_context(
                projection_topics.following(call, choice.text, *start)
            )
        return await self._log_reader(stack)

    async def _log_reader(self, stack: AsyncExitStack) -> ReadPage:
        call, choice, pages = (
            self._call,
            self._selection.choice,
            self._call.site.part(RecordPageCache),
        )
        log, run = EventLogReader(call.gateway, choice.stream), run_in(choice.text)
        follower = None if run is None else RunFollower(log, run)
        announcer = RunTopicKeepalive(call.gateway, choice)
        stack.callback(announcer.close)
        if follower is not None and self._options.replay:
            await announcer.begin()
            floor = await call.gateway.persist(follower.look_back)
            subscriber = await call.gateway.persist(partial(self._begin, log, floor))
        else:
            subscriber = await call.gateway.persist(partial(self._begin, log, START))
            await announcer.begin()
        position = subscriber.position
        stack.enter_context(pages.following((call.gateway.namespace, log.stream)))
        if choice.prefix == PUBLISHED:
            await stack.enter_async_context(present(call, subscriber))

        async def read() -> RecordPage:
            nonlocal position
            subscriber.position = position  # The page before has been sent.
            announcer.renew()
            after = partial(pages.after, log, position)
            page = await (after() if follower is None else follower.read(after, position))
            position = page.records[-1].id if page.records else position
            return page

        return read

    async def _begin(self, log: EventLogReader, floor: StreamId) -> Subscriber:
        options, selection = self._options, self._selection
        if log.stream == TOPICS:
            await TopicEventLog(self._call).keep()
        if options.start_after_sequence is not None:
            return Subscriber(selection.choice.rest, id_of(options.start_after_sequence))
        start = await start_of(log, selection.pick, options.replay, floor)
        return Subscriber(selection.choice.rest, start)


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
        self, read: ReadPage, selection: TopicSelector
    ) -> AsyncGenerator[list[Delivery], None]:
        unsent: deque[Delivery] = deque()
        reading: asyncio.Task[RecordPage] | None = None
        try:
            while True:
                if reading is not None and reading.done():
                    page, reading = reading.result(), None
                    unsent += await page.select(selection)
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
