"""The lease on an exclusive group, and its standby consumers.

The holder renews its lease with each read (also a blocked one), claim, acknowledgement, nack or
touch that names it. When it leaves or the lease expires after 30 seconds, its entries are returned
first; then the next consumer gets all records in order.
"""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING, Final

from cluster.levels import OUTCOMES
from cluster.primitives.group import rows as rows
from cluster.primitives.group.members import scan_members
from cluster.primitives.group.rows import EXCLUSIVE, LEASE_TIMER, LEASED
from cluster.primitives.group.work import group_of_prefix
from flo.wire.limits import WAIT_MS_MAX

if TYPE_CHECKING:
    from cluster.primitives.context import Context
    from cluster.primitives.group.rows import UnackedEntry
    from cluster.primitives.group.work import GroupUpdate
    from cluster.primitives.stream.rows import Id

LEASE_MS: Final = 30_000
"""How long the lease lasts without a renewal."""
RENEW_MS: Final = 10_000
"""A blocked read of the holder is woken this long before the lease ends, which renews it."""
STANDBY_MS = WAIT_MS_MAX + LEASE_MS
"""A standby consumer that was silent for this long can be replaced: a blocked read counts as
silence."""
SEEN_EVERY_MS: Final = 60_000
"""How often reads without a record note that a consumer of a shared group is there."""
GIVEN_BACK_MAX = 256
"""Maximum entries of a former holder that are returned at once."""
_LOOKED_MAX = 1_000
_GONE_LOOKED_MAX = 16


def admit(work: GroupUpdate, consumer: bytes) -> bool:
    """Makes a consumer a member, unless the group has its maximum of standby consumers."""
    group, context = work.group, work.context
    is_exclusive = group.mode == EXCLUSIVE
    if not work.member(consumer).joined:
        if context.level >= OUTCOMES:
            _drop_gone(work, consumer)
        if is_exclusive and group.members > group.max_standbys and not _drop_silent(work):
            return False
        work.set_joined(consumer, joined=True)
    seen_ms = work.member(consumer).seen_ms
    if is_exclusive or (context.level >= OUTCOMES and seen_ms + SEEN_EVERY_MS <= context.stamp_ms):
        work.saw(consumer)
    return True


def hold_lease(work: GroupUpdate, consumer: bytes) -> bool:
    """Whether a consumer may get records now, because it holds the lease or can take it."""
    group, context = work.group, work.context
    if group.mode != EXCLUSIVE:
        return True
    if group.holder and group.holder != consumer:
        is_over = group.lease_until_ms <= context.stamp_ms
        if not is_over or not end_lease(work):
            return False
    group.holder = consumer
    group.lease_until_ms = context.stamp_ms + LEASE_MS
    group.given_ms = group.given_sequence = 0
    if not group.lease_timer_ms:
        _set_timer(work, group.lease_until_ms - RENEW_MS)
    return True


def renew_lease(work: GroupUpdate, consumer: bytes) -> None:
    """Renews the lease if this consumer holds it."""
    if consumer and work.group.holds(consumer, work.context.stamp_ms):
        hold_lease(work, consumer)


def restore_lease(work: GroupUpdate, holder: bytes, until_ms: int) -> None:
    """Restores the lease of an imported group, whose holder may continue."""
    work.group.holder = holder
    work.group.lease_until_ms = until_ms
    _set_timer(work, max(until_ms - RENEW_MS, work.context.stamp_ms))


def end_lease(work: GroupUpdate) -> bool:
    """Removes the holder and returns its entries. When all are returned, the next standby consumer
    can take over; until then nobody can, and this returns false."""
    group = work.group
    work.set_joined(group.holder, joined=False)
    group.lease_until_ms = 0
    if not _give_back_some(work, group.holder):
        # The next log entry continues, although the lease would have lasted longer.
        if group.lease_timer_ms:
            timers = work.context.timers
            timers.remove(work.context.txn, group.lease_timer_ms, LEASE_TIMER, work.prefix)
        _set_timer(work, work.context.stamp_ms)
        return False
    group.holder = b""
    group.given_ms = group.given_sequence = 0
    work.context.touch(standby_topic(work.topic), 1)
    return True


def lease_due(context: Context, what: bytes) -> None:
    """Handles the timer of a lease: ends an expired one, or wakes the holder's blocked read."""
    work = group_of_prefix(context, what)
    if work is None:
        return
    group = work.group
    group.lease_timer_ms = 0
    quiet_ms = group.lease_until_ms - RENEW_MS
    if not group.holder:
        pass
    elif group.lease_until_ms <= context.stamp_ms:
        end_lease(work)
    elif quiet_ms <= context.stamp_ms:
        context.touch(work.topic, 1)
        _set_timer(work, group.lease_until_ms)
    else:
        # Renewals do not move the timer; it is set again when it runs.
        _set_timer(work, quiet_ms)
    work.finish()


def standby_topic(topic: bytes) -> bytes:
    """The topic of standby consumers, made from the group's topic."""
    return b"h" + topic[1:]


def _set_timer(work: GroupUpdate, at_ms: int) -> None:
    context = work.context
    work.group.lease_timer_ms = at_ms
    context.timers.add(context.txn, at_ms, LEASE_TIMER, work.prefix)


def _give_back_some(work: GroupUpdate, holder: bytes) -> bool:
    """Returns a limited number of a consumer's leased entries for redelivery; true when none is
    left."""
    group = work.group
    if not work.member(holder).entries:
        return True
    found: list[tuple[Id, UnackedEntry]] = []
    start = max(group.given, work.stream.first)
    is_all = True
    entries = rows.scan_entries(work.context.txn, work.prefix, start)
    for looked, (key, entry) in enumerate(entries):
        of = rows.id_of_key(key)
        if looked == _LOOKED_MAX or len(found) == GIVEN_BACK_MAX:
            group.given_ms, group.given_sequence = of
            is_all = False
            break
        if entry.state == LEASED and entry.consumer == holder:
            found.append((of, entry))
    for of, entry in found:
        work.expire(of, entry)
    return is_all


def _drop_gone(work: GroupUpdate, joining: bytes) -> None:
    """Removes consumers that are gone, a few for each one that joins."""
    context = work.context
    gone: list[bytes] = []
    # Their names often grow or are random: looking from the new one on finds all in time.
    for after in (joining, b""):
        for name, member in islice(scan_members(context.txn, work.prefix, after), _GONE_LOOKED_MAX):
            if not member.seen_ms:
                work.saw(name)  # Its time begins now.
            elif member.is_gone(context.stamp_ms) and name != work.group.holder:
                gone.append(name)
    for name in gone:
        work.set_joined(name, joined=False)


def _drop_silent(work: GroupUpdate) -> bool:
    """Removes one standby consumer that was silent for too long, if there is one."""
    context, holder = work.context, work.group.holder
    members = scan_members(context.txn, work.prefix)
    for name, member in islice(members, _LOOKED_MAX):
        is_silent = member.seen_ms + STANDBY_MS <= context.stamp_ms
        if is_silent and name != holder and work.member(name).joined:
            work.set_joined(name, joined=False)
            return True
    return False
