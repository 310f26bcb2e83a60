"""A list. Each element is a row whose place is its *position*, a signed 64-bit number.

Pushes leave a gap between positions, so that an insertion rarely moves other elements. The head
has, for each side, the position of the end and the number of *even* elements: those that follow
each other from that end with the full gap. Their positions are computed; others take a walk,
which `lists/index_hints.py` shortens.
"""

from __future__ import annotations

from array import array
from struct import Struct
from typing import TYPE_CHECKING, Final, TypeAlias

from cluster.levels import LARGE_REDIS
from cluster.primitives.kv.databases import ID_BYTES
from cluster.primitives.kv.retained_versions import LIST
from cluster.primitives.redis.collection import HEAD_BYTES, Collection, begin_with, end_with
from cluster.primitives.redis.limits import WRITE_COST
from cluster.primitives.redis.lists import search as list_search
from cluster.primitives.redis.lists.index_hints import (
    GAP,
    RUNS_MAX,
    ListPositionHints,
    Run,
    clipped,
    marks_of,
    nearest,
)
from cluster.primitives.redis.lists.search import LISTS_MAX, ListSearchCache
from cluster.primitives.redis.replies import CommandError

if TYPE_CHECKING:
    from collections.abc import Iterator

    from cluster.primitives.kv.keyspace import Record
    from cluster.primitives.redis.database import Database

Item: TypeAlias = tuple[int, bytes]
"""A position and its element."""

LEFT: Final = 0
RIGHT: Final = 1
"""The sides. Index 0 is at the left."""

MARKED_MIN = 1024
"""A shorter list gets no marks."""
_DELETED_MAX: Final = 100_000
"""A trim that would delete more rows, and more than it keeps, copies the others instead."""
POSITION_MAX: Final = (1 << 63) - 1
_OUTWARDS: Final = [-GAP, GAP]
_PLACE: Final = Struct(">?q")  # The sign comes first, so that places sort as positions do.
_ENDS: Final = Struct("<qqQQ")
_pack_place: Final = _PLACE.pack
_pack_ends: Final = _ENDS.pack
_unpack_ends: Final = _ENDS.unpack_from
_ENDS_BYTES: Final = 32
_FIRST_PLACE: Final[bytes] = _pack_place(True, 0)
_FIRST_ENDS: Final[bytes] = _pack_ends(0, 0, 1, 1)
_COUNT_OF_ONE: Final = (1).to_bytes(8, "little")
_WORN_OUT: Final = "ERR the list has no position left at this end: move its elements to a new key"


def open_list(db: Database, key: bytes) -> ListRows:
    return ListRows(db, key, db.find(key))


def push_first(db: Database, key: bytes, element: bytes) -> None:
    """Pushes to a missing key. A queue whose workers keep up has at most one element, so this and
    `take_from` do without a `ListRows`. Rows and work are the same as with one."""
    db.spend(1, WRITE_COST * len(element))
    begin_with(db, key, LIST, (_FIRST_PLACE, element), _FIRST_ENDS)


def take_from(db: Database, key: bytes, record: Record, side: int) -> bytes:
    """Removes the outermost element of the list that an existing key must be."""
    head = record.head
    is_single = record.kind == LIST and head.startswith(_COUNT_OF_ONE, ID_BYTES)
    if is_single and head[HEAD_BYTES:] == _FIRST_ENDS:
        return end_with(db, key, head, _FIRST_PLACE)
    return ListRows(db, key, record).take(side)


class PendingRemoval:
    """Elements that a command will remove. It keeps eight bytes of each."""

    __slots__ = ("nbytes", "positions")

    def __init__(self) -> None:
        self.positions: array[int] = array("q")
        self.nbytes = 0

    def add(self, item: Item) -> None:
        self.positions.append(item[0])
        self.nbytes += len(item[1])


