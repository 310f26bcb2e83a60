"""Calls that are blocked at the leader until there is data for them.

A call that found nothing is parked under its topic. Each applied entry reports the topics it
touched, and about how many calls it can serve. That wakes all parked reads, and as many writes
(which take something away) as can be served, in order of arrival. A woken call that finds nothing
is parked again in its old place. If it ends without taking anything, the next tick wakes the next
call in line; the ending call never does so itself. A call that was refused temporarily is held, and
retried with a tick.

A topic that begins with `p` is woken by every topic `k` (a key) that continues it; a NUL at its end
stands for the end of the key. A Redis pop queues in the line of each key that it waits for.
"""

from __future__ import annotations

from bisect import bisect_left, insort
from heapq import heapify, heappop, heappush
from itertools import count, islice
from typing import TYPE_CHECKING, Protocol

from cluster.primitives.redis.topics import POPS, STREAM_READS

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping

_KEY, _PREFIX = b"k", b"p"
_ENDS_SLACK = 1024
_RETRIES_PER_TICK = 256
"""Held calls that one tick retries: if one is refused, most are."""


class Patient(Protocol):
    """A call that may be blocked."""

    is_write: bool
    ticket: int
    """Its place in the order of arrival; 0 until it is parked for the first time."""
    wait_until: float
    """Deadline in monotonic seconds."""

    @property
    def topics(self) -> tuple[bytes, ...]:
        """The topic it waits for, then wider topics that also wake it. The last but one, or the
        only one, identifies the line in which it queues."""
        ...

    def woken(self, line: bytes) -> None:
        """Tries again, as there may be data. If this call takes nothing, it must have the next one
        in `line` woken (`wake_later`)."""
        ...

    def again(self) -> None:
        """Tries again some time after a refusal."""
        ...

    def wait_over(self) -> None:
        """Ends the call: nothing came before the deadline."""
        ...

    def on_not_leader(self, leader: int) -> None:
        """Ends the call, as this node does not lead; `leader` is the node to ask, 0 when
        unknown."""
        ...


