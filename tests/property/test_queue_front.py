"""The cached front of a queue always equals its first ready messages."""

from __future__ import annotations

from typing import cast

from hypothesis import given, settings
from hypothesis import strategies as st

from cluster.primitives.queue.front import LOADED, ReadyMessageCache
from cluster.primitives.queue.messages import READY, Message
from tests.support.cases import examples

numbers = st.integers(0, 4 * LOADED)
steps = st.one_of(
    st.tuples(st.just("add"), st.lists(numbers, max_size=LOADED)),
    st.tuples(st.just("take the first"), st.integers(1, 2 * LOADED)),
    st.tuples(st.just("remove"), st.lists(numbers, max_size=LOADED)),
    st.tuples(st.just("clear"), st.none()),
)


def message(number: int) -> Message:
    ready = Message(READY, number, 0, 0)
    ready.key = b"%04d" % number
    return ready


class Queue:
    """All of its messages, and the front that is told of them."""

    def __init__(self, content: set[int]) -> None:
        self.content = content
        self.front = ReadyMessageCache()
        self.scans = 0

    def look(self, count: int) -> list[int]:
        expected = sorted(self.content)[:count]
        if wanted := self.front.lacks(count):
            self.scans += 1
            rest = [
                each for each in map(message, sorted(self.content)) if each.key >= self.front.end
            ]
            self.front.extend(rest[:wanted], is_whole=len(rest) < wanted)
        assert [each.sequence for each in self.front.first[:count]] == expected
        return expected

    def add(self, number: int) -> None:
        if number not in self.content:
            self.content.add(number)
            self.front.added(message(number))

    def remove(self, number: int) -> None:
        if number in self.content:
            self.content.remove(number)
            self.front.removed(message(number))


@settings(max_examples=examples(300))
@given(st.sets(numbers), st.lists(st.tuples(steps, st.integers(0, 2 * LOADED)), max_size=20))
def test_front_equals_the_first_ready_messages(
    content: set[int], what: list[tuple[tuple[str, object], int]]
) -> None:
    queue = Queue(content)
    for (step, argument), looked in what:
        if step == "take the first":
            assert isinstance(argument, int)
            for number in queue.look(argument):
                queue.remove(number)
        elif step == "clear":
            queue.content.clear()
            queue.front.cleared()
        else:
            for number in cast("list[int]", argument):
                queue.add(number) if step == "add" else queue.remove(number)
        queue.look(looked)


def test_dequeues_rarely_scan() -> None:
    count = 4 * LOADED
    queue = Queue(set(range(count)))
    for expected in range(count):
        assert queue.look(1) == [expected]
        queue.remove(expected)
    assert queue.scans == count // LOADED