class ListRows(Collection):
    """Methods that read spend elements and bytes; `push` leaves that to `afford`."""

    __slots__ = ("_ends", "_even", "_marks")

    def __init__(self, db: Database, key: bytes, record: Record | None) -> None:
        """Without a `record`, it is a new one that replaces whatever the key holds."""
        super().__init__(db, key, LIST, record)
        fields: tuple[int, int, int, int] = _unpack_ends(self.extra) if self.extra else (0, 0, 0, 0)
        left, right, even_left, even_right = fields
        self._ends = [left, right]
        self._even = [even_left, even_right]
        self._marks = (
            ListPositionHints(self.extra[_ENDS_BYTES:]) if len(self.extra) > _ENDS_BYTES else None
        )

    def save(self) -> None:
        searches = self.db.searches
        if searches is not None and self._is_changed:
            searches.pop(self._id, None)
        if self.count:
            ends, even = self._ends, self._even
            self.extra = _pack_ends(ends[LEFT], ends[RIGHT], even[LEFT], even[RIGHT])
            if self._marks is not None and even[LEFT] < self.count:
                self.extra += self._marks.pack()
        super().save()

    # --- reading ---

    def elements(self, first: int, last: int) -> list[bytes]:
        """Those from index `first` to `last`, both included; none if `first` is greater."""
        side, items = self.between(first, last)
        found = [item[1] for item in items]
        if side == RIGHT:
            found.reverse()
        return found

    def between(self, first: int, last: int) -> tuple[int, Iterator[Item]]:
        """The same with their positions, and the side from which they come: that where the nearest
        known position is."""
        if first > last:
            return LEFT, iter(())
        assert first >= 0, "the index is before the start of the list"
        assert last < self.count, "the index is past the end of the list"
        before, behind = self._nearest(LEFT, first), self._nearest(RIGHT, self.count - 1 - last)
        if self._marks is not None and before[0] and behind[0]:
            runs = self._runs()
            before = nearest(runs, first, is_behind=False)
            behind = nearest(runs, last, is_behind=True)
        if before[0] <= behind[0]:
            return LEFT, self._read(LEFT, before[1], before[0], last - first + 1)
        return RIGHT, self._read(RIGHT, behind[1], behind[0], last - first + 1)

    def outermost(self, side: int) -> Item:
        """Of a list that has an element."""
        self.db.spend(1, 0)
        return self._item_at(self._ends[side])

    def peek(self, side: int, count: int) -> Iterator[Item]:
        """At most so many from one end, the outermost first."""
        if not count or not self.count:
            return iter(())
        return self._read(side, self._ends[side], 0, min(count, self.count))

    def walk(self, side: int) -> Iterator[Item]:
        """All, beginning at this end."""
        for item in self._walk(side, self._ends[side]):
            self.db.spend(1, 0)
            yield item

    def _nearest(self, side: int, distance: int) -> tuple[int, int]:
        """The steps from the last even element to the one at this distance from the same end, and
        the position where they begin."""
        skipped = max(0, distance - self._even[side] + 1)
        return skipped, self._ends[side] - _OUTWARDS[side] * (distance - skipped)

    def _runs(self) -> list[Run]:
        """All that are known, in order."""
        left, right = self._even[LEFT], self.count - self._even[RIGHT]
        last = (right, self._ends[RIGHT] - GAP * (self._even[RIGHT] - 1), self._even[RIGHT])
        middle = [] if self._marks is None else clipped(self._marks.runs(), left, right)
        return [(0, self._ends[LEFT], left), *middle, *clipped([last], left, self.count)]

    def _read(self, side: int, start: int, skipped: int, count: int) -> Iterator[Item]:
        self.db.spend(skipped + count, 0)
        if skipped + count == 1:
            yield self._item_at(start)
            return
        for item in self._walk(side, start):
            if skipped:
                skipped -= 1
                continue
            yield item
            count -= 1
            if not count:
                return

    def _item_at(self, position: int) -> Item:
        return position, self._element_at(_place_of(position))

    def _element_at(self, place: bytes) -> bytes:
        element = self.get(place)
        assert element is not None, "the list has no row at this position"
        self.db.spend(0, len(element))
        return element

    def _walk(self, side: int, start: int) -> Iterator[Item]:
        stop = self._ends[1 - side]
        low, high = _place_of(min(start, stop)), _place_of(max(start, stop))
        for place, element in self.rows(low, high, back=side == RIGHT):
            position: int = _PLACE.unpack(place)[1]
            yield position, element
            if position == stop:  # The store would first skip all rows that were popped there.
                return

    # --- changing ---

    def afford(self, side: int, elements: list[bytes]) -> None:
        """Raises what stands in the way of this push."""
        nbytes = 0
        for element in elements:
            nbytes += len(element)
        self.db.spend(len(elements), WRITE_COST * nbytes)
        self._check_capacity(side, len(elements))

    def push(self, side: int, elements: list[bytes]) -> None:
        """Adds them one after another at this end."""
        if not self.count:
            self._ends[side], self._ends[1 - side] = -_OUTWARDS[side], 0
            self._even[LEFT] = self._even[RIGHT] = 0
        if self._marks is not None and side == LEFT:
            self._marks.move_ends(-len(elements), self.count + len(elements))
        for element in elements:
            self.db.step()
            self._ends[side] += _OUTWARDS[side]
            self.put(_place_of(self._ends[side]), element, is_new=True)
            self.nbytes += len(element)
        self.count += len(elements)
        self._even[side] += len(elements)
        self._settle()

    def replace(self, item: Item, element: bytes) -> None:
        self.put(_place_of(item[0]), element, is_new=False)
        self.nbytes += len(element) - len(item[1])

    def pop(self, side: int, removal: PendingRemoval) -> None:
        """Removes what `peek` has returned."""
        count = len(removal.positions)
        if count:
            self._delete_all(removal)
            self._close_end(side, count)

    def pop_one(self, side: int, element: bytes) -> None:
        """Removes what `outermost` has returned."""
        self.delete(_place_of(self._ends[side]))
        self.nbytes -= len(element)
        self._close_end(side, 1)

    def take(self, side: int) -> bytes:
        """Removes the outermost element of a list that has one, and saves."""
        self.db.spend(1, 0)
        place = _place_of(self._ends[side])
        element = self._element_at(place)
        self.delete(place)
        self.nbytes -= len(element)
        self._close_end(side, 1)
        self.save()
        return element

    def remove_equal(self, side: int, element: bytes, most: int) -> int:
        """Removes so many occurrences from this side, or with 0 all, and saves; returns their
        number."""
        search, before = self._search(), self.db.elements
        if search is not None and search.is_indexed and (most == 1 or search.count_of(element) < 2):
            removed = self._remove_found(side, element, search)
        else:
            removed = self._remove_walking(side, element, most)
            if search is not None and search.is_indexed:
                search = None
        self.save()
        if search is not None:
            search.walked += self.db.elements - before
            self._keep(search)
        return removed

    def _search(self) -> ListSearchCache | None:
        if self.count < list_search.COUNT_MIN or self.db.level < LARGE_REDIS:
            return None
        searches = self.db.searches
        search = None if searches is None else searches.get(self._id)
        if search is None:
            return ListSearchCache()
        if not search.is_indexed and search.is_worth_an_index(self.count, self.nbytes):
            for item in self.walk(LEFT):
                search.add(item[0], item[1])
        return search

    def _keep(self, search: ListSearchCache) -> None:
        searches = self.db.searches or {}
        if len(searches) < LISTS_MAX:
            searches[self._id] = search
        self.db.searches = searches

    def _remove_found(self, side: int, element: bytes, search: ListSearchCache) -> int:
        self.db.spend(1, len(element))
        if not search.count_of(element):
            return 0
        index, position = search.take(element, is_last=side == RIGHT)
        runs = self._runs_around(index, 1, -1)
        self.delete(_place_of(position))
        self.nbytes -= len(element)
        self._close_gap(1, side, index if side == LEFT else self.count - 1 - index, 1)
        self._mark(runs)
        return 1

    def _remove_walking(self, side: int, element: bytes, most: int) -> int:
        removal, passed = PendingRemoval(), 0
        first = last = removed = 0
        stride = max(MARKED_MIN, self.count // RUNS_MAX)
        samples: list[tuple[int, int]] = []
        """Some elements that stay: how many others precede them, and their positions."""
        for item in self.walk(side):
            if item[1] != element:
                passed += 1
                if not passed % stride:
                    samples.append((passed - 1, item[0]))
                continue
            first, last = first if removed else passed, passed + removed
            removal.add(item)
            removed += 1
            if removed == most:
                break
        if removed:
            span = last - first + 1
            runs = self._runs_around(
                first if side == LEFT else self.count - 1 - last, span, -removed
            )
            self._delete_all(removal)
            self._close_gap(removed, side, first, span)
            for distance, position in samples:
                if runs and first <= distance < first + span - removed:
                    runs.append(
                        (distance if side == LEFT else self.count - 1 - distance, position, 1)
                    )
            self._mark(runs)
        return removed

    def _delete_all(self, removal: PendingRemoval) -> None:
        for position in removal.positions:
            self.db.step()
            self.delete(_place_of(position))
        self.nbytes -= removal.nbytes

    def _runs_around(self, first: int, span: int, gained: int) -> list[Run]:
        """The runs that will be left when `span` elements from index `first` on have changed."""
        if self.count < MARKED_MIN or self.db.level < LARGE_REDIS:
            return []
        runs = self._runs()
        return clipped(runs, 0, first) + clipped(runs, first + span, self.count, gained)

    def _mark(self, runs: list[Run]) -> None:
        end = self.count - self._even[RIGHT]
        self._marks = marks_of(sorted(runs), self._even[LEFT], end) if runs else None

    def _close_end(self, side: int, removed: int) -> None:
        if self._marks is not None:
            self._marks.move_ends(removed if side == LEFT else 0, self.count - removed)
        self._close_gap(removed, side, 0, removed)

    def _close_gap(self, removed: int, side: int, before: int, span: int) -> None:
        """Corrects the head after rows were deleted that lay among `span` elements, which follow
        `before` from this side."""
        behind = self.count - before - span
        self.count -= removed
        if not self.count:
            return
        for end in range(2):
            untouched = before if end == side else behind
            if untouched:
                self._even[end] = min(self._even[end], untouched)
            elif span == removed < self._even[end]:
                self._even[end] -= span
                self._ends[end] -= _OUTWARDS[end] * span
            else:
                self._even[end] = 1
                self._ends[end] = next(self._walk(end, self._ends[end]))[0]
        self._settle()

    def insert(self, before: array[int], element: bytes) -> None:
        """Adds an element behind those at the positions `before`, which begin at the left end.

        If the gap is used up, the nearest of them are spread out. So the work is at most that of
        the search for the place, and logarithmic on average (Dietz and Sleator's rule).
        """
        index = len(before)
        if index in (0, self.count):
            self.afford(RIGHT if index else LEFT, [element])
            self.push(RIGHT if index else LEFT, [element])
            return
        right = next(self._walk(LEFT, before[-1] + 1))[0]
        moves = 0
        while moves < index and 2 * (right - before[-1 - moves]) < (moves + 2) ** 2:
            moves += 1
        if moves == index:
            self._check_capacity(LEFT, index + 1)
        step = GAP if moves == index else (right - before[-1 - moves]) // (moves + 2)
        moved = [self._item_at(position) for position in before[index - moves :]]
        elements = [*[item[1] for item in moved], element]
        self.db.spend(0, WRITE_COST * sum([len(each) for each in elements]))
        runs = self._runs_around(index - moves, moves, 1)
        for item in moved:
            self.delete(_place_of(item[0]))
        start = right - step * len(elements)
        for at, each in enumerate(elements):
            self.put(_place_of(start + step * at), each, is_new=True)
        if moves == index:
            self._ends[LEFT], self._even[LEFT] = start, index + 2
        else:
            self._even[LEFT] = min(self._even[LEFT], index - moves)
        self._even[RIGHT] = min(self._even[RIGHT], self.count - index)
        self.count += 1
        self.nbytes += len(element)
        self._settle()
        self._mark(runs)

    def trim(self, first: int, last: int) -> None:
        """Keeps the indexes from `first` to `last`, and saves. If those are few, they are copied
        to a new list, and the old one becomes garbage."""
        kept = last - first + 1
        if kept <= 0:
            self.db.delete(self.key)
        elif self._is_copy_cheaper(kept):
            elements = self.elements(first, last)
            self.db.spend(0, WRITE_COST * sum(map(len, elements)))
            fresh = ListRows(self.db, self.key, None)
            fresh.expires_at_ms = self.expires_at_ms
            fresh.push(RIGHT, elements)
            fresh.save()
        else:
            left, right = PendingRemoval(), PendingRemoval()
            for item in self.peek(LEFT, first):
                left.add(item)
            for item in self.peek(RIGHT, self.count - 1 - last):
                right.add(item)
            self.pop(LEFT, left)
            self.pop(RIGHT, right)
            self._is_changed = True  # WATCH notices even a trim that removes nothing.
            self.save()

    def _is_copy_cheaper(self, kept: int) -> bool:
        removed, limits = self.count - kept, self.db.limits
        if removed > min(WRITE_COST * kept, limits.elements):
            return True
        return removed > max(kept, _DELETED_MAX) and WRITE_COST * self.nbytes <= limits.read_bytes

    def _check_capacity(self, side: int, count: int) -> None:
        if abs(self._ends[side] + _OUTWARDS[side] * count) > POSITION_MAX:
            raise CommandError(_WORN_OUT)

    def _settle(self) -> None:
        """What is even from one end to the other is so from both."""
        if max(self._even[LEFT], self._even[RIGHT]) >= self.count:
            self._even[LEFT] = self._even[RIGHT] = self.count


def _place_of(position: int) -> bytes:
    place: bytes = _pack_place(position >= 0, position)
    return place