class Waiting:
    """The blocked calls of one replica; only a leader has any."""

    def __init__(self, most: int) -> None:
        self._most = most
        self.watchers: dict[bytes, Callable[[], None]] = {}
        """Called whenever their topic is touched. They do not count as blocked calls."""
        self.is_early = False
        """True while calls are woken for data that is not applied yet."""
        self._tickets = count(1)
        self._pushes = count()
        self._parked: dict[bytes, list[Patient]] = {}
        self._followers: dict[bytes, set[bytes]] = {}
        """For each wider topic, the topics to wake with it."""
        self._prefixes: dict[int, int] = {}
        """The number of prefix topics with parked calls, by length."""
        self._members: dict[Patient, None] = {}
        self._held: dict[Patient, None] = {}
        """Members that were refused temporarily, and so queue under no topic."""
        self._owed: dict[bytes, int] = {}
        """Calls to wake with the next tick, by topic."""
        self._ends: list[tuple[float, int, Patient]] = []
        """A heap by deadline. It may hold ended calls, and duplicates, until it is rebuilt."""

    def __len__(self) -> int:
        return len(self._members)

    def park(self, call: Patient) -> bool:
        """Keeps a call until it is woken, cancelled or timed out; false when too many calls wait.

        A call that was parked before keeps its place.
        """
        if not self._enter(call):
            return False
        own, wider = _split(call.topics)
        for topic in own:
            if topic not in self._parked:
                self._parked[topic] = []
                if topic.startswith(_PREFIX):
                    self._prefixes[len(topic)] = self._prefixes.get(len(topic), 0) + 1
            insort(self._parked[topic], call, key=_ticket_of)
        for each in wider:
            self._followers.setdefault(each, set()).add(own[0])
        return True

    def hold(self, call: Patient) -> bool:
        """Keeps a call that was refused temporarily, to retry it with a tick; false when too many
        calls wait. It keeps its place, but queues under no topic, since it has not seen whether
        there is data."""
        if not self._enter(call):
            return False
        self._held[call] = None
        return True

    def wake(self, touched: Mapping[bytes, int]) -> None:
        """Wakes calls after entries touched these topics; the values tell about how many can be
        served."""
        for topic, watcher in self.watchers.items():
            if topic in touched:
                watcher()
        if not self._members:
            return
        if self._prefixes:
            touched = {**touched, **self._prefixes_of(touched)}
        for topic, served in touched.items():
            self._wake_first(self._parked.get(topic, ()), served, topic)
            lines: dict[bytes, list[Patient]] = {}
            # Sorted, so that a simulation is reproducible.
            for follower in sorted(self._followers.get(topic, ())):
                calls = self._parked[follower]
                line = topic if self.is_early else _line_of(calls[0])
                lines.setdefault(line, []).extend(calls[:served] if calls[0].is_write else calls)
            for line, calls in lines.items():
                self._wake_first(sorted(calls, key=_ticket_of), served, line)

    def wake_early(self, announced: Mapping[bytes, int]) -> None:
        """Wakes calls for what commands will bring that are about to be proposed. All lines
        share it, since each woken call costs a command."""
        self.is_early = True
        self.wake(announced)
        self.is_early = False

    def has_any(self, topic: bytes) -> bool:
        """Whether a call is parked under this topic. Held calls and those being tried do not count:
        there may be data that they have not seen."""
        return topic in self._parked

    def wake_later(self, topic: bytes) -> None:
        """Has the next tick wake another call, as one was woken and took nothing."""
        self._owed[topic] = self._owed.get(topic, 0) + 1

    def tick(self, now: float) -> None:
        """Ends overdue calls, retries held ones, and wakes those noted by `wake_later`."""
        self._end_overdue(now)
        for call in list(islice(self._held, _RETRIES_PER_TICK)):
            if call in self._held:
                self.cancel(call)
                call.again()
        owed, self._owed = self._owed, {}
        self.wake(owed)

    def cancel(self, call: Patient) -> None:
        """Removes a call that is over."""
        if call in self._members:
            del self._members[call]
            if call in self._held:
                del self._held[call]
            else:
                self._take_out(call)

    def take_all(self) -> list[Patient]:
        """Removes and returns all calls in order of arrival, when leadership ends."""
        calls = sorted(self._members, key=_ticket_of)
        self._parked.clear()
        self._prefixes.clear()
        self._followers.clear()
        self._members.clear()
        self._held.clear()
        self._ends.clear()
        self._owed.clear()
        for call in calls:
            call.ticket = 0
        return calls

    def _enter(self, call: Patient) -> bool:
        if not call.ticket:
            if len(self._members) >= self._most:
                return False
            call.ticket = next(self._tickets)
        if len(self._ends) > 2 * len(self._members) + _ENDS_SLACK:
            self._ends = [(each.wait_until, next(self._pushes), each) for each in self._members]
            heapify(self._ends)
        heappush(self._ends, (call.wait_until, next(self._pushes), call))
        self._members[call] = None
        return True

    def _end_overdue(self, now: float) -> None:
        while self._ends and self._ends[0][0] <= now:
            call = heappop(self._ends)[2]
            if call in self._members:
                self.cancel(call)
                call.wait_over()

    def _wake_first(self, parked: Iterable[Patient], served: int, line: bytes) -> None:
        """Wakes calls of one line, which are either all reads or all writes."""
        woken: list[Patient] = []
        for call in parked:
            if call not in self._members:
                continue
            if call.is_write:
                if served <= 0:
                    break
                served -= 1
            woken.append(call)
        for call in woken:
            self.cancel(call)
        for call in woken:
            call.woken(line)

    def _prefixes_of(self, touched: Iterable[bytes]) -> dict[bytes, int]:
        """The prefix topics, with parked calls, of the keys that were touched."""
        found: dict[bytes, int] = {}
        for topic in touched:
            if topic.startswith(_KEY):
                name = _PREFIX + topic[1:] + b"\x00"
                for length in self._prefixes:
                    if name[:length] in self._parked:
                        found[name[:length]] = 1
        return found

    def _take_out(self, call: Patient) -> None:
        own, wider = _split(call.topics)
        for topic in own:
            parked = self._parked[topic]
            del parked[bisect_left(parked, call.ticket, key=_ticket_of)]
            if not parked:
                self._forget(topic, wider)

    def _forget(self, topic: bytes, wider: tuple[bytes, ...]) -> None:
        del self._parked[topic]
        if topic.startswith(_PREFIX):
            self._prefixes[len(topic)] -= 1
            if not self._prefixes[len(topic)]:
                del self._prefixes[len(topic)]
        for each in wider:
            followers = self._followers[each]
            followers.discard(topic)
            if not followers:
                del self._followers[each]


def _split(topics: tuple[bytes, ...]) -> tuple[tuple[bytes, ...], tuple[bytes, ...]]:
    """Those that a call is parked under, and the wider ones."""
    return (topics, ()) if topics[0].startswith(POPS) else (topics[:1], topics[1:])


def _line_of(call: Patient) -> bytes:
    """Among calls woken by a wider topic, those of one line share what is served."""
    topics = call.topics
    return topics[0] if topics[0].startswith(STREAM_READS) else topics[-2]


def _ticket_of(call: Patient) -> int:
    return call.ticket
