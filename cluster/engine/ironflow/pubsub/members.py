"""A member of a consumer group.

Flo's group hands out every record of the stream, so a member acknowledges those that the pattern
does not choose. It holds no state that matters: what it has taken comes again after the ack wait.
"""

from collections.abc import AsyncGenerator, Sequence
from contextlib import suppress
from functools import partial
from os import urandom
from time import monotonic
from typing import Any

from cluster.engine.ironflow.calls import ApiError, Call, not_found
from cluster.engine.ironflow.pubsub import groups
from cluster.engine.ironflow.pubsub.acks import Ack, AckingSubscriber, UnackedEvent
from cluster.engine.ironflow.pubsub.deliveries import Delivery, RecordPage, TopicSelector
from flo.exceptions import FloError, NotFoundError
from flo.functions._sourcing.log import EventLogReader
from flo.functions._sourcing.subscribing import RunTopicKeepalive
from flo.wire.limits import READ_LIMIT_MAX
from flo.wire.messages import group as wire
from flo.wire.messages.access import WRITE
from flo.wire.messages.core import Body
from flo.wire.messages.outcomes import DeliveryOutcome
from flo.wire.messages.stream import StreamRecord

LOOK_S = 0.5
"""How often a member that cannot read looks at its group."""

_READ_MS = 5000
"""An idle member learns of a changed or deleted group after so long."""


def check_right(call: Call) -> None:
    """Raises ApiError. Reading with a group changes what the other members get."""
    if call.caller_context and (
        denial := call.caller_context.refuse(WRITE, call.gateway.namespace, "a consumer group")
    ):
        raise ApiError(*denial)


