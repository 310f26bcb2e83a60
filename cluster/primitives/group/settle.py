"""The outcomes that consumers report about their deliveries.

The token says which delivery of the record a report is about. With an older token than that of the
latest delivery it changes nothing, unless the record is done and nobody has it. With token 0 it is
about whatever is leased now, as acks, nacks and touches are.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.primitives.group import dead_letters
from cluster.primitives.group.lease import renew_lease
from cluster.primitives.group.rows import DUE, EXCLUSIVE, FIRST_TOKEN, LEASED
from cluster.primitives.group.work import find_group, open_group
from cluster.primitives.pauses import changed_retries
from flo.wire.messages.outcomes import DeliveryOutcome
from flo.wire.status import Reason

if TYPE_CHECKING:
    from cluster.primitives.context import Context
    from cluster.primitives.group.layouts import Report, SetRetriesCommand, SettleCommand
    from cluster.primitives.group.rows import UnackedEntry
    from cluster.primitives.group.work import GroupUpdate
    from cluster.primitives.stream.rows import Id
    from cluster.state.commands import Result

_DONE: Final = int(DeliveryOutcome.DONE)
_HELD: Final = int(DeliveryOutcome.HELD)
_NOT_FOUND: Final[Result] = (int(Reason.NOT_FOUND), b"no such stream or group")


def settle(context: Context, command: SettleCommand) -> Result:
    """`(0, places)`: the reports that changed nothing, because another consumer has the record."""
    _, _, _, _, namespace, stream, name, consumer, reports = command
    work = find_group(context, namespace, stream, name)
    if work is None:
        return _NOT_FOUND
    done: list[Id] = []
    for ms, sequence, token, outcome, _ in reports:
        if outcome != _DONE or token > FIRST_TOKEN:
            break
        done.append((ms, sequence))
    places = work.drop_fresh(done)
    places.extend(range(len(done), len(reports)))
    lost = tuple([place for place in places if not _apply(work, consumer, reports[place])])
    renew_lease(work, consumer)
    work.finish()
    return 0, lost


def set_retries(context: Context, command: SetRetriesCommand) -> Result:
    """Sets the pauses after failures. They apply to failures from now on."""
    _, _, _, _, namespace, stream, name, first_ms, max_ms = command
    work = open_group(context, namespace, stream, name)
    work.group.retries = changed_retries(work.group.retries, first_ms, max_ms)
    work.finish()
    return (0,)


def _apply(work: GroupUpdate, consumer: bytes, report: Report) -> bool:
    """Applies one report; false if it is lost. What no longer exists is not lost."""
    ms, sequence, token, outcome, for_ms = report
    of = (ms, sequence)
    if outcome == _DONE and token <= FIRST_TOKEN and not work.drop_fresh([of]):
        return True
    is_renewal = outcome == _HELD and token == FIRST_TOKEN
    if is_renewal and work.hold_fresh(of, work.timeout_ms if for_ms is None else for_ms):
        return True
    entry = work.find(of)
    if entry is None:
        if outcome == _DONE:
            _forget_letter(work, of, token)
        return True
    if outcome == _DONE:
        if token not in (0, entry.deliveries) and entry.state == LEASED:
            return False
        work.drop(of, entry)
        return True
    if token == 0:
        if entry.is_leased_to(consumer):
            return _change(work, of, entry, report)
        return entry.state != LEASED
    return token == entry.deliveries and _change(work, of, entry, report)


def _change(work: GroupUpdate, of: Id, entry: UnackedEntry, report: Report) -> bool:
    """Applies an outcome that leaves the record to the group."""
    _, _, _, outcome, ms = report
    if work.is_gone(of):
        work.drop(of, entry)
    elif outcome == DeliveryOutcome.HELD:
        return _hold(work, of, entry, ms)
    elif outcome == DeliveryOutcome.UNSEEN:
        entry.excused = min(entry.excused + 1, entry.deliveries)
        work.give_back(of, entry)
    elif outcome == DeliveryOutcome.FAILED:
        work.pause(of, entry, work.pause_ms(of, entry) if ms is None else ms)
    elif outcome == DeliveryOutcome.DEAD:
        work.condemn(of, entry)
    elif ms is not None or entry.state == LEASED:
        work.give_back(of, entry, ms or 0)
    return True


def _hold(work: GroupUpdate, of: Id, entry: UnackedEntry, ms: int | None) -> bool:
    """Sets the end of a lease. One that has ended begins again, unless the record waits for
    something else, or another consumer has its lane."""
    if entry.state != LEASED:
        group = work.group
        is_other = group.mode == EXCLUSIVE and not group.holds(
            entry.consumer, work.context.stamp_ms
        )
        is_free = work.may_have(entry.slot, entry.consumer) and not work.is_closed(entry.slot)
        if entry.state != DUE or is_other or not is_free or group.is_converting:
            return False
    work.hold(of, entry, LEASED, work.timeout_ms if ms is None else ms)
    return True


def _forget_letter(work: GroupUpdate, of: Id, token: int) -> None:
    """A record that was done after all is no dead letter."""
    letter = dead_letters.find(work.context.txn, work.group, of)
    if letter is not None and token == letter.deliveries:
        dead_letters.forget(work.context, work.group, of)
