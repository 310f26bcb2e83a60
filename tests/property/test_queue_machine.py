"""Queues in the state machine, compared with a simple model."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, cast

import pytest
from hypothesis import settings
from hypothesis.stateful import invariant, rule

from cluster.levels import FIRST, NEWEST
from cluster.primitives.pauses import pause_ms
from cluster.primitives.queue import layouts as codes
from cluster.primitives.queue.dedup import DEDUP_MS
from cluster.state.commands import BELOW_FLOOR, EMPTY, OPEN_SESSION, SESSION_UNKNOWN
from cluster.state.sessions import SESSION_IDLE_MS
from cluster.state.store import Table
from flo.wire.messages.outcomes import DeliveryOutcome, RetryBackoff
from flo.wire.messages.queue import DELIVERY_CONSUME
from flo.wire.status import Reason
from tests.property.machines import BatchMachine
from tests.support.cases import examples
from tests.unit.state.helpers import START_MS
from tests.unit.state.queue_bench import Counts, QueueBench
from tests.unit.state.queue_strategies import (
    LEASE_MS,
    QUEUES,
    queue_batches,
    queue_steps_ms,
    settling_batches,
)

if TYPE_CHECKING:
    from collections.abc import Iterable

    from cluster.primitives.queue.layouts import BatchItem
    from cluster.primitives.queue.reads import Answered
    from cluster.state.commands import Command, Result

READY, DELAYED, LEASED, DEAD = "ready", "delayed", "leased", "dead"


@dataclass
class ModelMessage:
    sequence: int
    payload: bytes
    enqueued_at_ms: int
    priority: int
    place: str = READY
    at_ms: int = 0
    """When a delay or a lease ends; the number of the death of a dead letter."""
    deliveries: int = 0
    excused: int = 0
    was_delayed: bool = False

    @property
    def attempts(self) -> int:
        return self.deliveries - self.excused

    def shown(self) -> Answered:
        return self.sequence, self.payload, self.enqueued_at_ms, self.attempts, self.priority

    def size(self) -> int:
        return len(self.payload) + 25


@dataclass
class ModelQueue:
    messages: dict[int, ModelMessage] = field(default_factory=dict[int, ModelMessage])
    dedup: dict[bytes, tuple[int, int]] = field(default_factory=dict[bytes, tuple[int, int]])
    last_sequence: int = 0
    deaths: int = 0
    delivery: int = 0
    visibility_ms: int = LEASE_MS
    max_attempts: int = 5
    retries: RetryBackoff = field(default_factory=RetryBackoff)

    def at(self, place: str) -> list[ModelMessage]:
        found = [each for each in self.messages.values() if each.place == place]
        if place == READY:
            return sorted(found, key=lambda each: (each.priority, each.sequence))
        return sorted(found, key=lambda each: (each.at_ms, each.sequence))

    def bury(self, message: ModelMessage) -> None:
        self.deaths += 1
        message.place, message.at_ms = DEAD, self.deaths

    def give_back(self, message: ModelMessage) -> None:
        if message.attempts >= self.max_attempts:
            self.bury(message)
        else:
            message.place = READY

    def give_back_after(self, message: ModelMessage, stamp_ms: int, ms: int | None) -> None:
        """None is the pause after a failure."""
        if ms is None:
            numbers = message.attempts, message.sequence, message.deliveries
            ms = pause_ms(self.retries, *numbers)
        self.give_back(message)
        if message.place == READY and ms:
            message.place, message.at_ms = DELAYED, stamp_ms + ms

    def discard(self, sequence: int) -> None:
        """Its key is free."""
        del self.messages[sequence]
        self.dedup = {key: known for key, known in self.dedup.items() if known[0] != sequence}

    def waits(self, known: tuple[int, int]) -> bool:
        """Whether a key belongs to a delayed message that was not delivered yet."""
        message = self.messages.get(known[0])
        return message is not None and message.was_delayed and not message.deliveries

    def forget_keys(self, stamp_ms: int) -> None:
        self.dedup = {
            key: known
            for key, known in self.dedup.items()
            if known[1] > stamp_ms or self.waits(known)
        }

    def leased(self, sequences: Iterable[int]) -> Iterable[ModelMessage]:
        for sequence in sequences:
            message = self.messages.get(sequence)
            if message is not None and message.place == LEASED:
                yield message

    def time_passes(self, stamp_ms: int) -> None:
        for message in sorted(self.messages.values(), key=lambda each: (each.at_ms, each.sequence)):
            if message.place in (DELAYED, LEASED) and message.at_ms <= stamp_ms:
                if message.place == DELAYED:
                    message.place = READY
                else:
                    self.give_back(message)
        self.forget_keys(stamp_ms)


@dataclass
class ModelSession:
    token: int
    last_stamp_ms: int
    floor: int = 0
    results: dict[int, Result] = field(default_factory=dict[int, "Result"])


class Model:
    """Queues in dictionaries."""

    def __init__(self, level: int) -> None:
        self.level = level
        self.stamp_ms = 0
        self.queues: dict[bytes, ModelQueue] = {}
        self.sessions: dict[int, ModelSession] = {}
        self.deleted: dict[bytes, int] = {}

    def run(self, stamp_ms: int, batch: list[Command]) -> list[Result]:
        self.stamp_ms = max(self.stamp_ms, stamp_ms)
        for queue in self.queues.values():
            queue.time_passes(self.stamp_ms)
        results = [self._answer(command) for command in batch]
        for queue in self.queues.values():
            queue.forget_keys(self.stamp_ms)
        return results

    def _answer(self, command: Command) -> Result:
        session_id, sequence, floor = cast("tuple[int, int, int]", command[1:4])
        if session_id == 0:
            return self._execute(command)
        session = self.sessions.get(session_id)
        if session is None or self.stamp_ms - session.last_stamp_ms >= SESSION_IDLE_MS:
            return (SESSION_UNKNOWN,)
        session.last_stamp_ms = self.stamp_ms
        session.floor = max(session.floor, floor)
        if sequence < session.floor:
            return (BELOW_FLOOR,)
        if sequence in session.results:
            return session.results[sequence]
        result = self._execute(command)
        if result[0] != EMPTY:
            session.results[sequence] = result
        return result

    def _open(self, token: int) -> Result:
        for session_id, session in self.sessions.items():
            if session.token == token and self.stamp_ms - session.last_stamp_ms < SESSION_IDLE_MS:
                session.last_stamp_ms = self.stamp_ms
                return 0, session_id
        session_id = len(self.sessions) + 1
        self.sessions[session_id] = ModelSession(token, self.stamp_ms)
        return 0, session_id

    def _execute(self, command: Command) -> Result:
        code = command[0]
        if code == OPEN_SESSION:
            return self._open(cast("int", command[4]))
        name, arguments = cast("bytes", command[5]), command[6:]
        if code == codes.DELETE:
            return self._delete(name, force=bool(arguments[0]))
        if code in (codes.ENQUEUE, codes.ENQUEUE_BATCH, codes.CONFIGURE, codes.SET_RETRIES):
            queue = self.queues.get(name) or self._make(name)
        else:
            queue = self.queues.get(name, ModelQueue())
        if code == codes.ENQUEUE:
            sequence, repeated = self._add(queue, cast("BatchItem", arguments))
            return (0, sequence, 1) if repeated else (0, sequence)
        if code == codes.ENQUEUE_BATCH:
            items = cast("tuple[BatchItem, ...]", arguments[0])
            added = [self._add(queue, item) for item in items]
            sequences, repeated = zip(*added, strict=True)
            return (0, sequences, repeated) if any(repeated) else (0, sequences)
        if code == codes.DEQUEUE:
            return self._dequeue(queue, *cast("tuple[int, int | None, int]", arguments))
        if code == codes.CONFIGURE:
            delivery, visibility_ms, max_attempts = cast("tuple[int | None, ...]", arguments)
            queue.delivery = queue.delivery if delivery is None else delivery
            queue.visibility_ms = visibility_ms or queue.visibility_ms
            queue.max_attempts = max_attempts or queue.max_attempts
            return (0,)
        if code == codes.SET_RETRIES:
            queue.retries = RetryBackoff(*cast("tuple[int, int]", arguments))
            return (0,)
        if code == codes.SETTLE:
            return self._settle(queue, cast("tuple[codes.Report, ...]", arguments[0]))
        if code in (codes.PURGE, codes.DLQ_PURGE):
            goes = {
                each.sequence
                for each in queue.messages.values()
                if (each.place == DEAD) == (code == codes.DLQ_PURGE)
            }
            for sequence in goes:
                if self.level < 5:
                    del queue.messages[sequence]
                else:
                    queue.discard(sequence)
            return 0, len(goes)
        return self._change(queue, code, arguments)

    def _make(self, name: bytes) -> ModelQueue:
        last = self.deleted.pop(name, 0)
        self.queues[name] = ModelQueue(last_sequence=last)
        return self.queues[name]

    def _delete(self, name: bytes, *, force: bool) -> Result:
        queue = self.queues.get(name)
        if queue is None:
            return 0, False
        if queue.messages and not force:
            return (Reason.CONDITION_FAILED,)
        del self.queues[name]
        if queue.last_sequence:
            self.deleted[name] = queue.last_sequence
        return 0, True

    def _change(self, queue: ModelQueue, code: object, arguments: tuple[object, ...]) -> Result:
        if code == codes.DLQ_REQUEUE_AFTER:
            delay_ms, takes_all, named = cast("tuple[int, int, tuple[int, ...]]", arguments)
            return 0, self._requeue(queue, queue.messages if takes_all else named, delay_ms)
        sequences = cast("tuple[int, ...]", arguments[0])
        if code == codes.DLQ_REQUEUE:
            self._requeue(queue, sequences, 0)
            return (0,)
        for message in queue.leased(sequences):
            if code == codes.ACK:
                del queue.messages[message.sequence]
            elif code == codes.TOUCH:
                extend_ms = cast("int | None", arguments[1])
                message.at_ms = self.stamp_ms + (extend_ms or queue.visibility_ms)
            elif arguments[1]:
                queue.bury(message)
            else:
                queue.give_back(message)
        return (0,)

    def _requeue(self, queue: ModelQueue, sequences: Iterable[int], delay_ms: int) -> int:
        count = 0
        for sequence in sequences:
            message = queue.messages.get(sequence)
            if message is None or message.place != DEAD:
                continue
            count += 1
            if self.level < 5:
                message.deliveries = 0
            else:
                message.excused = message.deliveries
            message.place, message.at_ms = READY, self.stamp_ms + delay_ms
            if delay_ms:
                message.place = DELAYED
        return count

    def _settle(self, queue: ModelQueue, reports: tuple[codes.Report, ...]) -> Result:
        lost: list[int] = []
        for place, (sequence, token, outcome, ms) in enumerate(reports):
            message = queue.messages.get(sequence)
            if message is None:
                continue
            is_leased = message.place == LEASED
            counts = is_leased if token == 0 else token == message.deliveries
            if not counts and (token == 0 or outcome != DeliveryOutcome.DONE or is_leased):
                lost.append(place)
            elif outcome == DeliveryOutcome.DONE:
                del queue.messages[sequence]
            elif outcome == DeliveryOutcome.BACK and ms is None and not is_leased:
                pass
            elif outcome == DeliveryOutcome.DEAD:
                queue.bury(message)
            elif outcome == DeliveryOutcome.HELD:
                message.place = LEASED
                message.at_ms = self.stamp_ms + (queue.visibility_ms if ms is None else ms)
            elif outcome == DeliveryOutcome.UNSEEN:
                message.place = READY
                message.excused = min(message.excused + 1, message.deliveries)
            else:
                after_ms = 0 if ms is None and outcome == DeliveryOutcome.BACK else ms
                queue.give_back_after(message, self.stamp_ms, after_ms)
        return 0, tuple(lost)

    def _add(self, queue: ModelQueue, item: BatchItem) -> tuple[int, int]:
        payload, priority, delay_ms, dedup_key = item
        if self.level >= 5:
            queue.forget_keys(self.stamp_ms)
        if dedup_key is not None and dedup_key in queue.dedup:
            return queue.dedup[dedup_key][0], int(self.level >= 5)
        queue.last_sequence = sequence = queue.last_sequence + 1
        if dedup_key is not None:
            queue.dedup[dedup_key] = (sequence, self.stamp_ms + DEDUP_MS)
        message = ModelMessage(sequence, payload, self.stamp_ms, priority)
        if delay_ms:
            message.place, message.at_ms = DELAYED, self.stamp_ms + delay_ms
            message.was_delayed = self.level >= 5
        queue.messages[sequence] = message
        return sequence, 0

    def _dequeue(
        self, queue: ModelQueue, count: int, visibility_ms: int | None, max_bytes: int
    ) -> Result:
        ready = queue.at(READY)
        if not ready:
            return (EMPTY,)
        room = max_bytes - 4
        if ready[0].size() > room and self.level >= 5:
            ready = [message for message in ready if message.size() <= room] or ready
        if ready[0].size() > room:
            ready[0].deliveries += 1
            queue.give_back(ready[0])
            return (Reason.FIELD_TOO_LONG,)
        taken: list[Answered] = []
        tokens: list[int] = []
        for message in ready[:count]:
            room -= message.size()
            if room < 0:
                break
            message.deliveries += 1
            taken.append(message.shown())
            tokens.append(message.deliveries)
            if queue.delivery == DELIVERY_CONSUME:
                del queue.messages[message.sequence]
            else:
                message.place = LEASED
                message.at_ms = self.stamp_ms + (visibility_ms or queue.visibility_ms)
        if self.level >= 5 and queue.delivery != DELIVERY_CONSUME:
            return 0, tuple((*shown, token) for shown, token in zip(taken, tokens, strict=True))
        return 0, tuple(taken)


class QueuesAgainstModel(BatchMachine):
    """Entries, the same entries again, restarts, copies and full disks, in any order."""

    level = FIRST
    batches, steps_ms = queue_batches, queue_steps_ms

    def __init__(self) -> None:
        super().__init__(QueueBench())
        self.bench.rise(self.level)
        self.model = Model(self.level)

    @rule()
    def go_on_with_a_copy(self) -> None:
        self.bench.copy()

    @invariant()
    def looks_agree(self) -> None:
        for name in QUEUES:
            queue = self.model.queues.get(name, ModelQueue())
            assert list(self.bench.peek(queue=name)) == [each.shown() for each in queue.at(READY)]
            assert self.bench.dead(queue=name) == [each.sequence for each in queue.at(DEAD)]
            places = (READY, DELAYED, LEASED, DEAD)
            assert self.bench.counts(queue=name) == Counts(*(len(queue.at(p)) for p in places))
        assert self.bench.names() == sorted(self.model.queues)

    @invariant()
    def every_message_is_in_one_place_and_nothing_else_is_there(self) -> None:
        queues = self.model.queues.values()
        ready, delayed, leased, dead = (
            sum(len(queue.at(place)) for queue in queues)
            for place in (READY, DELAYED, LEASED, DEAD)
        )
        keys = sum(len(queue.dedup) for queue in queues) + len(self.model.deleted)
        waiting = sum(queue.waits(known) for queue in queues for known in queue.dedup.values())
        rows = self.bench.rows
        assert rows(Table.QUEUE_BODY) == ready + delayed + leased + dead
        assert rows(Table.QUEUE_READY) == ready
        assert rows(Table.QUEUE_STATE) == delayed + leased + dead
        assert rows(Table.QUEUE_DEAD) == dead
        assert rows(Table.QUEUE_DEDUP) == keys
        assert rows(Table.TIMERS) == delayed + leased + keys - waiting
        assert rows(Table.GARBAGE) == 0
        with self.bench.read() as txn:
            ids = [key for key, _ in txn.scan(Table.META, b"id") if key.startswith(b"id")]
        assert len(ids) == len(queues)

    def compare(self, batch: list[Command], at_ms: int) -> None:
        expected = self.model.run(START_MS + at_ms, batch)
        results = self.bench.run(*batch, at_ms=at_ms)
        for got, want in zip(results, expected, strict=True):
            assert _comparable(got) == _shortened(want)
            if got[1:2] in ((b"leased",), (b"consumed",)):
                # A response leaves out what has gone since.
                wanted = cast("tuple[Answered, ...]", want[1])
                assert set(self.bench.messages(got)) <= {message[:5] for message in wanted}


def _comparable(result: Result) -> Result:
    """Without what the model does not know: ids and texts."""
    if result[0] in (Reason.FIELD_TOO_LONG, Reason.CONDITION_FAILED):
        return result[:1]
    if result[1:2] == (b"leased",):
        return 0, result[3]
    if result[1:2] == (b"consumed",):
        return _shortened((0, result[2]))
    return result


def _shortened(result: Result) -> Result:
    """Of messages the sequence, the token if there is one, and the number of deliveries."""
    if len(result) == 2 and isinstance(result[1], tuple):
        taken = cast("tuple[Answered | int, ...]", result[1])
        return 0, tuple(
            each if isinstance(each, int) else (each[0], *each[5:], each[3]) for each in taken
        )
    return result


class SettlingAgainstModel(QueuesAgainstModel):
    """The same at the newest level, with outcomes of deliveries, pauses and keys that are freed."""

    level = NEWEST

    @rule(batch=settling_batches, step_ms=queue_steps_ms)
    def settle(self, batch: list[Command], step_ms: int) -> None:
        self.at_ms += step_ms
        self._run(batch)


class ManyDeadLetters(SettlingAgainstModel):
    """The same with the purges of a queue that has too many dead letters to walk them."""

    def __init__(self) -> None:
        super().__init__()
        self.patch = pytest.MonkeyPatch()
        self.patch.setattr("cluster.primitives.queue.purge.WALKED_MAX", 0)

    def teardown(self) -> None:
        self.patch.undo()
        super().teardown()


TestQueueMachine = QueuesAgainstModel.TestCase
TestQueueMachine.settings = settings(max_examples=examples(80), stateful_step_count=40)
TestSettling = SettlingAgainstModel.TestCase
TestSettling.settings = settings(max_examples=examples(80), stateful_step_count=40)
TestManyDeadLetters = pytest.mark.nightly(ManyDeadLetters.TestCase)
TestManyDeadLetters.settings = TestSettling.settings