class Member(AckingSubscriber):
    def __init__(
        self,
        call: Call,
        group: groups.ConsumerGroup,
        *,
        is_manual: bool = False,
        gets_notes: bool = True,
    ) -> None:
        super().__init__(call, f"{group.id}_{urandom(8).hex()}", gets_notes=gets_notes)
        self.group = group
        self._wants_acks = is_manual
        self._gateway = call.gateway
        self._place = groups.place(call.gateway, group)
        self._me = (*self._place, self.id.encode())
        self._log = EventLogReader(call.gateway, self._place.stream)
        self._selection = TopicSelector(group.pattern, group.filter_expr)
        self._done: Sequence[StreamRecord] = ()
        """Records that need no acknowledgement of the client, until they are settled."""
        self._taken: Sequence[StreamRecord] = ()
        """Records of the latest read, until they are held or settled."""

    @property
    def is_manual(self) -> bool:
        return self._wants_acks or self.group.ack_mode == "manual"

    async def store(self, ack: Ack, held: UnackedEvent) -> None:
        record = held.delivery.record
        body = wire.GroupSettle(*self._me, (ack.report(record.id, record.token),))
        with suppress(NotFoundError):
            await self._gateway.write(body, self._log.slot)

    async def deliveries(self) -> AsyncGenerator[list[Delivery], None]:
        """The first list is empty, and says that it has joined."""
        announcer = RunTopicKeepalive(self._gateway, self._selection.choice, lasting=True)
        try:
            await self._gateway.persist(partial(groups.configure, self._gateway, self.group))
            await self._write(wire.GroupJoin(*self._me))
            with self.listed():
                announcer.renew()
                yield []
                skip = 0
                while True:
                    room = await self._room()
                    found, is_behind = await self._take(room, skip)
                    if found:
                        yield found
                    if found and not self.is_manual:
                        self.held.clear()
                        await self._finish([each.record for each in found])
                    skip = await self._unwanted() if is_behind and not found else 0
        finally:
            announcer.close()
            self.call.site.finish(self._leave())

    async def _room(self) -> int:
        """Waits until it may take events, and returns how many."""
        look_at = monotonic() + LOOK_S
        while True:
            await self.read_notes()
            now = monotonic()
            for event_id in [key for key, held in self.held.items() if held.due <= now]:
                del self.held[event_id]
            room = self.group.max_inflight - len(self.held)
            if room > 0 and self.group.status == "active":
                return room
            await self.pause(min([look_at, *[held.due for held in self.held.values()]]) - now)
            if monotonic() >= look_at:
                await self._look()
                look_at = monotonic() + LOOK_S

    async def _take(self, room: int, skip: int) -> tuple[list[Delivery], bool]:
        """The events of one read, and whether more records may be there."""
        limit = min(room + skip, READ_LIMIT_MAX)
        records = self._taken = (
            await self._ask(wire.GroupRead(*self._me, limit, _READ_MS), _READ_MS)
        ).records
        await self._look()
        if self.group.status != "active":
            await self._settle(records, DeliveryOutcome.UNSEEN)
            records = ()
        chosen = await RecordPage(records).select(self._selection)
        wanted = {each.record.id for each in chosen}
        await self._finish([each for each in records if each.id not in wanted])
        count = min(room, self.group.max_inflight)
        await self._settle([each.record for each in chosen[count:]], DeliveryOutcome.UNSEEN)
        found = await self._counted(chosen[:count])
        due = monotonic() + self.group.redeliver_delay_ms / 1000
        self.held |= {each.event_id: UnackedEvent(each, due) for each in found}
        self._taken = ()
        return found, len(records) == limit

    async def _counted(self, found: list[Delivery]) -> list[Delivery]:
        """With their attempts. A token also counts the reads that were given back unseen."""
        if all(each.record.token == 1 for each in found):
            return found
        pending = await self._ask(wire.GroupPending(*self._me))
        counts = {each.id: each.delivery_count for each in pending.entries}
        return [
            each._replace(attempt=counts.get(each.record.id, each.record.token)) for each in found
        ]

    async def _unwanted(self) -> int:
        """How many of the next records the pattern does not choose. The next read takes these too,
        or a small `max_inflight` would make it slow to pass them."""
        with suppress(FloError):
            info = await self._ask(wire.GroupInfo(*self._place))
            records = await self._log.read(info.cursor)
            picked = await self._selection.pick(records)
            return records.index(picked[0]) if picked else len(records)
        return 0

    async def _look(self) -> None:
        """Follows the group's definition. Raises ApiError."""
        check_right(self.call)
        old, gateway = self.group, self._gateway
        group, _ = await gateway.persist(partial(groups.read, gateway, old.key))
        if group is None or group.id != old.id:
            raise not_found(f"the consumer group {old.name!r} was deleted")
        if group != old:
            self.group, self._selection = group, TopicSelector(group.pattern, group.filter_expr)
            await gateway.persist(partial(groups.configure, gateway, group))

    async def _leave(self) -> None:
        """A departure counts as an attempt, but never makes a dead letter."""
        gateway, most = self._gateway, self.group.max_deliver
        held = [each.delivery for each in self.held.values()]
        again = [each.record for each in held if not 0 < most <= each.attempt]
        spared = [each.record for each in held if 0 < most <= each.attempt]
        with suppress(FloError):
            await self._settle(self._done, DeliveryOutcome.DONE)
            await self._settle([*spared, *self._taken], DeliveryOutcome.UNSEEN, has_token=False)
            await self._settle(again, DeliveryOutcome.BACK, has_token=False)
            await self._write(wire.GroupLeave(*self._me))
            group, _ = await groups.read(gateway, self.group.key)
            if group is None or group.id != self.group.id:
                await groups.discard(gateway, self.group)  # A read makes a deleted group anew.

    async def _finish(self, records: Sequence[StreamRecord]) -> None:
        self._done = records
        await self._settle(records, DeliveryOutcome.DONE)
        self._done = ()

    async def _settle(
        self, records: Sequence[StreamRecord], outcome: DeliveryOutcome, *, has_token: bool = True
    ) -> None:
        """Without a token, a report is only about what is still leased to this member."""
        reports = [
            wire.RecordOutcomeReport(each.id, each.token * has_token, outcome) for each in records
        ]
        if reports:
            with suppress(NotFoundError):
                await self._write(wire.GroupSettle(*self._me, tuple(reports)))

    async def _write(self, body: Body) -> None:
        await self._gateway.persist(partial(self._gateway.write, body, self._log.slot))

    async def _ask(self, body: Body, wait_ms: int = 0) -> Any:  # noqa: ANN401
        return await self._gateway.persist(
            partial(self._gateway.ask, body, self._log.slot, wait_ms)
        )
