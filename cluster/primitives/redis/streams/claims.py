"""XCLAIM and XAUTOCLAIM."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.primitives.group import rows as rows
from cluster.primitives.redis.numbers import INT_MAX, to_int
from cluster.primitives.redis.replies import SYNTAX, CommandError, array
from cluster.primitives.redis.streams import entries
from cluster.primitives.redis.streams.handle import quoted
from cluster.primitives.redis.streams.ids import check_stored, find_id, id_reply, to_id, to_start
from cluster.primitives.redis.streams.reads import PAGE_BYTES, PAGE_RECORDS
from cluster.primitives.redis.streams.records import record_reply
from cluster.primitives.stream.rows import FIRST_ID, Id, find_record, is_gone

if TYPE_CHECKING:
    from cluster.primitives.group.rows import Group, UnackedEntry
    from cluster.primitives.redis.command import Words
    from cluster.primitives.redis.database import Database
    from cluster.primitives.redis.streams.handle import StreamHandle

_COUNT_DEFAULT: Final = 100
_COUNT_MAX: Final = INT_MAX // 16
_LOOKED_PER_CLAIM: Final = 10
_LOOKED_MAX: Final = 5 * PAGE_RECORDS
_NO_COUNT: Final = "ERR COUNT must be > 0"


class _Claim:
    """What one command claims. Nothing changes before `finish`."""

    def __init__(self, named: StreamHandle, group: Group, words: Words, min_idle_ms: int) -> None:
        self.just_ids = False
        self.delivered_ms = named.db.now_ms
        self.retry_count = -1
        self.cursor = FIRST_ID
        """The group's cursor moves forward to it."""
        self.replies: list[bytes] = []
        self.nbytes = 0
        self.gone: dict[Id, UnackedEntry] = {}
        """Entries of trimmed or deleted records."""
        self._named = named
        self._group = group
        self._name = words[2]
        self._consumer = words[3]
        self._min_idle_ms = min_idle_ms
        self._counts: dict[Id, int] = {}

    def offer(self, of: Id, entry: UnackedEntry | None) -> None:
        """Claims a record if it was idle for long enough; without an `entry`, by force."""
        db, stream = self._named.db, self._named.stream
        if is_gone(db.txn, stream, of):
            if entry is not None:
                self.gone[of] = entry
            return
        count, since_ms = 1, -1
        if of in self._counts:
            count, since_ms = self._counts[of], self.delivered_ms
        elif entry is not None:
            count, since_ms = entry.counted, entry.delivered_ms
        if since_ms >= 0 and max(0, db.now_ms - since_ms) < self._min_idle_ms:
            return
        row = find_record(db.txn, stream.stream_id, of)
        if row is None:
            return
        db.spend(0, len(row.headers) + len(row.payload))
        counted = count if self.just_ids else count + 1
        self._counts[of] = self.retry_count if self.retry_count >= 0 else counted
        self.replies.append(id_reply(of) if self.just_ids else record_reply(db, row))
        self.nbytes += len(self.replies[-1])
        db.check_reply(self.nbytes)

    def finish(self) -> None:
        entries.check_shared(self._group)
        entries.check_name(self._consumer, "consumer")
        moves = self.cursor > self._group.cursor
        if moves:
            check_stored(self.cursor)
        elif not self._counts and not self.gone:
            return
        work = self._named.work(self._name, self._group)
        if moves:
            entries.move_cursor(self._named, self._group, self.cursor)
        for of, entry in self.gone.items():
            self._named.db.step(2)
            work.drop(of, entry)
        if self._counts:
            entries.greet(work, self._consumer)
        for of, count in self._counts.items():
            self._named.db.step(4)
            work.group.may_lead = work.group.may_lead or of > work.group.cursor
            entries.assign(work, of, self._consumer, count, self.delivered_ms)
        work.finish()


def xclaim(db: Database, words: Words) -> bytes:
    named, group = entries.need_group(db, words[1], words[2])
    min_idle_ms = to_int(words[4], "ERR Invalid min-idle-time argument for XCLAIM")
    db.spend(len(words) - 5, 0)
    ids: list[Id] = []
    for text in words[5:]:
        db.step(2)
        found = find_id(text)
        if found is None:
            break
        ids.append(found)
    claim = _Claim(named, group, words, min_idle_ms)
    is_forced = _read_options(claim, words[5 + len(ids) :], db.now_ms)
    prefix = named.prefix(group)
    for of in ids:
        db.step()
        entry = rows.find_entry(db.txn, rows.entry_key(prefix, of))
        if entry is not None or is_forced:
            claim.offer(of, entry)
    claim.finish()
    return array(claim.replies)


def _read_options(claim: _Claim, words: Words, now_ms: int) -> bool:
    """Returns whether they have `FORCE`."""
    is_forced, at = False, 0
    while at < len(words):
        option, has_value = words[at].upper(), at + 1 < len(words)
        if option == b"FORCE":
            is_forced = True
        elif option == b"JUSTID":
            claim.just_ids = True
        elif option == b"LASTID" and has_value:
            at += 1
            claim.cursor = to_id(words[at])
        elif option in (b"IDLE", b"TIME", b"RETRYCOUNT") and has_value:
            at += 1
            number = to_int(words[at], f"ERR Invalid {option.decode()} option argument for XCLAIM")
            if option == b"RETRYCOUNT":
                claim.retry_count = number
            else:
                at_ms = now_ms - number if option == b"IDLE" else number
                claim.delivered_ms = at_ms if 0 <= at_ms <= now_ms else now_ms
        else:
            raise CommandError(f"ERR Unrecognized XCLAIM option '{quoted(words[at])}'")
        at += 1
    return is_forced


def xautoclaim(db: Database, words: Words) -> bytes:
    min_idle_ms = to_int(words[4], "ERR Invalid min-idle-time argument for XAUTOCLAIM")
    start = to_start(words[5])
    count, just_ids, at = _COUNT_DEFAULT, False, 6
    while at < len(words):
        if words[at].upper() == b"COUNT" and at + 1 < len(words):
            at += 1
            count = to_int(words[at], _NO_COUNT)
            if not 0 < count <= _COUNT_MAX:
                raise CommandError(_NO_COUNT)
        elif words[at].upper() == b"JUSTID":
            just_ids = True
        else:
            raise CommandError(SYNTAX)
        at += 1
    named, group = entries.need_group(db, words[1], words[2])
    claim = _Claim(named, group, words, min_idle_ms)
    claim.just_ids = just_ids
    following = _claim_from(claim, named, group, start, count)
    claim.finish()
    gone = array([id_reply(of) for of in claim.gone])
    return array([id_reply(following), array(claim.replies), gone])


def _claim_from(claim: _Claim, named: StreamHandle, group: Group, start: Id, count: int) -> Id:
    """Returns the id to continue with; 0-0 at the end."""
    looks = min(_LOOKED_PER_CLAIM * count, _LOOKED_MAX)
    for of, entry in entries.scan_pending(named, group, start):
        found = len(claim.replies) + len(claim.gone)
        if not looks or found == min(count, PAGE_RECORDS) or claim.nbytes >= PAGE_BYTES:
            return of
        looks -= 1
        claim.offer(of, entry)
    return FIRST_ID
