"""Helpers for tests of the state machine: short forms of commands, and a replica that runs them."""

from __future__ import annotations

from contextlib import contextmanager
from typing import TYPE_CHECKING, NamedTuple

from cluster.levels import NEWEST, encode_level
from cluster.partition.replica import Replica
from cluster.primitives.kv import layouts
from cluster.primitives.kv.commands import kv_get, kv_history
from cluster.primitives.kv.keyspace import Record
from cluster.primitives.kv.namespaces import NAMESPACE_SET
from cluster.primitives.table import new_machine
from cluster.state import commands
from cluster.state.commands import encode_entry
from cluster.storage.records import COMMANDS_KIND, LEVEL_KIND, NOOP_KIND, RaftLogEntry
from tests.support.memory_store import MemoryStore

if TYPE_CHECKING:
    from collections.abc import Generator

    from cluster.primitives.kv.history import KeyVersion
    from cluster.state.commands import Command, Result
    from cluster.state.store import ReadTransaction, Store, WriteTransaction

NAMESPACE = b"default"
START_MS = 1_700_000_000_000


class Triple(NamedTuple):
    """Session, sequence and floor of a command."""

    session: int = 0
    sequence: int = 0
    floor: int = 0


NO_SESSION = Triple()


def put(
    key: bytes,
    value: bytes,
    *,
    ttl_ms: int = 0,
    flags: int = 0,
    cas: int | None = None,
) -> Command:
    return (layouts.PUT, *NO_SESSION, NAMESPACE, key, value, ttl_ms, flags, cas)


def delete(key: bytes, *, cas: int | None = None) -> Command:
    return (layouts.DELETE, *NO_SESSION, NAMESPACE, key, cas)


def incr(key: bytes, delta: int = 1) -> Command:
    return (layouts.INCR, *NO_SESSION, NAMESPACE, key, delta)


def expire(key: bytes, ttl_ms: int, *, cas: int | None = None) -> Command:
    return (layouts.EXPIRE, *NO_SESSION, NAMESPACE, key, ttl_ms, cas)


def json_set(key: bytes, path: bytes, document: bytes, *, bytes_max: int = 1 << 20) -> Command:
    return (layouts.JSON_SET, *NO_SESSION, NAMESPACE, key, path, document, bytes_max)


def json_delete(key: bytes, path: bytes = b"$") -> Command:
    return (layouts.JSON_DELETE, *NO_SESSION, NAMESPACE, key, path)


def set_history(nbytes: int, namespace: bytes = NAMESPACE) -> Command:
    return (NAMESPACE_SET, *NO_SESSION, namespace, nbytes)


def open_session(token: int) -> Command:
    return (commands.OPEN_SESSION, *NO_SESSION, token)


def within(triple: Triple, command: Command) -> Command:
    """The same command, sent in a session."""
    return (command[0], *triple, *command[4:])


def commands_entry(index: int, stamp_ms: int, *batch: Command, deferred: int = 0) -> RaftLogEntry:
    return RaftLogEntry(index, 1, bytes([COMMANDS_KIND]) + encode_entry(stamp_ms, batch, deferred))


def noop_entry(index: int) -> RaftLogEntry:
    return RaftLogEntry(index, 1, bytes([NOOP_KIND]))


def level_entry(
    index: int, level: int, release: str = "9.9.9", *, founds: bool = False
) -> RaftLogEntry:
    return RaftLogEntry(index, 1, bytes([LEVEL_KIND]) + encode_level(level, release, founds=founds))


class Bench:
    """A replica, and the log it was given."""

    def __init__(self, store: Store | None = None) -> None:
        self.store: Store = MemoryStore() if store is None else store
        self.replica = Replica(self.store, new_machine())
        self.log: list[RaftLogEntry] = []
        self.results: list[list[Result]] = []
        """Of each entry of the log."""

    def run(self, *batch: Command, at_ms: int = 0, deferred: int = 0) -> list[Result]:
        """Applies one entry, stamped `at_ms` after the start; its results."""
        entry = commands_entry(
            self.replica.applied_index + 1, START_MS + at_ms, *batch, deferred=deferred
        )
        self.log.append(entry)
        self.results += self.replica.apply([entry], entry.index)
        return self.results[-1]

    def rise(self, level: int = NEWEST, *, founds: bool = False) -> None:
        """Raises the level of the partition; `founds`: as that of a new cluster."""
        entry = level_entry(self.replica.applied_index + 1, level, founds=founds)
        self.log.append(entry)
        self.results += self.replica.apply([entry], entry.index)

    def one(self, command: Command, *, at_ms: int = 0) -> Result:
        """Applies an entry of one command; its result."""
        return self.run(command, at_ms=at_ms)[0]

    def get(self, key: bytes) -> Record | None:
        """What a key holds, without when and how often it was written."""
        record = self.stored(key)
        return (
            None if record is None else Record(record.version, record.expires_at_ms, record.value)
        )

    def stored(self, key: bytes) -> Record | None:
        with self.replica.view() as (txn, stamp_ms):
            return kv_get(txn, stamp_ms, NAMESPACE, key)

    def history(self, key: bytes, limit: int = 65, max_bytes: int = 1 << 20) -> list[KeyVersion]:
        with self.replica.view() as (txn, _):
            return kv_history(txn, NAMESPACE, key, limit=limit, max_bytes=max_bytes)

    def value(self, key: bytes) -> bytes | None:
        record = self.get(key)
        return None if record is None else record.value

    @contextmanager
    def read(self) -> Generator[ReadTransaction]:
        """What has been applied, be it in the store or not."""
        with self.replica.view() as (txn, _):
            yield txn

    def restart(self) -> None:
        """A process stops as it should, and a new one opens the same store."""
        self.replica.close()
        self.replica = Replica(self.store, new_machine())

    def crash(self) -> None:
        """A process is killed; a new one applies again what the store lacks, with like results."""
        self.replica.abandon()
        self.replica = Replica(self.store, new_machine())
        stored = self.replica.applied_index
        if stored < len(self.log):
            again = self.replica.apply(self.log[stored:], len(self.log))
            assert again == self.results[stored:]

    @contextmanager
    def damage(self) -> Generator[WriteTransaction]:
        """Changes the store behind the back of the replica, which is stopped: `restart` follows."""
        self.replica.close()
        with self.store.write() as txn:
            yield txn

    def copy(self) -> MemoryStore:
        """Continues with another store, as from a snapshot and with the log after it."""
        assert isinstance(self.store, MemoryStore)
        self.store = copied = MemoryStore.from_dump(self.store.dump())
        self.crash()
        return copied
