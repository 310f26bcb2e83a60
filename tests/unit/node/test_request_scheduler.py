"""The order of requests, and limits on reading, when clients send too much."""

from collections.abc import Callable
from typing import TYPE_CHECKING, cast

from cluster.protocols.request_scheduler import PASS_S, READ_BYTES, RequestScheduler

if TYPE_CHECKING:
    import asyncio

MAX = 100 * READ_BYTES
STALL_S = 30.0


class FakeTimer:
    def __init__(self, callback: Callable[[], object]) -> None:
        self.callback = callback
        self.cancelled = False

    def cancel(self) -> None:
        self.cancelled = True


class FakeLoop:
    def __init__(self) -> None:
        self.soon: list[Callable[[], object]] = []
        self.timers: list[FakeTimer] = []

    def call_soon(self, callback: Callable[[], object]) -> None:
        self.soon.append(callback)

    def call_later(self, seconds: float, callback: Callable[[], object]) -> FakeTimer:
        assert seconds == STALL_S
        self.timers.append(FakeTimer(callback))
        return self.timers[-1]

    def run_pass(self) -> None:
        soon, self.soon = self.soon, []
        for callback in soon:
            callback()


class Bench:
    """An intake whose time moves only when a sender runs something."""

    def __init__(self) -> None:
        self.now = 1000.0
        self.loop = FakeLoop()
        self.scheduler = RequestScheduler(
            cast("asyncio.AbstractEventLoop", self.loop),
            bytes_max=MAX,
            stall_s=STALL_S,
            clock=lambda: self.now,
        )
        self.ran: list[str] = []


class FakeSender:
    """Has `portions` to run, each of which takes `takes_s`."""

    def __init__(self, bench: Bench, name: str, portions: int, takes_s: float = PASS_S / 2) -> None:
        self.bench = bench
        self.name = name
        self.portions = portions
        self.takes_s = takes_s
        self.may_read = True
        self.ended = False

    def run_more(self) -> bool:
        self.portions -= 1
        self.bench.now += self.takes_s
        self.bench.ran.append(self.name)
        return self.portions > 0

    def read_on(self) -> None:
        self.may_read = True

    def end_unfinished(self) -> None:
        self.ended = True
        self.bench.scheduler.forget(self)

    def hold(self, nbytes: int) -> None:
        if not self.bench.scheduler.hold(self, nbytes):
            self.may_read = False


# --- time ---


def test_requests_are_run_at_once_until_the_time_of_a_pass_is_over() -> None:
    bench = Bench()
    assert bench.scheduler.begin()
    bench.now += PASS_S
    assert not bench.scheduler.begin()
    bench.loop.run_pass()
    assert bench.scheduler.begin()


def test_a_pass_ends_in_time_and_the_next_one_goes_on() -> None:
    bench = Bench()
    for name in "abcd":
        bench.scheduler.wait(FakeSender(bench, name, 1))
    bench.loop.run_pass()
    assert bench.ran == ["a", "b"]
    bench.loop.run_pass()
    assert bench.ran == ["a", "b", "c", "d"]
    bench.loop.run_pass()
    assert not bench.loop.soon, "nothing is left to do"


def test_slow_request_does_not_starve_other_connections() -> None:
    bench = Bench()
    bench.scheduler.wait(FakeSender(bench, "slow", 3, takes_s=10 * PASS_S))
    bench.scheduler.wait(FakeSender(bench, "other", 1))
    for _ in range(4):
        bench.loop.run_pass()
    assert bench.ran == ["slow", "other", "slow", "slow"]


def test_new_sender_runs_before_busy_ones() -> None:
    bench = Bench()
    for name in "abc":
        bench.scheduler.wait(FakeSender(bench, name, 100))
    for _ in range(5):
        bench.loop.run_pass()
    bench.ran.clear()
    bench.scheduler.wait(FakeSender(bench, "new", 1))
    bench.loop.run_pass()
    assert bench.ran[0] == "new"


