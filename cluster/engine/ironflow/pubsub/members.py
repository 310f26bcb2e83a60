"""A client of the API as a member of a consumer group."""

from collections.abc import AsyncGenerator
from functools import partial
from time import monotonic

from cluster.engine.ironflow.calls import ApiError, Call
from cluster.engine.ironflow.pubsub.acks import Ack, AckingSubscriber, UnackedEvent
from flo.functions._sourcing import groups
from flo.functions._sourcing.group_reader import LOOK_S, GroupReader
from flo.functions._sourcing.selection import Delivery
from flo.wire.messages.access import WRITE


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
        self._reader = GroupReader(call.gateway, group, partial(check_right, call))
        super().__init__(call, self._reader.id, gets_notes=gets_notes)
        self._wants_acks = is_manual

    @property
    def group(self) -> groups.ConsumerGroup:
        return self._reader.group

    @property
    def is_manual(self) -> bool:
        return self._wants_acks or self.group.ack_mode == "manual"

    async def store(self, ack: Ack, held: UnackedEvent) -> None:
        record = held.delivery.record
        await self._reader.report(ack.report(record.id, record.token))

    async def deliveries(self) -> AsyncGenerator[list[Delivery], None]:
        """The first list is empty, and says that it has joined."""
        reader = self._reader
        try:
            await reader.join()
            with self.listed():
                yield []
                while True:
                    found = await reader.take(await self._room())
                    due = monotonic() + self.group.redeliver_delay_ms / 1000
                    self.held |= {each.event_id: UnackedEvent(each, due) for each in found}
                    if found:
                        yield found
                    if found and not self.is_manual:
                        self.held.clear()
                        await reader.finish([each.record for each in found])
        finally:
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
                await self._reader.look()
                look_at = monotonic() + LOOK_S

    async def _leave(self) -> None:
        await self._reader.leave([each.delivery for each in self.held.values()])
