"""Calls that are blocked at the leader until there is data for them.

A call that found nothing is parked under its topic: a wait key, such as a queue's name. Each
applied entry reports the topics it touched, and about how many calls it can serve. That wakes all
parked reads, and as many writes (which take something away) as can be served, in order of arrival.
A woken call that finds nothing is parked again in its old place. If it ends without taking
anything, the next tick wakes the next waiting call; the ending call never does so itself. A call
that was refused temporarily is held, and retried with a tick.

A Redis pop queues under each key that it waits for.
"""

from __future__ import annotations

from bisect import bisect_left, insort
from heapq import heapify, heappop, heappush
from itertools import islice
from typing import TYPE_CHECKING, Final, Protocol

from cluster.partition.sharing import Taker, share
from cluster.primitives.redis.topics import POPS, STREAM_READS

if TYPE_CHECKING:
    from collections.abc import Callable

_RETRIES_PER_TICK: Final = 256
"""Maximum number of temporarily refused calls that one tick retries: if one is refused again, most
are."""


class BlockingCall(Protocol):
    """A request that may wait at the leader for data, such as a blocking dequeue."""

    is_write: bool
    ticket: int
    """The call's position in the order of arrival; 0 until it first blocks."""
    wait_until: float
    """Deadline in monotonic seconds."""

    @property
    def topics(self) -> tuple[bytes, ...]:
        """The keys whose wakeups retry this call. The first names exactly what it waits for, such
        as a queue; any others are shared with calls that wait for related data. A Redis pop queues
        under all its keys, and any other call under the first. For a wakeup on a shared key,
        `_queue_of` decides which calls compete."""
        ...

    def woken(self, line: bytes) -> None:
        """Retries the blocked call, as data may have arrived. If it consumes nothing, it must pass
        the wakeup on to the next call in the wait queue `line`, with `wake_later`."""
        ...

    def again(self) -> None:
        """Retries the call some time after a temporary refusal."""
        ...

    def stays(self) -> None:
        """Called if the call is still blocked at the first tick after it began to wait, so that it
        can report its resolved arguments to its sender for a retry. Most calls on a busy queue end
        sooner."""
        ...

    def wait_over(self) -> None:
        """Ends the call: nothing came before the deadline."""
        ...

    def on_not_leader(self, leader: int) -> None:
        """Ends the call, as this node does not lead; `leader` is the node to ask, 0 when
        unknown."""
        ...


class _WaitEntry:
    """The registration of a blocked call, from `park` or `hold` until it is woken or ends."""

    __slots__ = ("call", "is_left", "own", "ticket", "wider")

    def __init__(self, call: BlockingCall, ticket: int) -> None:
        self.call = call
        self.ticket = ticket
        self.is_left = False
        self.own: tuple[bytes, ...] = ()
        """The wait keys (such as queue names) under which the blocked call is queued; empty if it
        only waits for a retry."""
        self.wider: tuple[bytes, ...] = ()


