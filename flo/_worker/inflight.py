"""One queue or stream that a worker takes its work from, and what it has of it."""

import asyncio
import logging
from collections.abc import Callable, Container, Iterable, Sequence
from functools import partial
from time import perf_counter
from typing import NamedTuple, Protocol

from flo._rpc.observer import ClientEvent
from flo._worker.acks import Acknowledger, Key, Report, token_of
from flo._worker.leases import LEASE_MS, Filed, Leases
from flo._worker.ordering import OrderingGroups
from flo.exceptions import FloError, LeaseLostError, NonRetryableError
from flo.wire.messages.outcomes import Outcome
from flo.worker_types import DeliveryContext

_IN_ORDER = (Outcome.BACK, Outcome.FAILED)
"""After these, what is behind in the lane has to wait too."""

_logger = logging.getLogger("flo.worker")


class FetchedDelivery(NamedTuple):
    """A delivery, as a source gives it."""

    key: Key
    context: DeliveryContext
    lane: int | None = None


class Source(Protocol):
    """Where deliveries come from."""

    @property
    def desk(self) -> Acknowledger:
        """Where outcomes are reported."""
        ...

    is_leased: bool
    """Whether it takes for `LEASE_MS`; otherwise its leases are renewed at once."""
    takes_ahead: bool
    """Whether what nobody begins can be given back."""

    async def begin(self) -> None:
        """Makes it ready, again after each outage. Raises FloError."""
        ...

    async def take(self, count: int, in_hand: Container[Key]) -> Sequence[FetchedDelivery]:
        """Waits for the first delivery; may return none. Raises FloError."""
        ...

    async def leave(self, in_hand: Container[Key]) -> None:
        """Ends what `begin` began. Raises FloError."""
        ...

    def event(self, key: Key, duration_ms: float, error: Exception | None) -> ClientEvent:
        """What an observer is told when a handler has ended."""
        ...


