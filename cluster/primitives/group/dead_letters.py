"""The dead letters that a group remembers.

A dead letter is copied to the stream `<stream>.dlq`, which knows nothing more of it. The group also
keeps the record's last entry, so that it can deliver the record again under its own id. It forgets
the entry when the record is trimmed. That of a deleted record stays until then, but is left out of
lists and counts.
"""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING

from cluster.levels import KEPT_DEAD_LETTERS
from cluster.primitives.group import rows as rows
from cluster.primitives.group.rows import DEAD
from cluster.primitives.stream.rows import FIRST_ID, is_gone
from cluster.state.store import Table

if TYPE_CHECKING:
    from collections.abc import Iterator

    from cluster.primitives.context import Context
    from cluster.primitives.group.rows import Group, UnackedEntry
    from cluster.primitives.stream.rows import Id, Stream
    from cluster.state.store import ReadTransaction

LETTERS_MAX = 10_000
"""Dead letters that one call looks at. Below level 20 a group remembers no more: those with the
newest records."""


def add(context: Context, group: Group, of: Id, entry: UnackedEntry) -> None:
    """Remembers the last entry of a record that became a dead letter."""
    if not group.letters_id:
        group.letters_id = context.new_id()
    key = rows.entry_key(_prefix(group), of)
    rows.put_entry(context.txn, key, entry.moved(DEAD))
    group.letters += 1
    if context.level < KEPT_DEAD_LETTERS and group.letters > LETTERS_MAX:
        oldest, _ = next(scan(context.txn, group, FIRST_ID))
        forget(context, group, oldest)


def find(txn: ReadTransaction, group: Group, of: Id) -> UnackedEntry | None:
    """The entry of a dead letter."""
    return rows.find_entry(txn, rows.entry_key(_prefix(group), of)) if group.letters else None


def forget(context: Context, group: Group, of: Id) -> None:
    """Forgets a dead letter that is there."""
    rows.delete_entry(context.txn, rows.entry_key(_prefix(group), of))
    group.letters -= 1


def forget_any(context: Context, group: Group, of: Id) -> None:
    """For a record that gets an entry: it may be a dead letter if a Redis client has moved the
    cursor back, or claims it by force."""
    if find(context.txn, group, of) is not None:
        forget(context, group, of)


def forget_trimmed(context: Context, group: Group, first: Id, most: int) -> int:
    """Forgets up to `most` dead letters whose records were trimmed; returns how many."""
    if not group.letters:
        return 0
    trimmed: list[Id] = []
    for of, _ in scan(context.txn, group, FIRST_ID):
        if of >= first or len(trimmed) == most:
            break
        trimmed.append(of)
    for of in trimmed:
        forget(context, group, of)
    return len(trimmed)


def forget_all(context: Context, group: Group) -> None:
    """Forgets all dead letters; their rows become garbage."""
    if group.letters_id:
        context.garbage.add(context.txn, Table.GROUP_PENDING, _prefix(group))
    group.letters_id = group.letters = 0


def scan(txn: ReadTransaction, group: Group, start: Id) -> Iterator[tuple[Id, UnackedEntry]]:
    """Dead letters by id, beginning with record `start`."""
    if group.letters:
        for key, entry in rows.scan_entries(txn, _prefix(group), start):
            yield rows.id_of_key(key), entry


def count(txn: ReadTransaction, stream: Stream, group: Group, most: int | None = None) -> int:
    """Those whose records are still in the stream. With more than `most` of them, or more than
    `LETTERS_MAX` entries to look at, the number may include deleted and trimmed ones."""
    found = gone = 0
    for of, _ in scan(txn, group, stream.first):
        if found == most:
            return group.letters
        if found + gone == LETTERS_MAX:
            oldest = islice(scan(txn, group, FIRST_ID), LETTERS_MAX if most is None else most)
            return group.letters - gone - sum(1 for each, _ in oldest if each < stream.first)
        if is_gone(txn, stream, of):
            gone += 1
        else:
            found += 1
    return found


def _prefix(group: Group) -> bytes:
    return rows.group_prefix(group.stream_id, group.letters_id)