def test_request_queues_behind_waiting_ones() -> None:
    bench = Bench()
    bench.scheduler.wait(FakeSender(bench, "a", 2))
    assert not bench.scheduler.begin()


# --- memory ---


def full(bench: Bench) -> FakeSender:
    """A sender that holds all there is."""
    sender = FakeSender(bench, "full", 1)
    sender.hold(MAX)
    assert sender.may_read
    return sender


def test_small_requests_are_always_read() -> None:
    bench = Bench()
    full(bench).hold(2 * MAX)
    other = FakeSender(bench, "small", 1)
    other.hold(READ_BYTES)
    assert other.may_read
    assert bench.scheduler.held_bytes == 2 * MAX


def test_beyond_the_budget_only_one_connection_is_read_at_a_time() -> None:
    bench = Bench()
    holder = full(bench)
    first, second, third = (FakeSender(bench, str(number), 1) for number in range(3))
    for sender in (first, second, third):
        sender.hold(2 * READ_BYTES)
    assert [each.may_read for each in (first, second, third)] == [True, False, False]
    bench.scheduler.forget(first)
    assert [each.may_read for each in (first, second, third)] == [True, True, False]
    bench.scheduler.forget(holder)
    assert third.may_read
    assert bench.scheduler.held_bytes == 4 * READ_BYTES


def test_disconnected_sender_releases_its_bytes() -> None:
    bench = Bench()
    holder = full(bench)
    first, second = FakeSender(bench, "1", 1), FakeSender(bench, "2", 1)
    first.hold(2 * READ_BYTES)
    second.hold(2 * READ_BYTES)
    for sender in (first, second, holder):
        bench.scheduler.forget(sender)
    assert bench.scheduler.held_bytes == 0


def test_stalled_requests_are_ended_while_others_wait() -> None:
    bench = Bench()
    holder = full(bench)
    senders = [FakeSender(bench, str(number), 1) for number in range(3)]
    slow, quick, waits = senders
    for sender in senders:
        sender.hold(2 * READ_BYTES)
    bench.scheduler.forget(slow)
    slow.hold(READ_BYTES + 1)
    quick.hold(3 * READ_BYTES)
    bench.loop.timers[-1].callback()
    assert holder.ended
    assert [each.ended for each in (quick, waits)] == [False, False]
    assert waits.may_read


def test_request_that_makes_progress_is_not_ended() -> None:
    bench = Bench()
    holder = full(bench)
    first, second = FakeSender(bench, "1", 1), FakeSender(bench, "2", 1)
    for sender in (first, second):
        sender.hold(2 * READ_BYTES)
    holder.hold(MAX + READ_BYTES)
    first.hold(3 * READ_BYTES)
    bench.loop.timers[0].callback()
    assert not holder.ended
    assert not first.ended
    assert not second.ended, "it may not read, so it is not to blame"
    bench.loop.timers[1].callback()
    assert first.ended
    assert second.may_read


def test_stalled_request_is_kept_while_no_other_waits() -> None:
    bench = Bench()
    holder = full(bench)
    first, second = FakeSender(bench, "1", 1), FakeSender(bench, "2", 1)
    first.hold(2 * READ_BYTES)
    second.hold(2 * READ_BYTES)
    bench.scheduler.forget(second)
    bench.loop.timers[0].callback()
    assert len(bench.loop.timers) == 1
    assert not holder.ended
    assert not first.ended


def test_a_connection_is_not_blamed_for_the_time_in_which_it_may_not_read() -> None:
    bench = Bench()
    first, second = FakeSender(bench, "1", 1), FakeSender(bench, "2", 1)
    second.hold(2 * READ_BYTES)
    first.hold(MAX)
    second.hold(2 * READ_BYTES + 1000)
    first.hold(2 * MAX)
    bench.loop.timers[0].callback()
    assert (second.may_read, second.ended) == (False, False)
