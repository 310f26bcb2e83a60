"""What a program gets from a watch, whatever it does meanwhile."""

import asyncio
from collections import deque
from typing import TYPE_CHECKING, cast

import pytest

from flo import BadRequestError, ValidationError
from flo._kv_watch import BUFFER_BYTES_MAX, START, KeyWatcher, places_after
from flo.kv_types import KVChange
from flo.wire.counters import COUNTER_MARK
from flo.wire.messages.kv_watch import KvChange, KvChanges, KvWatch, KvWatchCursor
from flo.wire.status import Ran, Reason

if TYPE_CHECKING:
    from flo._rpc.caller import RpcCaller

V9 = KvWatchCursor(9, 9, 0, None)


class Scripted:
    """A caller that answers each partition from a list, and then waits. Its nodes know no sets."""

    interruptions = 0
    _in_flight_max = 100

    def __init__(self, *answers: list[KvChanges | Exception]) -> None:
        self._answers = list(map(deque, answers))
        self.asked: list[KvWatch] = []
        self.waiting = 0
        self.has_told_all = asyncio.Event()

    async def call(self, request: KvWatch, *, partition: int, wait_ms: int) -> KvChanges:
        if not isinstance(request, KvWatch):
            raise BadRequestError("unknown", reason=Reason.UNKNOWN_OP, ran=Ran.NO)
        self.asked.append(request)
        answers = self._answers[partition]
        if not answers:
            self.waiting += 1
            if self.waiting == len(self._answers):
                self.has_told_all.set()
            try:
                await asyncio.Event().wait()
            finally:
                self.waiting -= 1
        answer = answers.popleft()
        if isinstance(answer, Exception):
            raise answer
        return answer


def watch(scripted: Scripted, partitions: int = 1, *, mark: bool = False) -> KeyWatcher:
    requests = [KvWatch(each, b"default", b"", False, START) for each in range(partitions)]
    started = KeyWatcher(lambda: cast("RpcCaller", scripted), requests, mark_current=mark)
    started.begin()
    return started


def told(*changes: KvChange, place: KvWatchCursor = V9, lost: bool = False) -> KvChanges:
    return KvChanges(lost, place.listed is not None, place, changes)


async def take(watch: KeyWatcher, count: int) -> list[KVChange]:
    return [await watch.next() for _ in range(count)]


async def test_a_slow_program_gets_the_last_state_of_each_key() -> None:
    answers = [told(KvChange(b"a", n, b"%d" % n), KvChange(b"b", 99, b"b")) for n in range(5)]
    scripted = Scripted([*answers, told(KvChange(b"a", 100, None))])
    slow = watch(scripted)
    await scripted.has_told_all.wait()
    changes = await take(slow, 2)
    assert [(each.key, each.value) for each in changes] == [("b", b"b"), ("a", None)]
    await slow.end()
    assert not scripted.waiting


async def test_a_position_is_reached_with_the_last_change_of_an_answer() -> None:
    listing = KvWatchCursor(3, 3, 0, b"a")
    scripted = Scripted(
        [
            told(KvChange(b"a", 1, b""), place=listing),
            told(KvChange(b"b", 2, b""), KvChange(b"c", 9, b"")),
        ],
        [told(place=KvWatchCursor(4, 4, 0, None))],
    )
    started = watch(scripted, 2)
    await scripted.has_told_all.wait()
    assert [each.position for each in await take(started, 3)] == ["-.-", "-.-", "9.4"]
    await started.end()


async def test_an_item_says_that_everything_was_told() -> None:
    scripted = Scripted([told(KvChange(b"a", 1, b""))], [told()])
    started = watch(scripted, 2, mark=True)
    first, second = await take(started, 2)
    assert (first.key, first.current, second.key, second.current) == ("a", False, "", True)
    await started.end()


async def test_a_key_that_changes_again_still_comes_before_that_item() -> None:
    scripted = Scripted([told(KvChange(b"a", 1, b"")), told(KvChange(b"a", 10, b""))])
    started = watch(scripted, mark=True)
    await scripted.has_told_all.wait()
    assert [each.version for each in await take(started, 3)] == [1, 0, 10]
    await started.end()


async def test_after_a_compaction_everything_is_asked_for_again() -> None:
    scripted = Scripted(
        [told(KvChange(b"a", 1, b""), lost=True), told(KvChange(b"a", 1, b""))],
        [told(KvChange(b"b", 1, b"")), told(KvChange(b"b", 1, b""))],
    )
    started = watch(scripted, 2)
    changes = await take(started, 3)
    assert changes[0] == KVChange("", None, 0, "-.-", compacted=True)
    assert {each.key for each in changes[1:]} == {"a", "b"}
    await started.end()


async def test_a_refusal_ends_the_watch() -> None:
    refusal = BadRequestError("no", reason=Reason.MALFORMED, ran=Ran.NO)
    started = watch(Scripted([told(KvChange(b"a", 1, b"")), refusal]))
    assert (await started.next()).key == "a"
    with pytest.raises(BadRequestError):
        await started.next()
    await started.end()


async def test_a_slow_program_does_not_fill_the_memory() -> None:
    size = BUFFER_BYTES_MAX // 4
    answers = [told(KvChange(b"%d" % n, n, bytes(size))) for n in range(9)]
    scripted = Scripted([*answers])
    slow = watch(scripted)
    for _ in range(100):
        await asyncio.sleep(0)
    assert len(scripted.asked) == 4
    assert [each.key for each in await take(slow, 9)] == [str(n) for n in range(9)]
    await slow.end()


async def test_counters_are_numbers() -> None:
    started = watch(Scripted([told(KvChange(b"n", COUNTER_MARK | 7, bytes([5, *bytes(7)])))]))
    change = await started.next()
    assert (change.version, change.counter) == (7, 5)
    await started.end()


def test_positions() -> None:
    assert places_after(None, 2) == [START, START]
    assert places_after("7.-", 2) == [KvWatchCursor(7, 7, 0, None), START]
    assert places_after(7, 1) == [KvWatchCursor(7, 7, 0, None)]


@pytest.mark.parametrize("after", ["7", "7.8.9", "7.x", "", "7.", -1, "7.٣", str(1 << 64) + ".1"])
def test_what_is_no_position(after: str | int) -> None:
    with pytest.raises(ValidationError, match="position"):
        places_after(after, 2)
