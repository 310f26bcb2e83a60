"""Leases are renewed, and outcomes gathered into few requests, through outages."""

import asyncio
from collections.abc import Sequence

import pytest

from flo import FloError, UnauthorizedError, UnavailableError
from flo._worker.acks import Acknowledger, DeliveryReport, Key
from flo._worker.leases import DeliveryLeases
from flo.queue_types import MessageSeq
from flo.wire.messages.outcomes import DeliveryOutcome
from tests.support.waiting import until

LEASE_MS = 60
DONE, HELD = DeliveryOutcome.DONE, DeliveryOutcome.HELD


class FakeDesk(Acknowledger):
    """Keeps what is reported; `gate` lets it answer."""

    def __init__(self) -> None:
        self.where = (b"default", b"mail")
        self.requests: list[list[DeliveryReport]] = []
        self.lost: set[Key] = set()
        self.errors: list[FloError] = []
        self.gate = asyncio.Event()
        self.gate.set()
        self.news = asyncio.Event()

    async def report(
        self, reports: Sequence[DeliveryReport], *, timeout_ms: float | None = None
    ) -> tuple[int, ...]:
        self.requests.append(list(reports))
        self.news.set()
        await self.gate.wait()
        if self.errors:
            raise self.errors.pop(0)
        return tuple(place for place, each in enumerate(reports) if each.key in self.lost)

    async def until(self, count: int) -> None:
        while len(self.requests) < count:
            self.news.clear()
            await self.news.wait()


class Setup:
    def __init__(self) -> None:
        self.acknowledger = FakeDesk()
        self.lost: list[Key] = []
        self.leases = DeliveryLeases(self.acknowledger, LEASE_MS, self.lost.append)


@pytest.fixture
async def setup() -> Setup:
    return Setup()


async def test_what_is_reported_meanwhile_shares_a_request(setup: Setup) -> None:
    setup.acknowledger.gate.clear()
    first = setup.leases.post([DeliveryReport(1, DONE)])
    await setup.acknowledger.until(1)
    others = [setup.leases.post([DeliveryReport(seq, DONE)]) for seq in (2, 3, 4)]
    setup.acknowledger.lost.add(3)
    setup.acknowledger.gate.set()
    assert await first == ()
    assert await asyncio.gather(*others) == [(), (3,), ()]
    assert [len(request) for request in setup.acknowledger.requests] == [1, 3]
    assert not setup.lost, "who has reported it is told by the answer"


async def test_a_lease_is_renewed_until_it_is_released(setup: Setup) -> None:
    setup.leases.hold(7)
    await setup.acknowledger.until(3)
    assert setup.acknowledger.requests[0] == [DeliveryReport(7, HELD, LEASE_MS)]
    setup.leases.release([7])
    count = len(setup.acknowledger.requests)
    await asyncio.sleep(LEASE_MS / 1000)
    assert len(setup.acknowledger.requests) == count


async def test_a_lease_of_unknown_length_is_renewed_at_once(setup: Setup) -> None:
    setup.acknowledger.gate.clear()
    setup.leases.hold(7, at_once=True)
    setup.leases.hold(8)
    await setup.acknowledger.until(1)
    assert setup.acknowledger.requests == [[DeliveryReport(7, HELD, LEASE_MS)]]


async def test_the_latest_delivery_is_the_one_that_is_renewed(setup: Setup) -> None:
    setup.leases.hold(MessageSeq(7, 1))
    setup.leases.hold(MessageSeq(7, 2))
    await setup.acknowledger.until(1)
    ((report,),) = setup.acknowledger.requests
    assert isinstance(report.key, MessageSeq)
    assert report.key.token == 2


async def test_a_lost_lease_is_told_and_not_renewed(setup: Setup) -> None:
    setup.acknowledger.lost.add(7)
    setup.leases.hold(7)
    setup.leases.hold(8)
    await setup.acknowledger.until(2)
    assert setup.lost == [7]
    assert setup.acknowledger.requests[1] == [DeliveryReport(8, HELD, LEASE_MS)]


async def test_a_refused_renewal_does_not_end_a_newer_delivery(setup: Setup) -> None:
    setup.acknowledger.gate.clear()
    setup.acknowledger.lost.add(7)
    setup.leases.hold(MessageSeq(7, 1))
    await setup.acknowledger.until(1)
    setup.leases.hold(MessageSeq(7, 2))
    setup.acknowledger.gate.set()
    await until(lambda: setup.lost)
    assert [each.token for each in setup.lost] == [2], "only its own renewal ends it"


async def test_reports_outlast_an_outage(setup: Setup) -> None:
    setup.acknowledger.errors = [UnavailableError("an election"), UnavailableError("an election")]
    assert await setup.leases.post([DeliveryReport(1, DONE)]) == ()
    assert setup.acknowledger.requests == [[DeliveryReport(1, DONE)]] * 3


async def test_a_permanent_refusal_is_given_to_who_reported(setup: Setup) -> None:
    refusal = UnauthorizedError("not yours")
    setup.acknowledger.errors = [refusal]
    assert await setup.leases.post([DeliveryReport(1, DONE)]) is refusal
    assert await setup.leases.post([DeliveryReport(2, DONE)]) == ()


async def test_closing_sends_what_is_left(setup: Setup) -> None:
    setup.leases.hold(7)
    filed = setup.leases.post([DeliveryReport(1, DONE)])
    await setup.leases.close(5)
    assert filed.result() == ()
    assert setup.acknowledger.requests == [[DeliveryReport(1, DONE)]]


async def test_closing_does_not_wait_for_ever(setup: Setup) -> None:
    setup.acknowledger.gate.clear()
    setup.leases.post([DeliveryReport(1, DONE)])
    await setup.leases.close(0.01)
