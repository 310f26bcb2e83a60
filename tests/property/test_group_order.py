"""Order after failures: whatever happens to consumers, the records of a lane first succeed in the
order of the stream, and every record succeeds.

The consumers work as `StreamWorker` does: one record of a lane at a time. When one fails, or its
report is lost, the rest of the lane goes back unseen.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from hypothesis import given
from hypothesis import strategies as st

from cluster.levels import NEWEST
from flo.wire.messages.outcomes import DeliveryOutcome
from tests.unit.state import stream_kit as kit
from tests.unit.state.stream_kit import Delivered, Settings, StreamBench

if TYPE_CHECKING:
    from cluster.primitives.stream.rows import Id

SHARED, EXCLUSIVE, KEY_SHARED = 0, 1, 2
PLACES = [0, 1, 2]
"""Each place has one consumer at a time."""
TIMEOUT_MS = 5_000

places = st.sampled_from(PLACES)
numbers = st.integers(1, 4)
whats = ["read", "read", "begin", "begin", "finish", "finish", "fail", "die", "return", "renew"]
works = st.tuples(st.sampled_from(whats), places, numbers)
others = st.tuples(st.sampled_from(["append", "pass time"]), st.integers(0, 3), numbers)
steps = st.lists(st.one_of(works, works, works, others), max_size=80)


@dataclass
class Consumer:
    """What a consumer has, as it knows it."""

    name: bytes
    held: list[Delivered] = field(default_factory=list[Delivered])
    begun: list[Delivered] = field(default_factory=list[Delivered])

    def next(self) -> Delivered | None:
        """The first record that may begin now."""
        busy = {each.lane for each in self.begun if each.lane is not None}
        return next((each for each in self.held if each.lane not in busy), None)

    def take_lane(self, lane: int | None) -> list[Delivered]:
        """Removes what is held of a lane."""
        if lane is None:
            return []
        rest = [each for each in self.held if each.lane == lane]
        self.held = [each for each in self.held if each.lane != lane]
        return rest


class Run:
    """A group, its consumers, and what has succeeded."""

    def __init__(self, mode: int, slots: int) -> None:
        self.mode = mode
        self.bench = StreamBench(level=NEWEST)
        settings = Settings(TIMEOUT_MS, max_deliver=0, slots=slots)
        self.bench.one(kit.group_create(mode=mode, settings=settings))
        self.at_ms = 0
        self.born = 0
        self.consumers = [self.bear() for _ in PLACES]
        self.keys: dict[Id, int] = {}
        self.done: set[Id] = set()

    def bear(self) -> Consumer:
        """A new process has a new name."""
        self.born += 1
        return Consumer(b"%d" % self.born)

    def step(self, what: str, place: int, number: int) -> None:
        if what == "append":
            name = b"key %d" % place if place else None
            command = kit.append(*[b"x"] * number, key=name)
            _, ms, sequence = self.bench.one(command, at_ms=self.at_ms)
            assert isinstance(ms, int)
            assert isinstance(sequence, int)
            self.keys |= {(ms, sequence + each): place for each in range(number)}
        elif what == "pass time":
            self.at_ms += 10 ** (place + 1) * number
            self.bench.run(at_ms=self.at_ms)
        else:
            self.work(self.consumers[place], what, number)

    def work(self, consumer: Consumer, what: str, number: int) -> None:
        following = consumer.next()
        if what == "read":
            consumer.held += self.bench.deliver(consumer.name, number, at_ms=self.at_ms)
        elif what == "begin" and following is not None:
            consumer.held.remove(following)
            consumer.begun.append(following)
        elif what in ("finish", "fail") and consumer.begun:
            delivery = consumer.begun.pop(number % len(consumer.begun))
            self.end(consumer, delivery, is_done=what == "finish")
        elif what == "die":
            self.consumers[self.consumers.index(consumer)] = self.bear()
        elif what == "return":
            reports = [
                kit.report(each.id, each.token, DeliveryOutcome.UNSEEN) for each in consumer.held
            ]
            consumer.held = []
            self.settle(consumer, reports)
        elif what == "renew":
            every = consumer.begun + consumer.held
            self.settle(
                consumer, [kit.report(each.id, each.token, DeliveryOutcome.HELD) for each in every]
            )

    def end(self, consumer: Consumer, delivery: Delivered, *, is_done: bool) -> None:
        of, token, lane = delivery
        outcome = DeliveryOutcome.DONE if is_done else DeliveryOutcome.FAILED
        if is_done:
            self.succeed(of)
        rest = [] if is_done else consumer.take_lane(lane)
        reports = [kit.report(each.id, each.token, DeliveryOutcome.UNSEEN) for each in rest]
        lost = self.settle(consumer, [kit.report(of, token, outcome), *reports])
        if 0 in lost:
            rest = consumer.take_lane(lane)
            self.settle(
                consumer, [kit.report(each.id, each.token, DeliveryOutcome.UNSEEN) for each in rest]
            )

    def settle(
        self, consumer: Consumer, reports: list[tuple[int, int, int, int, int | None]]
    ) -> tuple[int, ...]:
        command = kit.settle(*reports, consumer=consumer.name)
        code, lost = self.bench.one(command, at_ms=self.at_ms)
        assert code == 0
        assert isinstance(lost, tuple)
        return lost

    def succeed(self, of: Id) -> None:
        key = self.keys[of]
        for earlier in sorted(self.keys):
            if earlier == of:
                break
            is_before = self.mode == EXCLUSIVE or (
                self.mode == KEY_SHARED and key and self.keys[earlier] == key
            )
            assert not is_before or earlier in self.done, f"{of} succeeds before {earlier}"
        self.done.add(of)


@given(steps, st.sampled_from([SHARED, EXCLUSIVE, KEY_SHARED]), st.sampled_from([1, 1024]))
def test_records_of_a_lane_first_succeed_in_order(
    steps: list[tuple[str, int, int]], mode: int, slots: int
) -> None:
    run = Run(mode, slots)
    for step in steps:
        run.step(*step)
    # Everybody dies. One consumer is left, and does all there is.
    run.consumers = [run.bear() for _ in PLACES]
    for _ in range(1_000):
        if not run.bench.pending() and run.done == set(run.keys):
            break
        run.step("pass time", 3, 4)
        for what in ("read", "begin", "finish"):
            run.step(what, 0, 1)
    assert run.done == set(run.keys)
    record = run.bench.group_record()
    assert (record.pending, record.due, record.parked, record.paused) == (0, 0, 0, 0)
