"""Delays writes to the keys that a starving transaction has reserved, in the leader's memory.

Nothing here is needed for correctness: the commit still checks the versions that were read. So a
reservation simply ends at any limit, and with the leadership.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, TypeAlias

from cluster.primitives.kv.layouts import DELETE, INCR, INCR_TTL, JSON_DELETE, JSON_SET, PUT
from cluster.primitives.transaction.layouts import (
    COMMIT_CHANGES_AT,
    COMMIT_EXPECTED_AT,
    COMMIT_POSTS_AT,
    COMMITS,
    EXPECTED_VERSION_AT,
    TXN_COMMIT,
    ranges_of,
)
from cluster.state.commands import (
    CODE_AT,
    NAME_AT,
    NAMESPACE_AT,
    NESTED_NAME_AT,
    NESTED_NAMESPACE_AT,
    SESSION_AT,
)
from flo.wire.messages.kv_ranges import RANGE_MARK
from flo.wire.messages.reservations import RESERVED_MS_MAX, RESERVING

if TYPE_CHECKING:
    from collections.abc import Callable, Collection

    from cluster.partition.reads import Waiter
    from cluster.state.commands import Command
    from cluster.util.clock import Clock

KEYS_MAX: Final = 1024
"""Maximum number of reserved keys per partition."""
DELAYED_MAX: Final = 1024
"""The maximum number of commands per partition that may wait for keys locked by transactions."""
DELAYED_BYTES_MAX: Final = 4 << 20
"""The maximum total size of a partition's commands that wait for keys locked by transactions."""
COMMANDS_MAX: Final = 32_768
"""A transaction's lock on its keys ends after the partition has received this many commands. While
the lock delays a command, its client session cannot discard the results of later commands, since
they are acknowledged in order. A session holds twice this many results."""
_WRITES: Final = frozenset((PUT, DELETE, INCR, INCR_TTL, JSON_SET, JSON_DELETE))
"""The commands that must wait while a transaction has locked their key. Changing only the key's
time to live need not wait."""

_Name: TypeAlias = tuple[bytes, bytes]
"""A reserved key, as (namespace, key); or a range, with its prefix and `RANGE_MARK`."""


class _DelayedCommand:
    __slots__ = ("command", "since", "size", "waiter")

    def __init__(self, command: Command, size: int, waiter: Waiter, since: float) -> None:
        self.command = command
        self.size = size
        self.waiter = waiter
        self.since = since


class _Reservation:
    __slots__ = ("delayed", "ends_at", "names", "number", "ranges", "session")

    def __init__(self, session: int, names: set[_Name], ends_at: float, number: int) -> None:
        self.session = session
        self.names = names
        self.ranges = _ranges_in(names)
        self.ends_at = ends_at
        self.number = number
        """Orders transactions' key locks by age: the partition's command count when this lock was
        taken."""
        self.delayed: list[_DelayedCommand] = []


