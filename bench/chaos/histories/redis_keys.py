"""Whether the calls on some Redis keys can have happened one after the other, each at one moment.

Keys only grow, and each write adds a token of its own to one or several of them. So a read tells
which writes came before it and which came after it, and no order has to be searched: the calls fit
one if and only if these constraints and those of real time have no cycle.
"""

import math
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import pairwise

from bench.chaos.histories.explain import Violation
from bench.chaos.histories.operations import OpOutcome

ORDERED = ("string", "list", "stream")
"""The keys that show the order of their tokens."""
KEYS = (*ORDERED, "hash", "set", "zset")
"""Each is named for its type."""
_ANSWER_LENGTH = ("string", "list")

Tokens = tuple[str, ...]


@dataclass(slots=True)
class RedisCall:
    """A command, a transaction or a script. Times are seconds."""

    node: int
    form: str
    keys: tuple[str, ...]
    token: str | None
    """What it adds to each key; None for a read."""
    start: float
    end: float = math.inf
    """Infinite while the outcome is unknown."""
    outcome: OpOutcome = OpOutcome.UNKNOWN
    found: tuple[Tokens, ...] = ()
    """Of a read, by key."""
    counts: tuple[int, ...] = ()
    """Of a write, by key: the new length of a string or list; else how often the token is there."""

    def __str__(self) -> str:
        what = "reads" if self.token is None else f"adds {self.token} to"
        return (
            f"{self.form} at node {self.node} {what} {', '.join(self.keys)}"
            f" ({self.outcome}, from {self.start:.4f} to {self.end:.4f})"
        )


def check_keys(name: str, calls: Sequence[RedisCall]) -> int:
    """Judges all calls on keys that were absent at first. Raises Violation.

    Returns how many writes without a response were seen to have taken effect.
    """
    writes = {each.token: each for each in calls if each.token is not None}
    reads = [each for each in calls if each.token is None and each.outcome is OpOutcome.OK]
    seen: set[str] = set()
    for read in reads:
        for key, tokens in zip(read.keys, read.found, strict=True):
            _check_tokens(name, read, key, tokens, writes)
            seen.update(tokens)
    applied = [one for token, one in writes.items() if token in seen or one.outcome is OpOutcome.OK]
    for write in applied:
        for key, count in zip(write.keys, write.counts, strict=False):
            if count != 1 and key not in _ANSWER_LENGTH:
                raise Violation(
                    f"{name}: the reply for the {key} shows that this write was applied more than "
                    f"once: {write}"
                )
    order = sorted([*applied, *reads], key=lambda each: each.end)
    before = _constraints(order)
    if stuck := _stuck(before):
        lines = [f"{name}: no order of the calls explains their replies."]
        cycle = [order[at] for at in _cycle(before, stuck)]
        for one, other in pairwise([*cycle, cycle[0]]):
            lines += [f"  {one}", f"    must precede the next call, because {_reason(one, other)}"]
        raise Violation("\n".join([*lines, f"  {cycle[0]}"]))
    return sum(each.outcome is OpOutcome.UNKNOWN for each in applied)


def _check_tokens(
    name: str, read: RedisCall, key: str, tokens: Tokens, writes: dict[str, RedisCall]
) -> None:
    if len(set(tokens)) < len(tokens):
        twice = next(each for each in tokens if tokens.count(each) > 1)
        raise Violation(f"{name}: the {key} has {twice} twice: {read}")
    for length, token in enumerate(tokens, 1):
        write = writes.get(token)
        if write is None or key not in write.keys:
            raise Violation(
                f"{name}: a read found {token!r} in the {key}, but no client added it: {read}"
            )
        if write.outcome is OpOutcome.FAILED:
            raise Violation(
                f"{name}: the reply was 'not run', but the write took effect in the {key}: {write}"
            )
        told = write.counts[write.keys.index(key)] if write.counts else length
        if told != length and key in _ANSWER_LENGTH:
            raise Violation(
                f"{name}: the reply reported position {told} in the {key}, but a read found "
                f"{length}: {write}"
            )


def _constraints(order: Sequence[RedisCall]) -> list[int]:
    """For each call, as bits, those that must come before it. `order` is by end."""
    ends = [each.end for each in order]
    before = [(1 << bisect_left(ends, each.start)) - 1 for each in order]
    places = {each.token: at for at, each in enumerate(order) if each.token is not None}
    writers: defaultdict[str, set[int]] = defaultdict(set)
    for at in places.values():
        for key in order[at].keys:
            writers[key].add(at)
    for at, read in enumerate(order):
        for key, tokens in zip(read.keys, read.found, strict=False):
            seen = [places[each] for each in tokens]
            for writer in seen:
                before[at] |= 1 << writer
            for writer in writers[key].difference(seen):
                before[writer] |= 1 << at
            for one, other in pairwise(seen if key in ORDERED else ()):
                before[other] |= 1 << one
    return before


def _stuck(before: list[int]) -> list[int]:
    """The calls in or behind a cycle."""
    placed, waiting = 0, list(range(len(before)))
    while True:
        left: list[int] = []
        for at in waiting:
            if before[at] & ~placed:
                left.append(at)
            else:
                placed |= 1 << at
        if len(left) == len(waiting):
            return left
        waiting = left


def _cycle(before: list[int], stuck: list[int]) -> list[int]:
    """A shortest one, which is the easiest to read."""
    return min((found for at in stuck for found in _cycle_of(at, before, stuck)), key=len)


def _cycle_of(last: int, before: list[int], stuck: list[int]) -> Iterator[list[int]]:
    paths, reached = [[last]], {last}
    for path in paths:
        earlier = [at for at in stuck if before[path[0]] >> at & 1]
        if last in earlier:
            yield path
            return
        paths += ([at, *path] for at in earlier if at not in reached)
        reached.update(earlier)


def _reason(one: RedisCall, other: RedisCall) -> str:
    if one.end < other.start:
        return "it ended before the next call began"
    for key, tokens in zip(other.keys, other.found, strict=False):
        if one.token in tokens:
            return f"the next call saw its write in the {key}"
    for key, tokens in zip(one.keys, one.found, strict=False):
        if key in other.keys and other.token not in tokens:
            return f"it did not find {other.token} in the {key}"
    return "a read saw their writes in this order"
