"""Keeps what a blocking pop took until the client's node confirms it, and returns it if that node
asks for that or stops renewing its lease."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, TypeAlias, cast

from cluster.primitives.kv import keyspace
from cluster.primitives.kv.commands import live
from cluster.primitives.redis import running
from cluster.primitives.redis import unconfirmed_rows as rows
from cluster.primitives.redis.database import Database, prefix_of
from cluster.primitives.redis.limits import MEMORY_SHIFT
from cluster.primitives.redis.table import COMMANDS, look_up
from cluster.primitives.redis.unconfirmed_rows import HOLDER_TIMER, ID_BYTES
from flo.wire.resp import decode_reply

if TYPE_CHECKING:
    from cluster.primitives.context import Context
    from cluster.primitives.redis.command import Words
    from cluster.primitives.redis.unconfirmed_rows import StoredPop
    from cluster.state.commands import Result

SETTLE_POPS: Final = 0xF067
SettleCommand: TypeAlias = tuple[int, int, int, int, bytes, bytes, bytes]
"""holder, the numbers of confirmed pops, and those of pops that return"""
SETTLED_MAX: Final = 1024
"""Numbers of each kind in one command."""

LEASE_MS: Final = 3000
GRACE_MS: Final = 2000
"""Begins with the first entry after the lease. So a live node keeps its pops through an outage of
the partition, or a leap of its time."""

_KEY_AT: Final = 1
"""In the words of a command that undoes a pop."""
_ANY_SIZE: Final = (1 << MEMORY_SHIFT) - 1
_RETURN_WORK: Final = 16
"""Of the rows of one pop, counted in elements."""


def expiry_of_first(context: Context, full_keys: list[bytes], kind: int) -> int:
    """When the key expires from which a pop is about to take; 0 for never."""
    for full in full_keys:
        record = live(keyspace.get(context.txn, full), context.stamp_ms)
        if record is not None and record.kind == kind:
            return record.expires_at_ms
    return 0


def keep(context: Context, holder: bytes, pop: StoredPop) -> None:
    until_ms = context.stamp_ms + LEASE_MS
    if rows.lease_of(context.txn, holder) is None:
        context.timers.add(context.txn, until_ms, HOLDER_TIMER, holder)
    rows.put_lease(context.txn, holder, until_ms, is_late=False)
    rows.add(context, holder, pop)


def settle(context: Context, command: SettleCommand) -> Result:
    """Renews the lease too. Unknown numbers are ignored. `(0, numbers)` has those whose return is
    left to a later command, as the entry has had its share of work."""
    _, _, _, _, holder, confirmed, returning = command
    txn = context.txn
    if rows.lease_of(txn, holder) is None:
        return 0, b""
    rows.put_lease(txn, holder, context.stamp_ms + LEASE_MS, is_late=False)
    for pop_id, number in _find(context, holder, confirmed):
        rows.delete(txn, holder, number, pop_id)
    found = sorted(_find(context, holder, returning))
    while found and context.redis_work < running.ENTRY_WORK_MAX:
        give_back(context, holder, found.pop()[0])
    return 0, b"".join([each[1] for each in found])


def holder_due(context: Context, holder: bytes) -> None:
    """A holder has one timer, which renewals do not move."""
    txn, now_ms = context.txn, context.stamp_ms
    lease = rows.lease_of(txn, holder)
    if lease is None:
        return
    until_ms, is_late = lease
    pop_id = rows.newest_id(txn, holder)
    if until_ms <= now_ms and not is_late:
        until_ms = now_ms + GRACE_MS
        rows.put_lease(txn, holder, until_ms, is_late=True)
    elif until_ms <= now_ms:
        while pop_id is not None and context.redis_work < running.ENTRY_WORK_MAX:
            give_back(context, holder, pop_id)
            pop_id = rows.newest_id(txn, holder)
    if pop_id is None:
        rows.delete_lease(txn, holder)
    else:
        context.timers.add(txn, max(until_ms, now_ms), HOLDER_TIMER, holder)


def give_back_all(context: Context) -> None:
    """For a state that no node serves any more."""
    txn = context.txn
    while (holder := rows.first_holder(txn)) is not None:
        while (pop_id := rows.newest_id(txn, holder)) is not None:
            give_back(context, holder, pop_id)
        rows.delete_lease(txn, holder)


def full_key_of(pop: StoredPop) -> bytes:
    """The key from which a pop took."""
    _, namespace, flags, _, reply, _ = pop
    parts = cast("list[object]", decode_reply(reply))
    return prefix_of(namespace, flags) + cast(bytes, parts[0])


def _find(context: Context, holder: bytes, numbers: bytes) -> list[tuple[bytes, bytes]]:
    """The ids and numbers of the pops that are still kept."""
    found: dict[bytes, bytes] = {}
    for at in range(0, len(numbers), ID_BYTES):
        number = numbers[at : at + ID_BYTES]
        pop_id = rows.id_of(context.txn, holder, number)
        if pop_id is not None:
            found[pop_id] = number
    return list(found.items())


def give_back(context: Context, holder: bytes, pop_id: bytes) -> None:
    """Call it for the newest pop first, so that a list gets its order back."""
    number, namespace, flags, packed, reply, expires_at_ms = rows.read(context.txn, holder, pop_id)
    rows.delete(context.txn, holder, number, pop_id)
    db = Database(context.txn, namespace, flags, context.stamp_ms, context.stamp_ms)
    db.write_in(context, _ANY_SIZE)
    commands = _undoing(packed, reply)
    key = commands[0][_KEY_AT]
    is_missing = db.find(key) is None
    has_expired = is_missing and 0 < expires_at_ms <= context.stamp_ms
    is_wanted = not has_expired and not rows.is_flushed(context.txn, namespace, pop_id)
    for words in commands:
        has_returned = is_wanted and not running.run(db, words).startswith(b"-")
        count = (len(words) - 3) // 2 if words[0] == b"ZADD" else len(words) - 2
        context.unconfirmed_ends["returned" if has_returned else "dropped"] += count
        context.redis_work += _RETURN_WORK + db.take_work()
    if is_wanted and is_missing and expires_at_ms:
        running.run(db, (b"PEXPIREAT", key, b"%d" % expires_at_ms))


def _undoing(packed: bytes, reply: bytes) -> list[Words]:
    commands = running.decode(packed) or ()
    row = look_up(COMMANDS, commands[0])
    wait = None if row is None or row.blocks is None else row.blocks(commands[0])
    undo = None if wait is None else wait.give_back
    assert undo is not None, "only pops that can be undone are kept"
    return undo(decode_reply(reply))
