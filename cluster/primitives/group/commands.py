"""Consumer groups: the handlers of their commands.

The first member, read or configuration creates a group, and its stream if needed. A record belongs
to at most one consumer of a group at a time: its entry is leased, delayed or due, and only one of
these.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.levels import OUTCOMES
from cluster.primitives.group import dead_letters
from cluster.primitives.group.conversion import convert
from cluster.primitives.group.layouts import (
    READ_MAX_BYTES_AT,
    READ_WAITS_AT,
    WAIT_FOR_FREE_KEYS,
    WAIT_FOR_KEYS,
    WAIT_FOR_LEASE,
    WAIT_FOR_RECORDS,
)
from cluster.primitives.group.lease import admit, end_lease, hold_lease, renew_lease
from cluster.primitives.group.retained_settings import take_kept
from cluster.primitives.group.rows import (
    DELAYED,
    DUE,
    EVERYBODY,
    KEY_SHARED,
    LEASE_TIMER,
    LEASED,
    NO_SLOT,
    SLOTS_DEFAULT,
    delete_group_name,
)
from cluster.primitives.group.take import DeliverySelection, take_range
from cluster.primitives.group.take_by_key import KeySelection
from cluster.primitives.group.work import find_group, open_group
from cluster.primitives.objects import object_key
from cluster.primitives.stream.commands import GROUP_TABLES
from cluster.primitives.stream.rows import (
    FIRST_ID,
    STREAM_KIND,
    Id,
    get_head,
    is_before,
    previous_id,
    scan_records,
    upset_topic_of,
)
from cluster.state.commands import ARGUMENTS_AT, EMPTY, GROUP_LOCKED
from cluster.state.timers import NEVER_MS
from flo.wire.messages.group import GroupMode
from flo.wire.status import Reason

if TYPE_CHECKING:
    from cluster.primitives.context import Context
    from cluster.primitives.group.layouts import (
        AckCommand,
        ClaimCommand,
        GroupCommand,
        GroupConfigureCommand,
        GroupCreateCommand,
        GroupReadCommand,
        MemberCommand,
        NackCommand,
        RequeueCommand,
        TouchCommand,
    )
    from cluster.primitives.group.work import GroupUpdate
    from cluster.state.commands import Result

_DONE: Final[Result] = (0,)
_LOCKED: Final[Result] = (GROUP_LOCKED,)
_NOT_FOUND: Final[Result] = (int(Reason.NOT_FOUND), b"no such stream or group")
_NOTHING_CLAIMED: Result = (0, b"claimed", 0, b"", None)


def create(context: Context, command: GroupCreateCommand) -> Result:
    """Creates a group. If it exists in the same mode, this sets its settings."""
    _, _, _, _, namespace, stream, name, mode, start_ms, start_sequence, tail, *settings = command
    work = open_group(context, namespace, stream, name)
    if work.is_new:
        if not work.is_kept:
            work.group.mode = mode
        if tail:
            _begin_at_end(work)
        elif start_ms is not None:
            _begin_at(work, (start_ms, start_sequence or 0))
    if work.group.mode != mode:
        work.finish()
        text = f"the group exists in another mode: {GroupMode(work.group.mode).name.lower()}"
        return int(Reason.CONDITION_FAILED), text.encode()
    refusal = _set(work, *settings)
    work.finish()
    return refusal or _DONE


def configure(context: Context, command: GroupConfigureCommand) -> Result:
    """Changes settings. They apply from now on, not to existing leases."""
    _, _, _, _, namespace, stream, name, *settings = command
    work = find_group(context, namespace, stream, name)
    if work is None:
        return _NOT_FOUND
    refusal = _set(work, *settings)
    work.finish()
    return refusal or _DONE


def delete(context: Context, command: GroupCommand) -> Result:
    """Deletes a group with its pending entries, or the settings that were kept of it."""
    _, _, _, _, namespace, stream, name = command
    work = find_group(context, namespace, stream, name)
    if work is None:
        return 0, take_kept(context, object_key(STREAM_KIND, namespace, stream), name) is not None
    drop_group(work)
    return 0, True


def drop_group(work: GroupUpdate) -> None:
    context, txn, group = work.context, work.context.txn, work.group
    if group.lease_timer_ms:
        context.timers.remove(txn, group.lease_timer_ms, LEASE_TIMER, work.prefix)
    delete_group_name(txn, work.prefix)
    dead_letters.forget_all(context, group)
    context.groups.delete(txn, work.opened.full)
    context.opened_groups.pop((work.opened.stream_full, work.opened.name), None)
    for table in GROUP_TABLES:
        context.garbage.add(txn, table, work.prefix)
    work.stream.groups -= 1
    context.streams.changed(work.opened.stream_full, work.stream)
    context.touch(upset_topic_of(work.opened.stream_full), EVERYBODY)


def join(context: Context, command: MemberCommand) -> Result:
    """Makes a consumer a member of a group."""
    _, _, _, _, namespace, stream, name, consumer = command
    work = open_group(context, namespace, stream, name)
    admitted = admit(work, consumer)
    work.finish()
    return _DONE if admitted else _LOCKED


def leave(context: Context, command: MemberCommand) -> Result:
    """Ends a membership; pending entries stay. Leaving twice is no error."""
    _, _, _, _, namespace, stream, name, consumer = command
    work = find_group(context, namespace, stream, name)
    if work is not None:
        work.set_joined(consumer, joined=False)
        if work.group.holder == consumer:
            end_lease(work)
        work.finish()
    return _DONE


def read(context: Context, command: GroupReadCommand) -> Result:
    """Leases records that are due for redelivery, then new ones."""
    _, _, _, _, namespace, stream, name, consumer, limit, waits, max_bytes = command
    work = open_group(context, namespace, stream, name)
    if not admit(work, consumer):
        _wake_next(work)
        work.finish()
        return _LOCKED
    work.pass_trimmed()
    holds = hold_lease(work, consumer)
    is_open = holds and convert(work) and not work.is_closed(NO_SLOT)
    ids = take_range(work, consumer, limit, max_bytes) if is_open else b""
    if ids:
        _wake_next(work)
        work.finish()
        return 0, b"delivered", work.stream.stream_id, ids
    choice: DeliverySelection
    if is_open and work.group.by_key:
        work.write_slots()
        choice = by_key = KeySelection(work, consumer, limit, max_bytes)
        by_key.choose(free_keys=waits == WAIT_FOR_FREE_KEYS)
    else:
        choice = DeliverySelection(work, consumer, limit, max_bytes)
        if is_open and choice.choose_due():
            choice.choose_new()
    if choice.refused is not None:
        return _refuse(work, choice)
    ids = choice.deliver()
    if ids or choice.unfit is not None:
        _wake_next(work)
    work.finish()
    if choice.unfit is not None:
        return int(Reason.FIELD_TOO_LONG), choice.unfit
    if not ids:
        return _nothing(work, command, holds=holds)
    return 0, b"read" if context.level < OUTCOMES else b"delivered", work.stream.stream_id, ids


def ack(context: Context, command: AckCommand) -> Result:
    """Acknowledges records, whichever consumer has them. Records that are not pending are
    ignored."""
    _, _, _, _, namespace, stream, name, consumer, ids = command
    work = find_group(context, namespace, stream, name)
    if work is None:
        return _NOT_FOUND
    for place in work.drop_fresh(ids):
        entry = work.find(ids[place])
        if entry is not None:
            work.drop(ids[place], entry)
    renew_lease(work, consumer)
    work.finish()
    return _DONE


def nack(context: Context, command: NackCommand) -> Result:
    """Returns records for redelivery. Those not leased to this consumer are ignored."""
    _, _, _, _, namespace, stream, name, consumer, ids, delay_ms = command
    work = find_group(context, namespace, stream, name)
    if work is None:
        return _NOT_FOUND
    for each in ids:
        of = (each[0], each[1])
        entry = work.find(of)
        if entry is None or not entry.is_leased_to(consumer):
            continue
        if work.is_gone(of):
            work.drop(of, entry)
        else:
            work.give_back(of, entry, delay_ms)
    renew_lease(work, consumer)
    work.finish()
    return _DONE


def touch(context: Context, command: TouchCommand) -> Result:
    """Extends or shortens leases. Records not leased to this consumer are ignored."""
    _, _, _, _, namespace, stream, name, consumer, ids, extend_ms = command
    work = find_group(context, namespace, stream, name)
    if work is None:
        return _NOT_FOUND
    if extend_ms is None:
        extend_ms = work.timeout_ms
    for each in ids:
        of = (each[0], each[1])
        entry = work.find(of)
        if entry is not None and entry.is_leased_to(consumer):
            work.hold(of, entry, LEASED, extend_ms)
    renew_lease(work, consumer)
    work.finish()
    return _DONE


def claim(context: Context, command: ClaimCommand) -> Result:
    """Transfers entries to a consumer: its own, or those that were idle for long enough."""
    namespace, stream, name, consumer, min_idle_ms, *start, limit, max_bytes = command[
        ARGUMENTS_AT:
    ]
    work = find_group(context, namespace, stream, name)
    if work is None:
        return _NOTHING_CLAIMED
    if not admit(work, consumer):
        work.finish()
        return _LOCKED
    work.pass_trimmed()
    choice = DeliverySelection(work, consumer, limit, max_bytes)
    cursor: Id | None = None
    if not convert(work):
        cursor = (start[0], start[1])
    elif hold_lease(work, consumer):
        cursor = choice.choose_claimed((start[0], start[1]), min_idle_ms)
    if choice.refused is not None:
        return _refuse(work, choice)
    ids = choice.deliver()
    work.finish()
    form = b"claimed" if context.level < OUTCOMES else b"delivered"
    return 0, form, work.stream.stream_id, ids, cursor


def requeue(context: Context, command: RequeueCommand) -> Result:
    """Delivers dead letters again, as if they had never been delivered; ignores others."""
    _, _, _, _, namespace, stream, name, ids, delay_ms = command
    work = find_group(context, namespace, stream, name)
    if work is None:
        return _NOT_FOUND
    state, due_ms = (DELAYED, context.stamp_ms + delay_ms) if delay_ms else (DUE, NEVER_MS)
    for each in ids:
        of = (each[0], each[1])
        letter = dead_letters.find(context.txn, work.group, of)
        if letter is None or work.is_gone(of):
            continue
        dead_letters.forget(context, work.group, of)
        entry = letter.moved(state, due_ms)
        entry.slot = work.slot_of(get_head(context.txn, work.stream.stream_id, of).key_hash)
        entry.excused = entry.deliveries
        work.restore(of, entry)
    work.finish()
    return _DONE


def purge(context: Context, command: GroupCommand) -> Result:
    """`(0, number)`: forgets all dead letters; their copies in the other stream stay."""
    _, _, _, _, namespace, stream, name = command
    work = find_group(context, namespace, stream, name)
    if work is None:
        return 0, 0
    count = dead_letters.count(context.txn, work.stream, work.group)
    dead_letters.forget_all(context, work.group)
    work.finish()
    return 0, count


def _wake_next(work: GroupUpdate) -> None:
    """Wakes another blocked read while records are left, as the one that was woken may have ended
    or may not be allowed to take them."""
    if work.group.free or is_before(work.group.cursor, work.stream.last):
        work.context.touch(work.topic, 1)


def _refuse(work: GroupUpdate, choice: DeliverySelection) -> Result:
    """Refuses a read whose first record does not fit in a response, and wakes another consumer,
    which may accept larger ones."""
    refused = choice.refused
    choice.refuse()
    _wake_next(work)
    work.finish()
    return int(Reason.FIELD_TOO_LONG), refused


def _nothing(work: GroupUpdate, command: GroupReadCommand, *, holds: bool) -> Result:
    """The result of a read that found nothing. If the mode or the lease has changed, it has new
    arguments that say what to wait for."""
    waits = WAIT_FOR_RECORDS if holds else WAIT_FOR_LEASE
    if work.group.mode == KEY_SHARED:
        waits = max(WAIT_FOR_KEYS, command[READ_WAITS_AT])
    if waits == command[READ_WAITS_AT]:
        return (EMPTY,)
    if waits == WAIT_FOR_LEASE:
        # This call was woken instead of the lease holder's.
        work.context.touch(work.topic, 1)
    return EMPTY, (*command[ARGUMENTS_AT:READ_WAITS_AT], waits, command[READ_MAX_BYTES_AT])


def _begin_at(work: GroupUpdate, start: Id) -> None:
    group, stream = work.group, work.stream
    if start == FIRST_ID:
        return
    row = next(scan_records(work.context.txn, stream, start), None)
    group.cursor_ms, group.cursor_sequence = previous_id(start)
    group.cursor_ordinal = stream.appended if row is None else row.ordinal


def _begin_at_end(work: GroupUpdate) -> None:
    work.group.cursor_ms, work.group.cursor_sequence = work.stream.last
    work.group.cursor_ordinal = work.stream.appended


def _set(
    work: GroupUpdate,
    ack_timeout_ms: int | None,
    max_deliver: int | None,
    max_standbys: int | None,
    slots: int | None,
) -> Result | None:
    group = work.group
    slots = group.slots if slots is None else slots or SLOTS_DEFAULT
    if slots != group.slots and (group.pending or group.parked) and not group.by_key:
        text = b"the number of slots changes only while nothing is pending"
        return int(Reason.CONDITION_FAILED), text
    group.slots = slots
    if ack_timeout_ms is not None:
        group.ack_timeout_ms = ack_timeout_ms
    if max_deliver is not None:
        group.max_deliver = max_deliver
    if max_standbys is not None:
        group.max_standbys = max_standbys
    return None
