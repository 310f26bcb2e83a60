"""Fetches the changes for all watches of a client, with one call for each namespace and partition.

The leader keeps their prefixes as a set (`cluster/primitives/kv/watch_sets.py`). Only the client
knows for good where each watch stands, so it can build the set again at any other leader. Nodes
that know no sets get a call for each watch.
"""

import asyncio
import logging
import secrets
from collections import OrderedDict
from collections.abc import Awaitable, Callable
from contextlib import suppress
from contextvars import Context
from functools import partial
from itertools import count
from typing import Protocol, TypeVar, cast
from weakref import WeakValueDictionary

from flo._rpc.caller import RpcCaller
from flo._rpc.retry_loop import persist
from flo.exceptions import ServerError, UnauthorizedError
from flo.wire.messages.kv_watch import (
    ADDED_MAX,
    REMOVED_MAX,
    KvChanges,
    KvSetChanges,
    KvSetMember,
    KvWatch,
    KvWatchCursor,
    KvWatchSet,
)

WAIT_MS = 30_000
CALLS_MAX = 3072
"""Calls for watches that a client has in flight, and never more than half of `in_flight_max`. A
node reads no more than 4,096 requests of a connection."""
TURN_MS = 1000
"""How long calls wait when there are so many that they take turns."""
SINGLE_CALLS_S = 30.0
"""After so long with a call for each watch, a set is tried again: nodes may have been upgraded."""
REFUSED_PAUSE_S = 2.0
_ADDED_BYTES_MAX = 64 << 10
"""Of the prefixes in one request."""

_logger = logging.getLogger("flo")

_T = TypeVar("_T")


class Listener(Protocol):
    def take(self, subscription: "Subscription", answer: KvChanges) -> None:
        """No further answer comes until the subscription's `ask` is called."""
        ...

    def fail(self, error: Exception) -> None: ...


class Subscription:
    """One watch in one partition."""

    __slots__ = (
        "at_once",
        "exact",
        "feed",
        "in_set_since",
        "listener",
        "number",
        "place",
        "prefix",
    )

    def __init__(self, feed: "_Feed", number: int, request: KvWatch, listener: Listener) -> None:
        self.feed = feed
        self.number = number
        self.prefix, self.exact, self.place = request.prefix, request.exact, request.place
        self.listener = listener
        self.at_once = True
        """The first answer says at once what is there."""
        self.in_set_since = 0
        """The request with whose response it was known to be in the set; 0 while it is not."""

    @property
    def reached(self) -> KvWatchCursor | None:
        """Its place, which advances with that of the set while nothing changes for it."""
        feed, place = self.feed, self.place
        is_quiet = 0 < self.in_set_since <= feed.revision_since
        if place is None or place.listed is not None or not is_quiet:
            return place
        gone, written = max(place.gone, feed.revision), max(place.written, feed.revision)
        return KvWatchCursor(gone, written, 0, None)

    def ask(self) -> None:
        self.feed.ask(self)

    def close(self) -> "asyncio.Task[None] | None":
        """Returns a task that was cancelled because of this, for the caller to wait for."""
        return self.feed.remove(self)


