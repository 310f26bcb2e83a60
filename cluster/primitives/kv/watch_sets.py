"""Many watches of one client in one call.

The leader keeps a client's *set* of watches in memory (`cluster.state.watched`). A request removes
and adds members, and returns for those that have changes what `watch.py` would. A member is
answered again and again until the client removes it, or adds it with its new place. So a lost
response loses nothing, and a request may be repeated.

A request has all changes of the set since the request `base`, whose response the client has got. A
replica that lacks that one answers with the sequence number 0, and the client begins a new set.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from cluster.levels import WATCHES
from cluster.primitives.kv.watch import TOO_LOW, Watch, WatchCursor, look, name_of
from cluster.state.commands import ARG_NAMESPACE_AT, EMPTY
from cluster.state.watched import SET_TOPIC
from flo.wire.status import Reason

if TYPE_CHECKING:
    from collections.abc import Sequence

    from cluster.primitives.view import ReadView, Result
    from cluster.state.watched import SetMember, WatchSet

WATCH_SET: Final = 0xF037
_SET_ID_AT: Final = 1
MEMBERS_PER_READ = 256
"""Members that one call looks at; that takes some milliseconds."""
_UNKNOWN_SET: Final[Result] = (0, 0, 0, (), ())


def topic_of(args: Sequence[object]) -> bytes:
    fields: Any = args
    namespace: bytes = fields[ARG_NAMESPACE_AT]
    set_id: int = fields[_SET_ID_AT]
    return SET_TOPIC + namespace + b"\x00" + set_id.to_bytes(8, "big")


def watch_set(view: ReadView, args: Sequence[object]) -> Result:
    """`(0, sequence, revision, refused, answers)`; EMPTY with new arguments when the call must
    wait. Members without an answer have no changes up to `revision`."""
    if view.level < WATCHES:
        return TOO_LOW
    fields: Any = args
    namespace, set_id, base, sequence, known, max_bytes, removed, added = fields
    recent, topic = view.recent, topic_of(args)
    watched = recent.watched
    owner = watched.sets.get(topic)
    if owner is None and not base:
        owner = watched.open_set(topic)
        if owner is None:
            return (int(Reason.TOO_MANY_WAITERS),)
    if owner is None or not base <= owner.sequence <= sequence:
        return _UNKNOWN_SET
    owner.is_used = True
    if owner.sequence < sequence:
        owner.sequence = sequence
        for number in removed:
            watched.remove(owner, number)
        for number, prefix, exact, at_once, from_now, gone, written, since, listed in added:
            member = watched.add(owner, number, name_of(namespace, prefix, exact), recent.last)
            if member is not None:
                member.place = None if from_now else (gone, written, since, listed)
                member.at_once = at_once
    refused = [each[0] for each in added if each[0] not in owner.members]
    answers, revision = _answer(view, owner, namespace, max_bytes)
    if owner.ready or refused or known < recent.moved:
        return 0, sequence, revision, refused, answers
    return EMPTY, (namespace, set_id, sequence, sequence, revision, max_bytes, (), ())


def _answer(
    view: ReadView, owner: WatchSet, namespace: bytes, room: int
) -> tuple[list[object], int]:
    """Answers for the first ready members, and the revision up to which the others know all."""
    answers: list[object] = []
    quiet: list[SetMember] = []
    left, revision, skip = MEMBERS_PER_READ, view.recent.last, len(namespace) + 1
    for member in owner.ready:
        place = member.place
        if left <= 0 or room <= 0:
            is_known = place is not None and place[3] is None
            revision = min(revision, place[0], place[1]) if place is not None and is_known else 0
            continue
        left -= 1
        name = member.prefix.name[skip:]
        watch = Watch(namespace, name.removesuffix(b"\x00"), name.endswith(b"\x00"), room)
        found = look(view, watch, None if place is None else WatchCursor(*place))
        room = watch.room
        if found.is_news or member.at_once:
            answers.append((member.number, *found.fields()))
        else:
            quiet.append(member)
    for member in quiet:
        member.place = None
        del owner.ready[member]
    return answers, revision