class BlockedCalls:
    """The blocked calls of one replica; only a leader has any."""

    def __init__(self, most: int, is_limited: Callable[[bytes], bool] | None = None) -> None:
        self._most = most
        self._is_limited = is_limited
        """Whether a wait key may get less data than is announced for it."""
        self.takers: list[Taker] = []
        """A woken call adds itself here to share the data with the others of that wakeup."""
        self.watchers: dict[bytes, Callable[[], None]] = {}
        """Callbacks by wait key (such as a queue's name), called whenever an applied entry signals
        that key. They do not count as blocked calls."""
        self.is_early = False
        """True while blocked calls are being woken for writes that are about to be proposed, so
        that a dequeue can follow its enqueue in the same log entry."""
        self.checked: tuple[bytes, ...] = ()
        self.checked_index = 0
        """The applied index at which a blocking call was last validated, for example against keys
        of the wrong type; `checked` holds what it waits for. Until the index changes, calls that
        wait for the same skip validation."""
        self._tickets = 0
        self._pushes = 0
        self._parked: dict[bytes, list[_WaitEntry]] = {}
        """The blocked calls for each wait key (such as a queue's name), in order of arrival. No
        list is empty."""
        self._subtopics: dict[bytes, set[bytes]] = {}
        """An index for calls that wait on several keys but are queued only under their first. Maps
        each further key to those first keys, so that a wakeup on it finds the calls."""
        self._calls: dict[BlockingCall, _WaitEntry] = {}
        """Maps each blocked call to its queue entry. A call waits either for data (`_parked`) or
        for a retry after a temporary refusal (`_held`)."""
        self._held: dict[_WaitEntry, None] = {}
        """Calls that were refused temporarily; they wait for a retry, not for data."""
        self._due_wakeups: dict[bytes, int] = {}
        """The number of blocked calls to wake with the next tick, by wait key (such as a queue's
        name)."""
        self._recent: dict[_WaitEntry, None] = {}
        """Calls that have blocked since the last tick, and are not in the deadline heap yet. Most
        calls of a busy queue end before the next tick."""
        self._ends: list[tuple[float, int, _WaitEntry]] = []
        """A heap, by deadline, of the calls that were still blocked at a tick. It may hold ended
        calls until it is rebuilt."""

    def __len__(self) -> int:
        return len(self._calls)

    def park(self, call: BlockingCall) -> bool:
        """Keeps a call until it is woken, cancelled or timed out; false when too many calls wait.

        A call that was parked before keeps its place.
        """
        place = self._enter(call)
        if place is None:
            return False
        topics = place.own = call.topics
        if len(topics) > 1 and not topics[0].startswith(POPS):
            place.own, place.wider = topics[:1], topics[1:]
        for topic in place.own:
            line = self._parked.get(topic)
            if line is None:
                self._parked[topic] = [place]
            elif line[-1].ticket < place.ticket:
                line.append(place)
            else:
                insort(line, place, key=_ticket_of)
        for each in place.wider:
            self._subtopics.setdefault(each, set()).add(topics[0])
        return True

    def hold(self, call: BlockingCall) -> bool:
        """Keeps a call that was refused temporarily, to retry it with a tick; false when too many
        calls wait. It keeps its place in the order of arrival, but joins no wait queue, since it
        has not seen whether there is data."""
        place = self._enter(call)
        if place is None:
            return False
        self._held[place] = None
        return True

    def wake(self, touched: dict[bytes, int]) -> None:
        """Wakes blocked calls after entries were applied. `touched` maps each wait key with new
        data, such as a queue's name, to about how many calls the data can serve."""
        for topic, watcher in self.watchers.items():
            if topic in touched:
                watcher()
        if not self._calls:
            return
        for topic, served in touched.items():
            line = self._parked.get(topic)
            if line is not None:
                self._wake_first(line, served, topic)
            if topic in self._subtopics:
                self._wake_subtopics(topic, served)
        if self.takers:
            takers, self.takers = self.takers, []
            share(takers, touched)

    def wake_early(self, announced: dict[bytes, int]) -> None:
        """Wakes blocked calls for writes that are about to be proposed, so that both can share a
        log entry. `announced` maps each wait key, such as a queue's name, to the most consumers to
        wake in total, since each costs a command in the log."""
        self.is_early = True
        self.wake(announced)
        self.is_early = False

    def has_any(self, topic: bytes) -> bool:
        """Whether a call is blocked on this wait key, such as a queue's name. Calls that await a
        retry or are running do not count: there may be data that they have not seen."""
        return topic in self._parked

    def wake_later(self, topic: bytes) -> None:
        """Schedules the next call that is blocked on the wait key `topic` to be woken at the next
        tick, because a woken call consumed nothing."""
        self._due_wakeups[topic] = self._due_wakeups.get(topic, 0) + 1

    def tick(self, now: float) -> None:
        """Ends the calls that have timed out, retries temporarily refused calls, and runs the
        wake-ups of `wake_later`."""
        self._end_overdue(now)
        for place in list(islice(self._held, _RETRIES_PER_TICK)):
            if not place.is_left:
                self._leave(place)
                place.call.again()
        due, self._due_wakeups = self._due_wakeups, {}
        self.wake(due)

    def cancel(self, call: BlockingCall) -> None:
        """Removes a blocked call that has ended."""
        place = self._calls.get(call)
        if place is not None:
            self._leave(place)

    def take_all(self) -> list[BlockingCall]:
        """Removes and returns all calls in order of arrival, when leadership ends."""
        places = sorted(self._calls.values(), key=_ticket_of)
        self._parked.clear()
        self._subtopics.clear()
        self._calls.clear()
        self._held.clear()
        self._ends.clear()
        self._due_wakeups.clear()
        self._recent.clear()
        for place in places:
            place.is_left, place.call.ticket = True, 0
        return [place.call for place in places]

    def _enter(self, call: BlockingCall) -> _WaitEntry | None:
        ticket = call.ticket
        if not ticket:
            if len(self._calls) >= self._most:
                return None
            self._tickets += 1
            ticket = call.ticket = self._tickets
        place = self._calls[call] = _WaitEntry(call, ticket)
        self._recent[place] = None
        return place

    def _leave(self, place: _WaitEntry) -> None:
        place.is_left = True
        del self._calls[place.call]
        if place in self._recent:
            del self._recent[place]
        if not place.own:
            del self._held[place]
        for topic in place.own:
            line = self._parked[topic]
            if len(line) == 1:
                self._forget(topic, place.wider)
            else:
                line.pop(0 if line[0] is place else bisect_left(line, place.ticket, key=_ticket_of))

    def _end_overdue(self, now: float) -> None:
        if len(self._ends) > 2 * len(self._calls):
            self._ends = [end for end in self._ends if not end[2].is_left]
            heapify(self._ends)
        for place in self._recent:
            self._pushes += 1
            heappush(self._ends, (place.call.wait_until, self._pushes, place))
        recent = list(self._recent)
        self._recent.clear()
        for place in recent:
            place.call.stays()
        while self._ends and self._ends[0][0] <= now:
            place = heappop(self._ends)[2]
            if not place.is_left:
                self._leave(place)
                place.call.wait_over()

    def _wake_subtopics(self, topic: bytes, served: int) -> None:
        """Wakes the calls that also wait on `topic` but are queued under another key: all readers,
        and up to `served` of each group of competing consumers."""
        lines: dict[bytes, list[_WaitEntry]] = {}
        # Sorted, so that a simulation is reproducible.
        for subtopic in sorted(self._subtopics[topic]):
            places = self._parked[subtopic]
            line = topic if self.is_early else _queue_of(places[0].call)
            lines.setdefault(line, []).extend(
                places[:served] if places[0].call.is_write else places
            )
        for line, places in lines.items():
            is_batch = self.is_early and 1 < len(places) < served
            if is_batch and self._is_limited is not None and self._is_limited(topic):
                continue  # Only the applied entry tells how much there is to share.
            self._wake_first(sorted(places, key=_ticket_of), served, line)

    def _wake_first(self, parked: list[_WaitEntry], served: int, line: bytes) -> None:
        """Wakes the calls of one wait queue in order. Reads consume nothing, so all are woken. Of
        consuming calls, such as dequeues, only `served` are: as many as the new data can
        satisfy."""
        woken: list[_WaitEntry] = []
        for place in parked:
            if place.is_left:
                continue
            if place.call.is_write:
                if served <= 0:
                    break
                served -= 1
            woken.append(place)
        for place in woken:
            self._leave(place)
        for place in woken:
            place.call.woken(line)

    def _forget(self, topic: bytes, wider: tuple[bytes, ...]) -> None:
        del self._parked[topic]
        for each in wider:
            subtopics = self._subtopics[each]
            subtopics.discard(topic)
            if not subtopics:
                del self._subtopics[each]


def _queue_of(call: BlockingCall) -> bytes:
    """The key of the wait queue that a blocked call belongs to. Calls with the same key compete for
    the same data, so a wakeup serves them in order of arrival."""
    topics = call.topics
    return topics[0] if topics[0].startswith(STREAM_READS) else topics[-2]


def _ticket_of(place: _WaitEntry) -> int:
    return place.ticket
