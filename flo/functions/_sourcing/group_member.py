"""What a subscription of the client has taken from its group."""

import asyncio
import logging
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from time import monotonic

from flo._rpc.handler_scope import HandlerScope
from flo._rpc.held_leases import CLOSE_S
from flo._worker.acks import DeliveryReport, GroupAcknowledger, Key
from flo._worker.consuming import PATIENCE_S
from flo._worker.leases import DeliveryLeases
from flo._worker.postponing import is_refusal, postponement
from flo._worker.prefetch import DurationEstimator
from flo.exceptions import FloError, NotFoundError
from flo.functions._sourcing.group_reader import LOOK_S, GroupReader
from flo.functions._sourcing.groups import ConsumerGroup
from flo.functions._sourcing.log import event_of
from flo.functions._sourcing.selection import Delivery
from flo.functions._store.gateway import Gateway
from flo.functions.event_types import Event
from flo.stream_types import StreamID
from flo.wire.messages.outcomes import DeliveryOutcome

ACK_WAIT_MS_MIN = 100
"""Renewals could not keep a shorter lease."""
_UNACKED_MAX = 10_000
_logger = logging.getLogger("flo")

_Ticket = tuple[str, int]
"""An event's id and attempt."""


class GroupMember:
    """Implements `LeaseHolder`.

    As in a `consume` loop, the current event stays leased until the program asks for the next, and
    only as many are taken ahead as it can begin soon. A take runs in a task of its own, so a
    cancelled read drops nothing.
    """

    def __init__(self, gateway: Gateway, group: ConsumerGroup) -> None:
        self._gateway = gateway
        self._reader = reader = GroupReader(gateway, group)
        self.where: tuple[bytes, ...] = reader.place
        self._acknowledger = GroupAcknowledger(gateway._caller, reader.place, reader.id.encode())
        self._lease_ms = 0
        self._leases = self._new_leases()
        self._durations = DurationEstimator()
        self._ahead: dict[Key, Delivery] = {}
        self._unacked: dict[_Ticket, Delivery] = {}
        self._due: dict[_Ticket, float] = {}
        """Those of `_unacked` that count as pending, with the ends of their leases."""
        self._current: _Ticket | None = None
        self._began = 0.0
        self._scope = HandlerScope()
        self._has_room = asyncio.Event()
        self._taking: asyncio.Task[None] | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._leaving: asyncio.Task[None] | None = None
        self._is_wary = False
        """The latest take had an event in its last attempt."""
        self._loop = asyncio.get_running_loop()
        self._kept = gateway._caller().kept

    async def join(self) -> None:
        await self._reader.join()
        self._kept.add(self)

    async def next(self) -> Event | None:
        """None once it has left."""
        self._put_down()
        while self._leaving is None:
            if self._ahead:
                delivery = self._ahead.pop(next(iter(self._ahead)))
                if event := event_of(delivery.record):
                    self._pick_up(delivery)
                    return replace(event, attempt=delivery.attempt)
                self._leases.post([DeliveryReport(_key_of(delivery), DeliveryOutcome.DEAD)])
                continue
            if self._taking is None:
                self._taking = asyncio.create_task(self._take(), name="flo subscription")
            await asyncio.wait([taking := self._taking])
            if self._taking is taking:
                self._taking = None
                taking.result()
        return None

    async def settle(self, event: Event, outcome: DeliveryOutcome, ms: int | None = None) -> bool:
        """Whether the event was still this member's."""
        return await self._settle((event.id, event.attempt), outcome, ms)

    def release(self, keys: Iterable[object]) -> None:
        self._leases.release(keys)

    async def give_back(self, error: BaseException | None = None) -> None:
        """Leaves the group. What does not arrive soon comes again after the ack wait."""
        is_postponed = self._reader.group.max_deliver != 1 and is_refusal(error)
        if is_postponed and self._current in self._unacked:
            self._leases.post(postponement(_key_of(self._unacked.pop(self._current))))
        await asyncio.shield(self._begin_leaving(isinstance(error, Exception)))

    def abandon(self) -> None:
        """Nobody can read or answer any more, perhaps after an exception. For any thread."""
        with suppress(RuntimeError):  # The loop is closed.
            self._loop.call_soon_threadsafe(self._begin_leaving, True)

    def _begin_leaving(self, has_failed: bool) -> asyncio.Task[None]:
        self._scope.close()
        if self._leaving is None:
            self._leaving = asyncio.create_task(self._leave(has_failed), name="flo subscription")
            self._leaving.add_done_callback(lambda _: self._kept.discard(self))
        return self._leaving

    async def _leave(self, has_failed: bool) -> None:
        taking, self._taking = self._taking, None
        if taking is not None:
            taking.cancel()
            await asyncio.gather(taking, return_exceptions=True)
        self._return_ahead()
        await self._leases.close(CLOSE_S)
        with suppress(FloError, TimeoutError):
            async with asyncio.timeout(CLOSE_S):
                # Unlike a departure, this can use up the last attempt of an event that no
                # program survives.
                if has_failed and self._current is not None:
                    await self._settle(self._current, DeliveryOutcome.FAILED, None)
                await self._reader.leave(list(self._unacked.values()))
        self._reader.close()
        self._unacked.clear()

    async def _settle(self, ticket: _Ticket, outcome: DeliveryOutcome, ms: int | None) -> bool:
        if (delivery := self._unacked.get(ticket)) is None:
            return False
        report = DeliveryReport(_key_of(delivery), outcome, ms)
        if ticket == self._current:  # Any other lease of this key is that of a later delivery.
            self._leases.release([report.key])
        try:
            lost = await self._gateway.persist(partial(self._acknowledger.report, [report]))
        except NotFoundError:  # The next read says that the group was deleted.
            return False
        self._unacked.pop(ticket, None)
        self._due.pop(ticket, None)
        self._has_room.set()
        return not lost

    def _pick_up(self, delivery: Delivery) -> None:
        self._current, self._began = (delivery.event_id, delivery.attempt), monotonic()
        self._scope.open_in_caller(self._reader.group.max_deliver)
        bare = delivery.record._replace(payload=b"")
        self._unacked[self._current] = delivery._replace(record=bare, data=None, fields={})
        if len(self._unacked) > _UNACKED_MAX:
            del self._unacked[next(iter(self._unacked))]
        self._restart_timer()

    def _put_down(self) -> None:
        self._scope.close()
        ticket, self._current = self._current, None
        if ticket is not None:
            self._durations.note(monotonic() - self._began)
            if delivery := self._unacked.get(ticket):
                self._leases.release([_key_of(delivery)])
                self._due[ticket] = monotonic() + self._lease_ms / 1000

    async def _take(self) -> None:
        """No event waits here in its last attempt. Or one that kills the process would make dead
        letters of all that are redelivered with it."""
        wanted = 1 if self._is_wary else 1 + self._durations.ahead(1)
        found = await self._reader.take(min(await self._room(), wanted))
        most = self._reader.group.max_deliver
        if found:
            self._is_wary = any(0 < most <= each.attempt for each in found)
        if self._lease_ms != max(self._reader.group.redeliver_delay_ms, ACK_WAIT_MS_MIN):
            self._leases = self._new_leases()
        for delivery in found:
            self._ahead[key := _key_of(delivery)] = delivery
            self._leases.hold(key)
        self._restart_timer()
        if self._is_wary and (rest := list(map(_key_of, found[1:]))):
            for key in rest:
                del self._ahead[key]
            unseen = [DeliveryReport(key, DeliveryOutcome.UNSEEN) for key in rest]
            await asyncio.shield(self._leases.post(unseen))

    async def _room(self) -> int:
        """Waits until it may take events, and returns how many."""
        while True:
            group, now = self._reader.group, monotonic()
            self._due = {ticket: due for ticket, due in self._due.items() if due > now}
            if (room := group.max_inflight - len(self._due)) > 0 and group.status == "active":
                return room
            self._has_room.clear()
            try:
                async with asyncio.timeout(LOOK_S):
                    await self._has_room.wait()
            except TimeoutError:
                await self._reader.look()

    def _new_leases(self) -> DeliveryLeases:
        self._lease_ms = max(self._reader.group.redeliver_delay_ms, ACK_WAIT_MS_MIN)
        return DeliveryLeases(self._acknowledger, self._lease_ms, self._on_lost)

    def _on_lost(self, key: Key) -> None:
        if self._ahead.pop(key, None) is None and self._current is not None:
            _logger.warning(
                "event %s: its lease expired, so its group delivers it again. Do not block the "
                "event loop, or raise the group's ack_wait",
                self._current[0],
            )

    def _restart_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = self._loop.call_later(PATIENCE_S, self._return_ahead) if self._ahead else None

    def _return_ahead(self) -> None:
        ahead, self._ahead = self._ahead, {}
        if ahead:
            self._leases.post([DeliveryReport(key, DeliveryOutcome.UNSEEN) for key in ahead])
        self._restart_timer()


def _key_of(delivery: Delivery) -> StreamID:
    return StreamID(*delivery.record.id, delivery.record.token)
