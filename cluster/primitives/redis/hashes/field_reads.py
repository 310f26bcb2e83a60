"""What hashes and sets read in the same way: pages, random draws, and lists for replies."""

from __future__ import annotations

from itertools import chain
from typing import TYPE_CHECKING, Final

from cluster.levels import LARGE_REDIS
from cluster.primitives.kv.retained_versions import HASH
from cluster.primitives.redis.hashes.field_rows import HashRows, split
from cluster.primitives.redis.keys.listing import ScanOptions, to_cursor
from cluster.primitives.redis.numbers import INT_MAX, to_int
from cluster.primitives.redis.paging import is_small, page, start_of
from cluster.primitives.redis.replies import EMPTY_ARRAY, CommandError, array, bulk
from cluster.state.yield_points import PART

if TYPE_CHECKING:
    from cluster.primitives.redis.command import Words
    from cluster.primitives.redis.database import Database
    from cluster.primitives.redis.seeded_random import SeededRandom

_BULK_BYTES: Final = 16
"""At most what RESP adds to a field or a value."""
_RUNS: Final = 8
_SPARE: Final = 16
"""A draw reads up to `_RUNS` runs of neighbours, each with so many more than it needs. The first
field after a random digest would be unfair, as the gaps between digests differ."""


def checked_bulks(db: Database, values: list[bytes]) -> list[bytes]:
    """Encodes them, unless they are too long for one reply."""
    db.check_reply(sum(map(len, values)) + _BULK_BYTES * len(values))
    items: list[bytes] = []
    for at in range(0, len(values), PART):
        items += [bulk(value) for value in values[at : at + PART]]
        db.step(len(items) - at)
    return items


def whole(fields: HashRows, head: bytes, *, names: bool, values: bool) -> bytes:
    """A reply with all fields, all values or both. It keeps no object for each of them."""
    db, parts = fields.db, [head]
    db.spend(fields.count, 0)
    items: list[bytes] = []
    nbytes = 0
    for _, row in fields.by_digest(b""):
        field, value = split(row)
        if names:
            items.append(bulk(field))
            nbytes += len(field) + _BULK_BYTES
        if values:
            items.append(bulk(value))
            nbytes += len(value) + _BULK_BYTES
        if len(items) >= PART:
            parts.append(b"".join(items))
            items.clear()
        if db.level >= LARGE_REDIS:  # Lower levels count all rows as work.
            db.check_reply(nbytes)
    db.check_reply(nbytes)
    return b"".join(parts + items)


def flat(items: list[tuple[bytes, bytes]]) -> list[bytes]:
    return [each for item in items for each in item]


def scan(db: Database, words: Words, kind: int) -> bytes:
    cursor = to_cursor(words[2])
    fields = HashRows(db, words[1], kind, db.find(words[1]))
    if not fields.count:
        return array([bulk(b"0"), EMPTY_ARRAY])
    options = ScanOptions(words[3:], has_type=False)
    pattern = db.pattern(options.glob)
    if is_small(fields):
        items, cursor = fields.items(), 0
    else:
        start = start_of(cursor)
        rows, cursor = page(db, fields.by_digest(start), start, options.count, pattern)
        items = [split(row) for row in rows]
    found = [item for item in items if db.matches(pattern, item[0])]
    shown = flat(found) if kind == HASH else [member for member, _ in found]
    return array([bulk(b"%d" % cursor), array(checked_bulks(db, shown))])


def to_count(text: bytes) -> int:
    """The count of HRANDFIELD and SRANDMEMBER."""
    count = to_int(text)
    if count < -INT_MAX:
        raise CommandError(
            f"ERR value is out of range, value must between {-INT_MAX} and {INT_MAX}"
        )
    return count


def draw(fields: HashRows, count: int) -> list[tuple[bytes, bytes]]:
    """Random fields with their values; a negative `count` allows repeats."""
    wanted = abs(min(count, fields.count))
    if not wanted or not fields.count:
        return []
    size = min(fields.count, wanted + _SPARE * min(wanted, _RUNS), fields.db.limits.elements)
    fields.db.spend(max(wanted, size), 0)
    rng = fields.db.rng()
    db = fields.db
    pool = [split(row) for row in db.each(_sample(fields, size, min(wanted, _RUNS), rng))]
    if count < 0:
        return [pool[int(rng.random() * size)] for _ in db.each(range(wanted))]
    for at in db.each(range(wanted)):
        other = at + int(rng.random() * (size - at))
        pool[at], pool[other] = pool[other], pool[at]
    return pool[:wanted]


def _sample(fields: HashRows, size: int, runs: int, rng: SeededRandom) -> list[bytes]:
    """So many different rows, from runs that begin at random digests."""
    if size == fields.count:
        return [row for _, row in fields.by_digest(b"")]
    rows: dict[bytes, bytes] = {}
    for run in range(1, runs + 1):
        start, goal = int(rng.random() * 2**48).to_bytes(6, "big"), size * run // runs
        for digest, row in chain(fields.by_digest(start), fields.by_digest(b"")):
            rows[digest] = row
            if len(rows) == goal:
                break
    return list(rows.values())
