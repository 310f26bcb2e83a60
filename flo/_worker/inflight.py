"""One queue or stream that a worker takes its work from, and what it has of it."""

import asyncio
import logging
from collections.abc import Callable, Container, Iterable, Sequence
from functools import partial
from time import perf_counter, time_ns
from typing import NamedTuple, Protocol, cast

from flo._rpc.observer import ClientEvent
from flo._worker.acks import Acknowledger, DeliveryReport, Key, token_of
from flo._worker.handler import retry_delay_ms
from flo._worker.leases import LEASE_MS, DeliveryLeases, Filed
from flo._worker.ordering import OrderingGroups
from flo._worker.postponing import is_refusal, may_commit_later, postponement
from flo.exceptions import FloError, LeaseLostError, NonRetryableError, ServerError, ValidationError
from flo.wire.messages.outcomes import DeliveryOutcome
from flo.worker_types import DeliveryContext

_IN_ORDER = (DeliveryOutcome.BACK, DeliveryOutcome.FAILED)
"""After these, what is behind in the ordering group has to wait too."""

_logger = logging.getLogger("flo.worker")


class FetchedDelivery(NamedTuple):
    """A delivery, as a source gives it."""

    key: Key
    context: DeliveryContext
    group: int | None = None


class DeliverySource(Protocol):
    """Where deliveries come from."""

    @property
    def acknowledger(self) -> Acknowledger:
        """Where outcomes are reported."""
        ...

    is_leased: bool
    """Whether it takes for `LEASE_MS`; otherwise its leases are renewed at once."""
    takes_ahead: bool
    """Whether what nobody begins can be given back."""
    has_keys: bool
    """Whether it is known to order by key, and so understands `free_keys`."""
    attempts: int
    """The limit of deliveries, as it was last read; 0 for none."""

    async def begin(self) -> None:
        """Makes it ready, again after each outage. Raises FloError."""
        ...

    async def take(
        self, count: int, in_flight: Container[Key], free_keys: bool, /
    ) -> Sequence[FetchedDelivery]:
        """Waits for the first delivery; may return none. With `free_keys` it takes only what can
        begin at once: one delivery of each key that nobody holds. Raises FloError."""
        ...

    async def leave(self, in_flight: Container[Key]) -> None:
        """Ends what `begin` began. Raises FloError."""
        ...

    def event(self, key: Key, duration_ms: float, error: Exception | None) -> ClientEvent:
        """What an observer is told when a handler has ended."""
        ...


class PendingWrites(Protocol):
    """The outbox of a delivery; false while it is empty."""

    lock: asyncio.Lock

    def __len__(self) -> int: ...

    def clear(self) -> None: ...

    async def commit(self, key: Key, *, may_repeat: bool) -> None:
        """With `may_repeat`, the next call learns an unknown outcome. Raises FloError."""
        ...


class InFlightDelivery:
    """A delivery that the worker holds. Implements `DeliveryHandle`."""

    outbox: PendingWrites | None = None
    is_closed = False
    """The outbox takes no more writes."""
    _commit_error: FloError | None = None
    """One that a later delivery need not meet."""

    def __init__(self, consumer: "Consumer", taken: FetchedDelivery) -> None:
        self.consumer = consumer
        self.key, self._context, self.group = taken
        self.taken_s = perf_counter()
        self.task: asyncio.Task[None] | None = None
        """The handler, once it was begun."""
        self.outcome: DeliveryOutcome | None = None
        """What was reported, which ends it."""
        self.is_lost = False
        """Another consumer has it."""
        self.is_asking = False
        """The handler awaits the response to a report, and so is told by that."""

    def take_context(self) -> DeliveryContext:
        """Once, for the handler. A reference back to it would keep the payload until a garbage
        collection."""
        context = self._context
        del self._context
        context._delivery_handle = self
        return context

    @property
    def is_over(self) -> bool:
        """Whether there is nothing left to do or to say."""
        return self.is_lost or self.outcome is not None

    def is_postponed_by(self, error: Exception) -> bool:
        is_excused = error is self._commit_error or is_refusal(error)
        if self.consumer.source.attempts == 1:  # Only a commit without a response is excused.
            is_excused = error is self._commit_error and not isinstance(error, ServerError)
        return is_excused and not self.is_over and token_of(self.key) > 0

    async def commit(self, *, may_repeat: bool = False) -> None:
        """Commits the outbox with the acknowledgement, unless it is over. Raises FloError."""
        assert self.outbox is not None
        self.is_closed = True
        async with self.outbox.lock:
            while not self.is_over:
                key, self.is_asking = self.key, True
                try:
                    await self.outbox.commit(key, may_repeat=may_repeat)
                    self.consumer.note_commit(self)
                except LeaseLostError:
                    if self.key is key:  # Otherwise it has come back to this worker meanwhile.
                        self.consumer.note_stale(self)
                        raise
                except FloError as error:
                    self._commit_error = error if may_commit_later(error) else None
                    raise
                finally:
                    self.is_asking = False

    async def settle(self, outcome: DeliveryOutcome, ms: int | None = None) -> None:
        if self.outbox and outcome is DeliveryOutcome.DONE:
            await self.commit(may_repeat=True)
        elif not self.is_over:
            self.is_asking = True
            try:
                filed = await asyncio.shield(self.consumer.settle(self, outcome, ms))
            finally:
                self.is_asking = False
            if isinstance(filed, FloError):
                raise filed
            self.is_lost = self.is_lost or self.key in filed
        if self.is_lost:
            raise lease_lost(self)

    def __str__(self) -> str:
        return f"{'message' if isinstance(self.key, int) else 'record'} {self.key}"