class WatchFeeds:
    """Those of one client."""

    def __init__(self, caller: Callable[[], RpcCaller]) -> None:
        self.caller = caller
        self.feeds: dict[tuple[bytes, int], _Feed] = {}
        self._calls_max = max(1, min(CALLS_MAX, caller()._in_flight_max // 2))
        self.slots = asyncio.Semaphore(self._calls_max)
        self.subscriptions = 0
        self.feeds_without_set = 0
        self._numbers = count(1)

    @staticmethod
    def of(caller: Callable[[], RpcCaller]) -> "WatchFeeds":
        feeds = _OF_CALLER.get(caller())
        if feeds is None:
            feeds = _OF_CALLER[caller()] = WatchFeeds(caller)
        return feeds

    @property
    def wait_ms(self) -> int:
        """Long waits never take all slots, so later calls get their turn."""
        calls = self.subscriptions if self.feeds_without_set else len(self.feeds)
        return WAIT_MS if 3 * calls <= 2 * self._calls_max else TURN_MS

    def subscribe(self, request: KvWatch, listener: Listener) -> Subscription:
        """Asks for the changes after the request's place."""
        feed = self.feeds.get((request.namespace, request.partition))
        if feed is None:
            feed = _Feed(self, request.namespace, request.partition)
            self.feeds[request.namespace, request.partition] = feed
        subscription = Subscription(feed, next(self._numbers), request, listener)
        feed.members[subscription.number] = subscription
        self.subscriptions += 1
        feed.ask(subscription)
        return subscription


_OF_CALLER: WeakValueDictionary[RpcCaller, WatchFeeds] = WeakValueDictionary()


class _AskQueue:
    """Subscriptions that have asked, in their order. New ones take turns with the others, so that
    opening thousands of watches does not delay those that run."""

    def __init__(self) -> None:
        self._lines: list[OrderedDict[Subscription, None]] = [OrderedDict(), OrderedDict()]
        """By `at_once`."""
        self._turn = False

    def __bool__(self) -> bool:
        return any(self._lines)

    def add(self, member: Subscription) -> None:
        self._lines[member.at_once][member] = None

    def discard(self, member: Subscription) -> None:
        self._lines[member.at_once].pop(member, None)

    def pop(self) -> Subscription:
        self._turn = not self._turn
        return (self._lines[self._turn] or self._lines[not self._turn]).popitem(last=False)[0]


class _Feed:
    """The subscriptions of one namespace and partition; it ends with the last one."""

    def __init__(self, client: WatchFeeds, namespace: bytes, partition: int) -> None:
        self._client = client
        self._namespace = namespace
        self.partition = partition
        self.members: dict[int, Subscription] = {}
        self._unsent = _AskQueue()
        self._added: dict[int, Subscription] = {}
        self._removed: set[int] = set()
        """Both are in each request until the leader has confirmed one."""
        self._closed: list[int] = []
        """They are removed from the set with later requests."""
        self._set_id = self._base = self._sequence = 0
        self.revision = self.revision_since = 0
        """What was in the set with the request `revision_since` knows all up to `revision`."""
        self._waiting: asyncio.Timeout | None = None
        """Ends the present wait."""
        self._single_calls: dict[int, asyncio.Task[None]] = {}
        # It serves all watches, so it does not belong to the trace of the first.
        self._task = asyncio.create_task(self._run(), context=Context())

    def ask(self, member: Subscription) -> None:
        if member.number not in self.members:
            return
        self._unsent.add(member)
        waiting, self._waiting = self._waiting, None
        if waiting is not None:
            waiting.reschedule(0)

    def remove(self, member: Subscription) -> "asyncio.Task[None] | None":
        number = member.number
        if self.members.pop(number, None) is None:
            return None
        self._client.subscriptions -= 1
        self._unsent.discard(member)
        if self._added.pop(number, None) or member.in_set_since:
            self._closed.append(number)
        task = self._single_calls.get(number)
        if not self.members:
            del self._client.feeds[self._namespace, self.partition]
            task = self._task
        if task is not None:
            task.cancel()
        return task

    async def _run(self) -> None:
        try:
            while True:
                try:
                    await self._use_set()
                except ServerError as error:
                    # An older node, or a change that cannot be sent: that ends only its own watch.
                    if error.retryable or isinstance(error, UnauthorizedError):
                        raise
                await self._use_single_calls()
        except Exception as error:
            for member in list(self.members.values()):
                member.listener.fail(error)
                member.close()

    async def _interruptible(self, work: Callable[[], Awaitable[_T]]) -> _T | None:
        """None if a subscription has asked meanwhile."""
        try:
            async with asyncio.timeout(None) as waiting:
                self._waiting = waiting
                return await work()
        except TimeoutError:
            if not waiting.expired():
                raise
            return None
        finally:
            self._waiting = None

    def _deliver(self, member: Subscription, answer: KvChanges) -> None:
        member.place, member.at_once, member.in_set_since = answer.place, False, 0
        member.listener.take(member, answer)

    # --- one call for all ---

    async def _use_set(self) -> None:
        self._forget_set()
        is_interrupted = False
        while True:
            request = self._next_request()
            # A request that brings new members is never interrupted, or none might get through.
            is_new = any(each.at_once for each in request.added)
            answer: KvSetChanges | None
            if is_interrupted or is_new or self._unsent or self._closed or not self._base:
                answer = await self._call_set(request)
            else:
                request = request._replace(wait_ms=self._client.wait_ms)
                answer = await self._interruptible(partial(self._call_set, request))
            is_interrupted = answer is None
            if answer is not None and answer.sequence == request.sequence:
                self._take(answer)
            elif answer is not None and not answer.sequence:
                self._forget_set()

    def _forget_set(self) -> None:
        """Makes all that were in the set ask again, each from where it stands."""
        for member in self.members.values():
            if member.in_set_since or member.number in self._added:
                member.place, member.in_set_since = member.reached, 0
                self._unsent.add(member)
        self._added, self._removed, self._closed = {}, set(), []
        self._set_id = secrets.randbits(64)
        self._base = self._sequence = self.revision = self.revision_since = 0

    def _next_request(self) -> KvWatchSet:
        added, removed = self._added, self._removed
        room = _ADDED_BYTES_MAX - sum(map(_bytes_of, added.values()))
        while self._unsent and len(added) < ADDED_MAX and room > 0:
            member = self._unsent.pop()
            added[member.number] = member
            room -= _bytes_of(member)
        while self._closed and len(removed) < REMOVED_MAX:
            removed.add(self._closed.pop())
        self._sequence += 1
        members = [
            KvSetMember(each.number, each.prefix, each.exact, each.at_once, each.place)
            for each in added.values()
        ]
        return KvWatchSet(
            *(self.partition, self._namespace, self._set_id, self._base, self._sequence),
            *(self.revision, tuple(removed - added.keys()), tuple(members)),
        )

    async def _call_set(self, request: KvWatchSet) -> KvSetChanges:
        async def attempt() -> object:
            async with self._client.slots:
                return await self._call(request)

        return cast(KvSetChanges, await persist(self._client.caller, attempt))

    async def _call(self, request: KvWatchSet | KvWatch) -> object:
        caller = self._client.caller()
        return await caller.call(request, partition=self.partition, wait_ms=request.wait_ms)

    def _take(self, answer: KvSetChanges) -> None:
        self._base = answer.sequence
        added, self._added = self._added, {}
        if answer.refused:
            self._ask_later([added.pop(each) for each in answer.refused if each in added])
        for member in added.values():
            member.in_set_since = answer.sequence
        if answer.revision >= self.revision:
            self.revision, self.revision_since = answer.revision, answer.sequence
        self._removed = {number for number, _ in answer.changed}
        for number, changes in answer.changed:
            if number in self.members:
                self._deliver(self.members[number], changes)

    def _ask_later(self, refused: list[Subscription]) -> None:
        _logger.warning(
            "partition %d has too many watches and refused %d, retrying in %g s: watch fewer keys"
            " and prefixes",
            *(self.partition, len(refused), REFUSED_PAUSE_S),
        )
        for member in refused:
            asyncio.get_running_loop().call_later(REFUSED_PAUSE_S, member.ask)

    # --- a call for each ---

    async def _use_single_calls(self) -> None:
        self._forget_set()
        client = self._client
        client.feeds_without_set += 1
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(SINGLE_CALLS_S):
                    while True:
                        await self._start_single_call()
        finally:
            client.feeds_without_set -= 1
            calls = list(self._single_calls.values())
            for call in calls:
                call.cancel()
            await asyncio.gather(*calls, return_exceptions=True)

    async def _start_single_call(self) -> None:
        if not self._unsent:
            await self._interruptible(asyncio.Event().wait)
            return
        await self._client.slots.acquire()
        if not self._unsent:
            self._client.slots.release()
            return
        member = self._unsent.pop()
        wait_ms = 0 if member.at_once else self._client.wait_ms
        request = KvWatch(
            self.partition, self._namespace, member.prefix, member.exact, member.place, wait_ms
        )
        call = asyncio.create_task(self._call_single(member, request))
        self._single_calls[member.number] = call
        call.add_done_callback(partial(self._end_single_call, member))

    async def _call_single(self, member: Subscription, request: KvWatch) -> None:
        try:
            answer = await persist(self._client.caller, partial(self._call, request))
        except Exception as error:
            member.listener.fail(error)
        else:
            self._deliver(member, cast(KvChanges, answer))

    def _end_single_call(self, member: Subscription, call: "asyncio.Task[None]") -> None:
        self._client.slots.release()
        if self._single_calls.get(member.number) is call:
            del self._single_calls[member.number]
        if call.cancelled():
            self.ask(member)


def _bytes_of(member: Subscription) -> int:
    listed = None if member.place is None else member.place.listed
    return len(member.prefix) + len(listed or b"")
