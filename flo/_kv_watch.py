"""Follows the changes of keys in several partitions."""

import asyncio
from collections import OrderedDict
from collections.abc import Callable, Sequence
from itertools import pairwise
from typing import NamedTuple, cast

from flo._rpc.caller import RpcCaller
from flo._rpc.watch_feeds import Subscription, WatchFeeds
from flo._validation.names import decode_key
from flo.exceptions import ValidationError
from flo.kv_types import KVChange
from flo.wire.counters import COUNTER_MARK
from flo.wire.messages.kv_watch import KvChange, KvChanges, KvWatch, KvWatchCursor

BUFFER_BYTES_MAX = 16 << 20
"""Changes that the program has not asked for yet. Beyond that, no more are fetched."""

_CHANGE_BYTES = 300
"""Approximate memory of a change beside its key and value."""
START = KvWatchCursor(0, 0, 0, b"")
"""The place of a program that knows nothing."""
_UNKNOWN = "-"
"""Stands in a position for a partition whose present keys were not all told."""


class _VersionWatermark(NamedTuple):
    """Follows the changes of a response: in each partition, all changes up to its version were
    told."""

    versions: tuple[int | None, ...]
    is_current: bool
    """Whether each partition has once told all there was."""


class KeyWatcher:
    """Subscribes to each partition, and keeps the newest state of each changed key until the
    program wants it. So a slow program gets fewer changes, and always the last one."""

    def __init__(
        self, caller: Callable[[], RpcCaller], requests: Sequence[KvWatch], *, mark_current: bool
    ) -> None:
        """One request for each partition, with the place to begin at."""
        self._feeds = WatchFeeds.of(caller)
        self._requests = list(requests)
        self._mark_current = mark_current
        self._subscriptions: list[Subscription] = []
        self._behind: list[Subscription] = []
        """Those that have not yet told everything that was there at the start."""
        self._paused: list[Subscription] = []
        """Those that ask again when the buffer has room."""
        self._is_current = self._told_current = False
        self._position = ""
        self._compacted = False
        self._pending: OrderedDict[bytes | int, KvChange | _VersionWatermark] = OrderedDict()
        """Changes by key, in the order in which the program gets them."""
        self._marks = 0
        self._nbytes = 0
        self._news = asyncio.Event()
        self._error: Exception | None = None

    def begin(self, *, compacted: bool = False) -> None:
        """Starts asking. `compacted`: the program must forget what it knows."""
        self._compacted = compacted
        self._position = _position_of([_version_of(each.place) for each in self._requests])
        if not compacted:
            self._subscriptions = [self._feeds.subscribe(each, self) for each in self._requests]
            self._behind = list(self._subscriptions)

    async def end(self) -> None:
        """Closes the subscriptions."""
        subscriptions, self._subscriptions = self._subscriptions, []
        tasks = [task for each in subscriptions if (task := each.close()) is not None]
        if tasks:
            await asyncio.wait(tasks)

    async def next(self) -> KVChange:
        """The next change. Raises FloError when the watch cannot continue."""
        while True:
            if self._compacted:
                await self._begin_anew()
                return KVChange("", None, 0, self._position, compacted=True)
            self._pass_marks()
            if self._mark_current and self._is_current and not self._told_current:
                self._told_current = True
                return KVChange("", None, 0, self._position, current=True)
            if self._pending:
                change = cast(KvChange, self._pending.popitem(last=False)[1])
                self._nbytes -= _size_of(change)
                while self._paused and self._nbytes <= BUFFER_BYTES_MAX:
                    self._paused.pop().ask()
                self._pass_marks()
                key, version, value = change
                is_counter = version >= COUNTER_MARK
                return KVChange(
                    decode_key(key),
                    value,
                    version & ~COUNTER_MARK,
                    self._position,
                    is_counter=is_counter,
                )
            if self._error is not None:
                raise self._error
            self._news.clear()
            await self._news.wait()

    async def _begin_anew(self) -> None:
        await self.end()
        self._pending.clear()
        self._paused.clear()
        self._nbytes = 0
        self._requests = [each._replace(place=START) for each in self._requests]
        self._is_current = self._told_current = False
        self.begin()

    def take(self, subscription: Subscription, answer: KvChanges) -> None:
        if answer.lost or self._compacted:
            # The program cannot know which keys are of this partition, so it begins anew with all.
            self._compacted = True
            self._news.set()
            return
        # A later change must not move a key behind the `current` item. No key contains a NUL.
        suffix = b"\x00" if self._mark_current and self._behind else b""
        for change in answer.changes:
            former = self._pending.pop(change.key + suffix, None)
            if former is not None:
                self._nbytes -= _size_of(cast(KvChange, former))
            self._pending[change.key + suffix] = change
            self._nbytes += _size_of(change)
        is_caught_up = not answer.more and subscription in self._behind
        if is_caught_up:
            self._behind.remove(subscription)
        if answer.changes or (is_caught_up and not self._behind):
            self._add_mark()
            self._news.set()
        if self._nbytes > BUFFER_BYTES_MAX:
            self._paused.append(subscription)
        else:
            subscription.ask()

    def fail(self, error: Exception) -> None:
        self._error = error
        self._news.set()

    def _add_mark(self) -> None:
        pending = self._pending
        # A slow program would collect marks without end, also of changes that were replaced.
        if len(pending) > 4 * (self._nbytes // _CHANGE_BYTES + 1):
            for key, following in pairwise(list(pending)):
                if isinstance(key, int) and isinstance(following, int):
                    del pending[key]
        self._marks += 1
        versions = tuple([_version_of(each.reached) for each in self._subscriptions])
        pending[self._marks] = _VersionWatermark(versions, not self._behind)

    def _pass_marks(self) -> None:
        """Notes what was reached with the changes that the program has got."""
        passed = None
        while self._pending:
            key, item = next(iter(self._pending.items()))
            if not isinstance(item, _VersionWatermark):
                break
            del self._pending[key]
            passed = item
        if passed is not None:
            self._position, self._is_current = _position_of(passed.versions), passed.is_current


def _position_of(versions: Sequence[int | None]) -> str:
    return ".".join([_UNKNOWN if version is None else str(version) for version in versions])


def places_after(after: str | int | None, count: int) -> list[KvWatchCursor]:
    """The places in so many partitions to begin at; START where not all present keys were told."""
    if after is None:
        return [START] * count
    parts = str(after).split(".")
    if len(parts) != count or not all(each == _UNKNOWN or _is_version(each) for each in parts):
        raise ValidationError(
            f"invalid after {after!r}: expected the position of a change from the same kind of "
            "watch"
        )
    return [
        START if each == _UNKNOWN else KvWatchCursor(int(each), int(each), 0, None)
        for each in parts
    ]


def _is_version(text: str) -> bool:
    return text.isascii() and text.isdigit() and int(text) < 1 << 64


def _version_of(place: KvWatchCursor | None) -> int | None:
    """Up to which version a place has all changes."""
    if place is None:
        return None
    if place.listed is None:
        return min(place.gone, place.written)
    return place.since or None


def _size_of(change: KvChange) -> int:
    return _CHANGE_BYTES + len(change.key) + len(change.value or b"")