class Consumer:
    """Implements `LeaseHolder`. `begin` is called with each delivery that may be handled now, and
    `on_room` when it holds fewer."""

    def __init__(
        self,
        name: str,
        source: DeliverySource,
        begin: Callable[[InFlightDelivery], None],
        on_room: Callable[[], None],
    ) -> None:
        self.name = name
        self.source = source
        self.deliveries: dict[Key, InFlightDelivery] = {}
        self.committer: object = None
        """Set by the first use of an outbox, which is of a higher layer."""
        self._begin = begin
        self._on_room = on_room
        self._leases = DeliveryLeases(source.acknowledger, LEASE_MS, self._on_lost)
        self._ordering_groups: OrderingGroups[InFlightDelivery] = OrderingGroups()
        self._requests = 0

    @property
    def where(self) -> tuple[bytes, ...]:
        return self.source.acknowledger.where

    @property
    def behind(self) -> int:
        """How many deliveries wait for an earlier one of their ordering group."""
        return self._ordering_groups.behind

    async def take(self, count: int, *, free_keys: bool) -> None:
        """Takes up to `count` deliveries. Raises FloError."""
        self._requests += 1
        request = self._requests
        taken = await self.source.take(count, self.deliveries, free_keys)
        self._ordering_groups.forget_failures(request)
        ordering_groups: dict[int, list[Key]] = {}
        for key, _, group in taken:
            if group is not None:
                ordering_groups.setdefault(group, []).append(key)
        early = {
            group
            for group in ordering_groups
            if not self._ordering_groups.accepts(group, ordering_groups[group], request)
        }
        if early:
            self._leases.post(
                [
                    DeliveryReport(each.key, DeliveryOutcome.UNSEEN)
                    for each in taken
                    if each.group in early
                ]
            )
        for each in taken:
            if each.group not in early:
                self._receive(each)

    def settle(
        self, delivery: InFlightDelivery, outcome: DeliveryOutcome, ms: int | None = None
    ) -> asyncio.Future[Filed]:
        """Reports what becomes of a delivery; what has to wait for it goes back."""
        if outcome is DeliveryOutcome.HELD:
            filed = self._leases.post([DeliveryReport(delivery.key, outcome, LEASE_MS)])
            self._leases.hold(delivery.key)
            return filed
        return self._end(delivery, [DeliveryReport(delivery.key, outcome, ms)])

    def note_commit(self, delivery: InFlightDelivery) -> None:
        """Its outbox has acknowledged it."""
        delivery.outcome = DeliveryOutcome.DONE
        self._leases.release([delivery.key])
        self._forget(delivery)

    def note_stale(self, delivery: InFlightDelivery) -> None:
        """Its commit was refused. What is behind it in its ordering group must not commit first."""
        delivery.is_lost = True
        if delivery.outcome is None and self.deliveries.get(delivery.key) is delivery:
            self.settle(delivery, DeliveryOutcome.BACK)

    def _end(
        self, delivery: InFlightDelivery, reports: list[DeliveryReport]
    ) -> asyncio.Future[Filed]:
        behind: list[InFlightDelivery] = []
        if delivery.group is not None and reports[-1].outcome in _IN_ORDER:
            behind = self._ordering_groups.fail(delivery.group, delivery.key)
        return self._post([*[(delivery, each) for each in reports], *map(_unseen, behind)])

    def finish(self, delivery: InFlightDelivery, error: Exception | None) -> None:
        """The handler has ended: reports the outcome, and begins what has waited for it."""
        if delivery.outbox is not None:
            delivery.outbox.clear()  # It is in a reference cycle.
        if delivery.is_lost:
            self._forget(delivery)
        elif error is not None and delivery.is_postponed_by(error):
            self._end(delivery, postponement(delivery.key))
        elif delivery.outcome is None:
            outcome = DeliveryOutcome.DONE if error is None else DeliveryOutcome.FAILED
            asked_ms = None
            if isinstance(error, NonRetryableError):
                outcome = DeliveryOutcome.DEAD
            elif error is not None:
                asked_ms = retry_delay_ms(error, time_ns() // 10**6)
            self.settle(delivery, outcome, asked_ms)
        self.skip(delivery)

    def skip(self, delivery: InFlightDelivery) -> None:
        """Begins what is behind in the ordering group."""
        following = None if delivery.group is None else self._ordering_groups.done(delivery.group)
        if following is not None:
            self._begin(following)

    def unload(self, patience_s: float | None = None) -> None:
        """Gives back what was not begun: everything, or what has waited for longer than this
        without being kept in order."""
        waiting = self._waiting()
        if patience_s is not None:
            latest_s = perf_counter() - patience_s
            waiting = [each for each in waiting if each.group is None and each.taken_s < latest_s]
        self._return(waiting)

    def release(self, keys: Iterable[object]) -> None:
        for key in keys:
            if delivery := self.deliveries.get(cast(Key, key)):
                if delivery.outbox:
                    raise ValidationError(
                        f"{delivery} has writes in ctx.outbox: use ctx.ack, ctx.nack or ctx.touch"
                    )
                delivery.is_closed = True
        self._leases.release(keys)

    async def give_back(self) -> None:
        filed = self._return(self._waiting())
        if filed is not None:
            await filed

    async def leave(self, within_s: float) -> None:
        """Gives back everything, and leaves the source."""
        self._return(self._waiting())
        for delivery in [each for each in self.deliveries.values() if not each.is_over]:
            self.settle(delivery, DeliveryOutcome.BACK)
        await self._leases.close(within_s)
        try:
            async with asyncio.timeout(within_s):
                await self.source.leave(self.deliveries)
        except (FloError, TimeoutError) as error:
            _logger.warning("%s: could not leave the consumer group: %s", self.name, error)

    def _receive(self, taken: FetchedDelivery) -> None:
        key = taken.key
        if token_of(key):
            self.source.acknowledger.settles = True
        known = self.deliveries.get(key)
        if (
            known is not None
            and not known.is_lost
            and known.outcome in (None, DeliveryOutcome.DONE)
        ):
            # Its lease had ended, and it has come back to this worker.
            known.key = key
            if known.outcome is None:
                self._leases.hold(key, at_once=not self.source.is_leased)
            else:
                self._leases.post([DeliveryReport(key, DeliveryOutcome.DONE)])
            return
        delivery = self.deliveries[key] = InFlightDelivery(self, taken)
        self._leases.hold(key, at_once=not self.source.is_leased)
        if delivery.group is None or self._ordering_groups.add(delivery.group, delivery):
            self._begin(delivery)

    def _waiting(self) -> list[InFlightDelivery]:
        return [each for each in self.deliveries.values() if each.task is None and not each.is_over]

    def _return(self, deliveries: list[InFlightDelivery]) -> asyncio.Future[Filed] | None:
        """Gives back what nobody has begun."""
        return self._post([_unseen(each) for each in deliveries]) if deliveries else None

    def _post(
        self, reports: list[tuple[InFlightDelivery, DeliveryReport]]
    ) -> asyncio.Future[Filed]:
        for delivery, report in reports:
            delivery.outcome = report.outcome
        filed = self._leases.post([report for _, report in reports])
        filed.add_done_callback(partial(self._on_filed, [delivery for delivery, _ in reports]))
        return filed

    def _on_filed(self, deliveries: list[InFlightDelivery], filed: asyncio.Future[Filed]) -> None:
        for delivery in deliveries:
            self._forget(delivery)
        first = deliveries[0]
        if first.group is not None and first.outcome in _IN_ORDER:
            self._ordering_groups.know(first.group, first.key, self._requests)
        if filed.cancelled():
            return
        result = filed.result()
        if isinstance(result, FloError):
            for delivery in deliveries:
                _logger.error(
                    "%s: %s will be redelivered, because reporting its outcome failed: %s",
                    self.name,
                    delivery,
                    result,
                )
            return
        for delivery in deliveries:
            is_news = not delivery.is_lost and delivery.outcome is not DeliveryOutcome.UNSEEN
            if delivery.key in result and is_news:
                _logger.warning("%s: %s", self.name, lease_lost(delivery))

    def _on_lost(self, key: Key) -> None:
        delivery = self.deliveries.get(key)
        if delivery is None or delivery.is_over:
            return
        delivery.is_lost = True
        if delivery.task is None:
            self._forget(delivery)
        elif not delivery.is_asking:
            delivery.task.cancel()

    def _forget(self, delivery: InFlightDelivery) -> None:
        if self.deliveries.get(delivery.key) is delivery:
            del self.deliveries[delivery.key]
            self._on_room()


def lease_lost(delivery: InFlightDelivery) -> LeaseLostError:
    """The error for a delivery that another consumer has got."""
    return LeaseLostError(f"{delivery}: its lease expired, and another consumer has received it")


def _unseen(delivery: InFlightDelivery) -> tuple[InFlightDelivery, DeliveryReport]:
    return delivery, DeliveryReport(delivery.key, DeliveryOutcome.UNSEEN)
