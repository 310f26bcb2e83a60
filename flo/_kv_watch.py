"""Follows the changes of keys in several partitions."""

import asyncio
from collections import OrderedDict
from collections.abc import Callable, Sequence
from functools import partial
from typing import NamedTuple, cast

from flo._rpc.caller import RpcCaller
from flo._rpc.retry_loop import persist
from flo._validation.names import decode_key
from flo.exceptions import ValidationError
from flo.kv_types import KVChange
from flo.wire.counters import COUNTER_MARK
from flo.wire.messages.kv_watch import KvChange, KvChanges, KvWatch, KvWatchCursor

WAIT_MS = 30_000
BUFFER_BYTES_MAX = 16 << 20
"""Changes that the program has not asked for yet. Beyond that, no more are fetched."""

_CHANGE_BYTES = 300
"""Approximate memory of a change beside its key and value."""
START = KvWatchCursor(0, 0, 0, b"")
"""The place of a program that knows nothing."""
_UNKNOWN = "-"
"""Stands in a position for a partition whose present keys were not all told."""


class _VersionWatermark(NamedTuple):
    """Follows the changes of a response: all changes of the partition up to this version were
    told."""

    partition: int
    version: int | None
    is_all: bool
    """Whether that was all there was."""


class KeyWatcher:
    """Asks each partition for changes, and keeps the newest state of each changed key until the
    program wants it. So a slow program gets fewer changes, and always the last one."""

    def __init__(
        self, caller: Callable[[], RpcCaller], requests: Sequence[KvWatch], *, mark_current: bool
    ) -> None:
        """One request for each partition, with the place to begin at."""
        self._caller = caller
        self._requests = list(requests)
        self._mark_current = mark_current
        self._behind = set(range(len(requests)))
        """Partitions of which the program has not got everything that was there at the start."""
        self._told_current = False
        self._reached: list[int | None] = [_version_of(each.place) for each in requests]
        self._position = ""
        self._compacted = False
        self._pending: OrderedDict[bytes | int, KvChange | _VersionWatermark] = OrderedDict()
        """Changes by key, in the order in which the program gets them."""
        self._marks = 0
        self._nbytes = 0
        self._news = asyncio.Event()
        self._room = asyncio.Event()
        self._error: Exception | None = None
        self._tasks: list[asyncio.Task[None]] = []

    def begin(self, *, compacted: bool = False) -> None:
        """Starts asking. `compacted`: the program must forget what it knows."""
        self._compacted = compacted
        self._note_position()
        if not compacted:
            self._tasks = [
                asyncio.create_task(self._follow(number)) for number in range(len(self._requests))
            ]

    async def end(self) -> None:
        """Cancels the calls that wait."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    async def next(self) -> KVChange:
        """The next change. Raises FloError when the watch cannot continue."""
        while True:
            if self._compacted:
                await self._begin_anew()
                return KVChange("", None, 0, self._position, compacted=True)
            self._pass_marks()
            if self._mark_current and not (self._behind or self._told_current):
                self._told_current = True
                return KVChange("", None, 0, self._position, current=True)
            if self._pending:
                change = cast(KvChange, self._pending.popitem(last=False)[1])
                self._nbytes -= _size_of(change)
                if self._nbytes <= BUFFER_BYTES_MAX:
                    self._room.set()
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
        self._nbytes = 0
        self._requests = [each._replace(place=START) for each in self._requests]
        self._reached = [None] * len(self._requests)
        self._behind = set(range(len(self._requests)))
        self._told_current = False
        self.begin()

    async def _follow(self, number: int) -> None:
        """Fetches the changes of one partition."""
        # The first response says at once what is there.
        wait_ms = 0
        try:
            while not self._compacted:
                while self._nbytes > BUFFER_BYTES_MAX:
                    self._room.clear()
                    await self._room.wait()
                request = self._requests[number]._replace(wait_ms=wait_ms)
                answer = await persist(self._caller, partial(self._ask, request))
                wait_ms = WAIT_MS
                self._take(number, answer)
                self._news.set()
        except Exception as error:
            self._error = error
            self._news.set()

    async def _ask(self, request: KvWatch) -> KvChanges:
        result = await self._caller().call(
            request, partition=request.partition, wait_ms=request.wait_ms
        )
        return cast(KvChanges, result)

    def _take(self, number: int, answer: KvChanges) -> None:
        if answer.lost:
            # The program cannot know which keys are of this partition, so it begins anew with all.
            self._compacted = True
            return
        self._requests[number] = self._requests[number]._replace(place=answer.place)
        for change in answer.changes:
            former = self._pending.pop(change.key, None)
            if former is not None:
                self._nbytes -= _size_of(cast(KvChange, former))
            self._pending[change.key] = change
            self._nbytes += _size_of(change)
        self._marks += 1
        self._pending[self._marks] = _VersionWatermark(
            number, _version_of(answer.place), not answer.more
        )

    def _pass_marks(self) -> None:
        """Notes what was reached with the changes that the program has got."""
        passed = False
        while self._pending:
            key, item = next(iter(self._pending.items()))
            if not isinstance(item, _VersionWatermark):
                break
            del self._pending[key]
            self._reached[item.partition] = item.version
            if item.is_all:
                self._behind.discard(item.partition)
            passed = True
        if passed:
            self._note_position()

    def _note_position(self) -> None:
        self._position = ".".join(
            _UNKNOWN if version is None else str(version) for version in self._reached
        )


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