class KeyReservations:
    """The keys that starving transactions have reserved in one partition, and the writes that they
    delay. A write waits for at most one reservation."""

    def __init__(self, clock: Clock, submit: Callable[[Command, int, Waiter], None]) -> None:
        """`submit` queues a command in the partition once it need not wait for a key lock. The
        partition then offers the command to this object again, which does not delay it twice."""
        self.is_active = False
        self._clock = clock
        self._submit = submit
        self._all: list[_Reservation] = []
        self._by_name: dict[_Name, _Reservation] = {}
        self._commands = 0
        self._delayed = 0
        self._delayed_bytes = 0
        self._passing: Waiter | None = None

    def takes(self, command: Command, size: int, waiter: Waiter) -> bool:
        """Checks a command against the keys that transactions have reserved. True if this method
        has delayed or submitted it, so that the caller must not. Call it for every commit, and for
        every command while `is_active`."""
        if waiter is self._passing:
            return False
        duration_ms = _duration_ms(command)
        if not self.is_active and not duration_ms:
            return False
        self._commands += 1
        delayed = _DelayedCommand(command, size, waiter, self._clock.monotonic())
        if duration_ms:
            self._reserve(delayed)
            return True
        own = self._own(command)
        if own is not None:
            self._pass(delayed)
            self._end(own)
            return True
        blocking = self._oldest(_written(command))
        if blocking is not None:
            self._delay(blocking, delayed)
        return blocking is not None

    def end_due(self) -> None:
        now = self._clock.monotonic()
        for each in list(self._all):
            if each.ends_at <= now or self._commands - each.number >= COMMANDS_MAX:
                self._end(each)

    def give_up(self) -> list[Waiter]:
        """Releases all key locks of transactions. Returns the waiters of the commands that were
        waiting for those locks, and have not run."""
        waiters = [delayed.waiter for each in self._all for delayed in each.delayed]
        self._all, self._by_name, self.is_active = [], {}, False
        self._delayed = self._delayed_bytes = 0
        return waiters

    def _reserve(self, asked: _DelayedCommand) -> None:
        fields: Any = asked.command
        names, now = _expected(asked.command), self._clock.monotonic()
        # After a longer wait its client may be gone. A repeated request extends nothing.
        is_wanted = now - asked.since < RESERVED_MS_MAX / 1000 and self._own(asked.command) is None
        blocking = self._oldest(names) if is_wanted else None
        if blocking is not None:
            self._delay(blocking, asked)
            return
        if is_wanted and len(self._by_name) + len(names) <= KEYS_MAX:
            ends_at = now + _duration_ms(asked.command) / 1000
            new = _Reservation(fields[SESSION_AT], set(names), ends_at, self._commands)
            self._all.append(new)
            self._by_name.update(dict.fromkeys(names, new))
            self.is_active = True
        self._pass(asked)

    def _own(self, command: Command) -> _Reservation | None:
        """Returns the lock that the command's own session holds on any key whose version the
        command checks, or None."""
        for name in _expected(command):
            found = self._by_name.get(name)
            if found is not None and found.session == command[SESSION_AT]:
                return found
        return None

    def _oldest(self, names: list[_Name]) -> _Reservation | None:
        """The oldest reservation on any of these keys, so that all retries of a command wait for
        the same reservation."""
        found = [self._by_name[name] for name in names if name in self._by_name]
        ranges = _ranges_in(names)
        found += [it for it in self._all if _covers(it.ranges, names) or _covers(ranges, it.names)]
        return min(found, key=lambda each: each.number) if found else None

    def _delay(self, reservation: _Reservation, delayed: _DelayedCommand) -> None:
        reservation.delayed.append(delayed)
        self._delayed += 1
        self._delayed_bytes += delayed.size
        if self._delayed > DELAYED_MAX or self._delayed_bytes > DELAYED_BYTES_MAX:
            self._end(reservation)

    def _end(self, reservation: _Reservation) -> None:
        if reservation not in self._all:
            return  # A waiter has submitted another command meanwhile, which has ended it.
        self._all.remove(reservation)
        self.is_active = len(self._all) > 0
        for name in reservation.names:
            del self._by_name[name]
        self._delayed -= len(reservation.delayed)
        self._delayed_bytes -= sum([each.size for each in reservation.delayed])
        for delayed in reservation.delayed:
            if not _duration_ms(delayed.command):
                self._pass(delayed)
        for delayed in reservation.delayed:  # Last, so that their answers follow those writes.
            if _duration_ms(delayed.command):
                self._reserve(delayed)

    def _pass(self, delayed: _DelayedCommand) -> None:
        self._passing = delayed.waiter
        try:
            self._submit(delayed.command, delayed.size, delayed.waiter)
        finally:
            self._passing = None


def _ranges_in(names: Collection[_Name]) -> list[_Name]:
    return [(namespace, key[:-1]) for namespace, key in names if key.endswith(RANGE_MARK)]


def _covers(ranges: list[_Name], names: Collection[_Name]) -> bool:
    for within, prefix in ranges:
        for namespace, key in names:
            if namespace == within and key.startswith(prefix):
                return True
    return False


def _duration_ms(command: Command) -> int:
    """Returns how long a transaction's command asks to lock its keys against other writers; 0 if it
    asks for no lock."""
    fields: Any = command
    if (
        fields[CODE_AT] not in COMMITS
        or fields[COMMIT_CHANGES_AT]
        or fields[COMMIT_POSTS_AT]
        or not fields[COMMIT_EXPECTED_AT]
    ):
        return 0
    version: int = fields[COMMIT_EXPECTED_AT][0][EXPECTED_VERSION_AT]
    return max(0, min(version - RESERVING, RESERVED_MS_MAX))


def _expected(command: Command) -> list[_Name]:
    fields: Any = command
    if fields[CODE_AT] not in COMMITS:
        return []
    ranges = [(namespace, prefix + RANGE_MARK) for _, namespace, prefix, _, _ in ranges_of(command)]
    return [(namespace, key) for namespace, key, _ in fields[COMMIT_EXPECTED_AT]] + ranges


def _written(command: Command) -> list[_Name]:
    fields: Any = command
    if fields[CODE_AT] in _WRITES:
        return [(fields[NAMESPACE_AT], fields[NAME_AT])]
    if fields[CODE_AT] in COMMITS or fields[CODE_AT] == TXN_COMMIT:
        return [
            (each[NESTED_NAMESPACE_AT], each[NESTED_NAME_AT])
            for each in fields[COMMIT_CHANGES_AT]
            if each[CODE_AT] in _WRITES
        ]
    return []
