"""Reads as one member of a subscription group, for the client and for Ironflow's API.

Flo's group hands out every record of the stream, so a member acknowledges those that the pattern
does not choose. It holds no state that matters: what it has taken comes again after the ack wait.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from os import urandom
from typing import Any

from flo.exceptions import FloError, NotFoundError
from flo.functions._sourcing import groups
from flo.functions._sourcing.log import EventLogReader
from flo.functions._sourcing.selection import DecodedRecords, Delivery, TopicSelector
from flo.functions._sourcing.subscribing import RunTopicKeepalive
from flo.functions._store.gateway import Gateway
from flo.wire.limits import READ_LIMIT_MAX
from flo.wire.messages import group as wire
from flo.wire.messages.core import Body
from flo.wire.messages.outcomes import DeliveryOutcome
from flo.wire.messages.stream import StreamRecord

LOOK_S = 0.5
"""How often a member that cannot read looks at its group."""

_READ_MS = 5000
"""An idle member learns of a changed or deleted group after so long."""


class GroupReader:
    """`check` is called whenever it looks at the definition, and may raise."""

    def __init__(
        self,
        gateway: Gateway,
        group: groups.ConsumerGroup,
        check: Callable[[], None] = lambda: None,
    ) -> None:
        self.id = f"{group.id}_{urandom(8).hex()}"
        self.group = group
        self.place = groups.place(gateway, group)
        self._gateway = gateway
        self._check = check
        self._me = (*self.place, self.id.encode())
        self._log = EventLogReader(gateway, self.place.stream)
        self._selection = TopicSelector(group.pattern, group.filter_expr)
        self._announcer = RunTopicKeepalive(gateway, self._selection.choice, lasting=True)
        self._is_behind = False
        """The latest read was full of records that the group does not want."""
        self._done: Sequence[StreamRecord] = ()
        """Records that need no acknowledgement of the client, until they are settled."""
        self._taken: Sequence[StreamRecord] = ()
        """Records of the latest read, until they are returned or settled."""

    async def join(self) -> None:
        await self._gateway.persist(partial(groups.configure, self._gateway, self.group))
        await self._write(wire.GroupJoin(*self._me))
        self._announcer.renew()

    def close(self) -> None:
        self._announcer.close()

    async def report(self, report: wire.RecordOutcomeReport) -> None:
        """One attempt."""
        with suppress(NotFoundError):
            await self._gateway.write(wire.GroupSettle(*self._me, (report,)), self._log.slot)

    async def take(self, room: int) -> list[Delivery]:
        """The events of one read, at most `room`. Raises NotFoundError for a deleted group."""
        skip = await self._unwanted() if self._is_behind else 0
        limit = min(room + skip, READ_LIMIT_MAX)
        records = self._taken = (
            await self._ask(wire.GroupRead(*self._me, limit, _READ_MS), _READ_MS)
        ).records
        await self.look()
        if self.group.status != "active":
            await self._settle(records, DeliveryOutcome.UNSEEN)
            records = ()
        chosen = await DecodedRecords(records).select(self._selection)
        wanted = {each.record.id for each in chosen}
        await self.finish([each for each in records if each.id not in wanted])
        count = min(room, self.group.max_inflight)
        await self._settle([each.record for each in chosen[count:]], DeliveryOutcome.UNSEEN)
        found = await self._counted(chosen[:count])
        self._taken, self._is_behind = (), len(records) == limit and not found
        return found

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
            info = await self._ask(wire.GroupInfo(*self.place))
            records = await self._log.read(info.cursor)
            picked = await self._selection.pick(records)
            return records.index(picked[0]) if picked else len(records)
        return 0

    async def look(self) -> None:
        """Follows the group's definition. Raises NotFoundError."""
        self._check()
        old, gateway = self.group, self._gateway
        group, _ = await gateway.persist(partial(groups.read, gateway, old.key))
        if group is None or group.id != old.id:
            raise groups.no_group(old.name, "was deleted")
        if group != old:
            self.group, self._selection = group, TopicSelector(group.pattern, group.filter_expr)
            await gateway.persist(partial(groups.configure, gateway, group))

    async def leave(self, held: Sequence[Delivery]) -> None:
        """A departure counts as an attempt, but never makes a dead letter."""
        gateway, most = self._gateway, self.group.max_deliver
        self.close()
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

    async def finish(self, records: Sequence[StreamRecord]) -> None:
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

    async def _ask(self, body: Body, wait_ms: int = 0) -> Any:
        return await self._gateway.persist(
            partial(self._gateway.ask, body, self._log.slot, wait_ms)
        )
