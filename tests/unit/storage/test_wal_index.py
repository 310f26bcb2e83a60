"""The index by itself; that entries are found through it is tested with the log."""

from __future__ import annotations

from random import Random
from zlib import crc32

import pytest

from cluster.storage.wal_index import EntryExtent, EntryIndex, RaftTermRanges, WalLocation


@pytest.mark.parametrize("seed", range(20))
def test_the_index_agrees_with_a_plain_table(seed):
    random = Random(seed)
    index, placed, unplaced = EntryIndex(), {}, {}
    following, sequence, records_at, used = 1, 1, 100, 0
    for _ in range(300):
        match random.choices(("add", "place", "truncate", "forget"), (6, 4, 1, 1))[0]:
            case "add":
                data = random.randbytes(random.randrange(40))
                used += random.choice((23, 23, 500))
                index.add(used, data)
                unplaced[following] = used, data
                following, used = following + 1, used + len(data)
            case "place":
                if random.random() < 0.2:
                    sequence, records_at = sequence + 1, 100
                index.place(WalLocation(sequence, records_at))
                for at, (offset, data) in unplaced.items():
                    placed[at] = sequence, EntryExtent(records_at + offset, len(data), crc32(data))
                unplaced, records_at, used = {}, records_at + used + 40, 0
            case "truncate" if placed or unplaced:
                following = random.choice([*placed, *unplaced][-5:])
                index.truncate_from(following)
                placed = {at: each for at, each in placed.items() if at < following}
                unplaced = {at: each for at, each in unplaced.items() if at < following}
            case "forget" if placed:
                base = random.choice([*placed][:8])
                index.forget_before(base + 1)
                placed = {at: each for at, each in placed.items() if at > base}
        assert index.first_sequence == min((each for each, _ in placed.values()), default=0)
        limit = random.randint(0, sequence)
        before = [at for at, (each, _) in placed.items() if each <= limit]
        assert index.last_until(limit) == max(before, default=None)
        found = []
        while len(found) < len(placed):
            segment, extents = index.adjacent(min(placed) + len(found), max(placed) + 1)
            found += [(segment, each) for each in extents]
        assert found == [*placed.values()]


def test_the_first_run_of_terms_begins_with_the_base() -> None:
    runs = RaftTermRanges()
    for index, term in ((1, 1), (2, 1), (3, 4), (4, 4), (5, 6)):
        runs.append(index, term)
    runs.forget_until(2, 1)
    assert [runs.term_at(index) for index in (2, 3, 4, 5)] == [1, 4, 4, 6]
    runs.forget_until(4, 4)
    assert (runs.term_at(4), runs.start_of(5), runs.last_term) == (4, 5, 6)
    runs.truncate_from(5)
    assert runs.last_term == 4
    runs.start_over(90, 7)
    assert (runs.term_at(90), runs.last_term) == (7, 7)


def test_places_far_into_a_large_log_fit() -> None:
    index = EntryIndex(1 << 60)
    index.add(5, b"")
    index.place(WalLocation(1 << 40, 1 << 30))
    assert index.adjacent(1 << 60, 1 << 61) == (1 << 40, [EntryExtent((1 << 30) + 5, 0, 0)])