class InFlightDelivery:
    """A delivery in the worker's hands. Implements `DeliveryHandle`."""

    def __init__(self, line: "Consumer", taken: FetchedDelivery) -> None:
        self.line = line
        self.key, self.context, self.lane = taken
        self.taken_s = perf_counter()
        self.task: asyncio.Task[None] | None = None
        """The handler, once it was begun."""
        self.outcome: Outcome | None = None
        """What was reported, which ends it."""
        self.is_lost = False
        """Another consumer has it."""
        self.is_asking = False
        """The handler awaits the answer to a report, and so is told by that."""
        self.context._grip = self

    @property
    def is_over(self) -> bool:
        """Whether there is nothing left to do or to say."""
        return self.is_lost or self.outcome is not None

    async def settle(self, outcome: Outcome, ms: int | None = None) -> None:
        if not self.is_over:
            self.is_asking = True
            try:
                filed = await asyncio.shield(self.line.settle(self, outcome, ms))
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
    """Implements `LeaseHolder`. `begin` is called with each delivery that may be handled now."""

    def __init__(
        self, name: str, source: Source, begin: Callable[[InFlightDelivery], None]
    ) -> None:
        self.name = name
        self.source = source
        self.hands: dict[Key, InFlightDelivery] = {}
        self._begin = begin
        self._leases = Leases(source.desk, LEASE_MS, self._on_lost)
        self._lanes: OrderingGroups[InFlightDelivery] = OrderingGroups()
        self._requests = 0

    @property
    def where(self) -> tuple[bytes, ...]:
        return self.source.desk.where

    async def take(self, count: int) -> None:
        """Takes up to `count` deliveries. Raises FloError."""
        self._requests += 1
        request = self._requests
        taken = await self.source.take(count, self.hands)
        lanes: dict[int, list[Key]] = {}
        for key, _, lane in taken:
            if lane is not None:
                lanes.setdefault(lane, []).append(key)
        early = {lane for lane in lanes if not self._lanes.accepts(lane, lanes[lane], request)}
        if early:
            self._leases.post(
                [Report(each.key, Outcome.UNSEEN) for each in taken if each.lane in early]
            )
        for each in taken:
            if each.lane not in early:
                self._receive(each)

    def settle(
        self, hand: InFlightDelivery, outcome: Outcome, ms: int | None = None
    ) -> asyncio.Future[Filed]:
        """Reports what becomes of a delivery; what has to wait for it goes back."""
        if outcome is Outcome.HELD:
            filed = self._leases.post([Report(hand.key, outcome, LEASE_MS)])
            self._leases.hold(hand.key)
            return filed
        hand.outcome = outcome
        behind: list[InFlightDelivery] = []
        if hand.lane is not None and outcome in _IN_ORDER:
            behind = self._lanes.fail(hand.lane, hand.key)
        return self._post([(hand, Report(hand.key, outcome, ms)), *map(_unseen, behind)])

    def finish(self, hand: InFlightDelivery, error: Exception | None) -> None:
        """The handler has ended: reports the outcome, and begins what has waited for it."""
        if hand.is_lost:
            self._forget(hand)
        elif hand.outcome is None:
            outcome = Outcome.DONE if error is None else Outcome.FAILED
            if isinstance(error, NonRetryableError):
                outcome = Outcome.DEAD
            self.settle(hand, outcome)
        self.skip(hand)

    def skip(self, hand: InFlightDelivery) -> None:
        """Begins what is behind in the lane."""
        following = None if hand.lane is None else self._lanes.done(hand.lane)
        if following is not None:
            self._begin(following)

    def unload(self, patience_s: float | None = None) -> None:
        """Gives back what was not begun: everything, or what has waited for longer than this
        without being kept in order."""
        waiting = self._waiting()
        if patience_s is not None:
            latest_s = perf_counter() - patience_s
            waiting = [each for each in waiting if each.lane is None and each.taken_s < latest_s]
        self._return(waiting)

    def release(self, keys: Iterable[object]) -> None:
        self._leases.release(keys)

    async def give_back(self) -> None:
        filed = self._return(self._waiting())
        if filed is not None:
            await filed

    async def leave(self, within_s: float) -> None:
        """Gives back everything, and leaves the source."""
        self._return(self._waiting())
        for hand in [each for each in self.hands.values() if not each.is_over]:
            self.settle(hand, Outcome.BACK)
        await self._leases.close(within_s)
        try:
            async with asyncio.timeout(within_s):
                await self.source.leave(self.hands)
        except (FloError, TimeoutError) as error:
            _logger.warning("%s: could not leave the consumer group: %s", self.name, error)

    def _receive(self, taken: FetchedDelivery) -> None:
        key = taken.key
        if token_of(key):
            self.source.desk.settles = True
        known = self.hands.get(key)
        if known is not None and not known.is_lost and known.outcome in (None, Outcome.DONE):
            # Its lease had ended, and it has come back to this worker.
            known.key = key
            if known.outcome is None:
                self._leases.hold(key, at_once=not self.source.is_leased)
            else:
                self._leases.post([Report(key, Outcome.DONE)])
            return
        hand = self.hands[key] = InFlightDelivery(self, taken)
        self._leases.hold(key, at_once=not self.source.is_leased)
        if hand.lane is None or self._lanes.add(hand.lane, hand):
            self._begin(hand)

    def _waiting(self) -> list[InFlightDelivery]:
        return [each for each in self.hands.values() if each.task is None and not each.is_over]

    def _return(self, hands: list[InFlightDelivery]) -> asyncio.Future[Filed] | None:
        """Gives back what nobody has begun."""
        return self._post([_unseen(each) for each in hands]) if hands else None

    def _post(self, reports: list[tuple[InFlightDelivery, Report]]) -> asyncio.Future[Filed]:
        for hand, report in reports:
            hand.outcome = report.outcome
        filed = self._leases.post([report for _, report in reports])
        filed.add_done_callback(partial(self._on_filed, [hand for hand, _ in reports]))
        return filed

    def _on_filed(self, hands: list[InFlightDelivery], filed: asyncio.Future[Filed]) -> None:
        for hand in hands:
            self._forget(hand)
        first = hands[0]
        if first.lane is not None and first.outcome in _IN_ORDER:
            self._lanes.know(first.lane, first.key, self._requests)
        if filed.cancelled():
            return
        result = filed.result()
        if isinstance(result, FloError):
            for hand in hands:
                _logger.error(
                    "%s: %s will be redelivered, because reporting its outcome failed: %s",
                    self.name,
                    hand,
                    result,
                )
            return
        for hand in hands:
            if hand.key in result and hand.outcome is not Outcome.UNSEEN:
                _logger.warning("%s: %s", self.name, lease_lost(hand))

    def _on_lost(self, key: Key) -> None:
        hand = self.hands.get(key)
        if hand is None or hand.is_over:
            return
        hand.is_lost = True
        if hand.task is None:
            self._forget(hand)
        elif not hand.is_asking:
            hand.task.cancel()

    def _forget(self, hand: InFlightDelivery) -> None:
        if self.hands.get(hand.key) is hand:
            del self.hands[hand.key]


def lease_lost(hand: InFlightDelivery) -> LeaseLostError:
    """The error for a delivery that another consumer has got."""
    return LeaseLostError(f"{hand}: its lease expired, and another consumer has received it")


def _unseen(hand: InFlightDelivery) -> tuple[InFlightDelivery, Report]:
    return hand, Report(hand.key, Outcome.UNSEEN)
