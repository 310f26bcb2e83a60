"""The state machine, compared with a simple model."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, NamedTuple, cast

from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import invariant, rule

from cluster.primitives.kv import json_path
from cluster.primitives.kv.bounds import DEFAULT_BYTES
from cluster.primitives.kv.commands import EXPIRES_AT_MS_MAX, TTL_TOO_LONG, kv_scan
from cluster.primitives.kv.history import DEAD_MS, KeyVersion
from cluster.primitives.kv.json_path import JsonError
from cluster.primitives.kv.keyspace import Record
from cluster.primitives.kv.layouts import (
    DELETE,
    EXPIRE,
    IF_ABSENT,
    IF_PRESENT,
    INCR,
    JSON_DELETE,
    JSON_SET,
    PUT,
)
from cluster.primitives.kv.retained_versions import (
    RING,
    UNIT_BYTES,
    VERSION_BYTES,
    RetainedVersions,
)
from cluster.state.commands import BELOW_FLOOR, OPEN_SESSION, SESSION_UNKNOWN, Command, Result
from cluster.state.sessions import SESSION_IDLE_MS
from cluster.state.store import Table
from flo.wire.status import Reason
from tests.property.machines import BatchMachine
from tests.support.cases import examples
from tests.unit.state.helpers import NAMESPACE, START_MS, Bench, put, set_history
from tests.unit.state.strategies import TEXT_OF_8_BYTES, batches, steps_ms

if TYPE_CHECKING:
    from collections.abc import Sequence

    from cluster.primitives.kv.json_walk import Steps
    from cluster.state.commands import Item


TEXT_REFUSED: Result = (
    Reason.WRONG_TYPE,
    b"the value is text of 8 bytes, not a counter: count under another key, or delete this one"
    b" first",
)


class _ModelSession:
    def __init__(self, token: int, last_stamp_ms: int) -> None:
        self.token = token
        self.floor = 0
        self.last_stamp_ms = last_stamp_ms
        self.results: dict[int, Result] = {}


class _Target(NamedTuple):
    key: bytes
    record: Record | None
    version: int


class Model:
    """Keys and sessions in dictionaries; nothing is stored, removed early or remembered twice."""

    def __init__(self) -> None:
        self.history_bytes: int | None = None
        """The bound of a cluster founded at level 6; None below."""
        self.all_counted = True
        """Whether nothing was written before there was a bound."""
        self.keys: dict[bytes, Record] = {}
        self.written: dict[bytes, list[KeyVersion]] = {}
        """The versions that a key keeps, also one that died less than an hour ago."""
        self.writes: dict[bytes, int] = {}
        self.died_ms: dict[bytes, int] = {}
        self.sessions: dict[int, _ModelSession] = {}
        self.opened = 0
        self.revision = 0
        self.stamp_ms = 0

    def run(self, stamp_ms: int, batch: list[Command]) -> list[Result]:
        self.stamp_ms = max(self.stamp_ms, stamp_ms)
        results = [self._answer(command) for command in batch]
        for key in self.keys.keys() - self.live().keys():
            self._bury(key, expired=True)
            if self.history_bytes is not None:
                self.revision += 1  # From level 6 on, an expiry is a change as a deletion is.
        for key, died_ms in list(self.died_ms.items()):
            if died_ms + DEAD_MS <= self.stamp_ms:
                del self.died_ms[key], self.written[key], self.writes[key]
        return results

    def history(self, key: bytes) -> list[KeyVersion]:
        return self.written[key][::-1]

    def live(self) -> dict[bytes, Record]:
        return {
            key: record
            for key, record in self.keys.items()
            if record.expires_at_ms == 0 or record.expires_at_ms > self.stamp_ms
        }

    def _answer(self, command: Command) -> Result:
        session_id, sequence, floor = cast("tuple[int, int, int]", command[1:4])
        if session_id == 0:
            return self._execute(command)
        session = self.sessions.get(session_id)
        if session is None or self.stamp_ms - session.last_stamp_ms >= SESSION_IDLE_MS:
            return (SESSION_UNKNOWN,)
        session.last_stamp_ms = self.stamp_ms
        session.floor = max(session.floor, floor)
        if sequence < session.floor:
            return (BELOW_FLOOR,)
        if sequence not in session.results:
            session.results[sequence] = self._execute(command)
        return session.results[sequence]

    def _execute(self, command: Command) -> Result:
        code = command[0]
        if code == OPEN_SESSION:
            return self._open(cast("int", command[4]))
        key = cast("bytes", command[5])
        record = self.live().get(key)
        target = _Target(key, record, record.version if record else 0)
        arguments = command[6:]
        if code == PUT:
            value, ttl_ms, flags, cas = cast("tuple[bytes, int, int, int | None]", arguments)
            return self._put(target, Record(0, ttl_ms, value), flags, cas)
        if code == DELETE:
            return self._delete(target, cast("int | None", arguments[0]))
        if code == INCR:
            return self._incr(target, cast("int", arguments[0]))
        if code in (JSON_SET, JSON_DELETE):
            return self._json(target, arguments)
        assert code == EXPIRE
        ttl_ms, cas = cast("tuple[int, int | None]", arguments)
        return self._expire(target, ttl_ms, cas)

    def _open(self, token: int) -> Result:
        for session_id, session in self.sessions.items():
            idle_ms = self.stamp_ms - session.last_stamp_ms
            if session.token == token and idle_ms < SESSION_IDLE_MS:
                session.last_stamp_ms = self.stamp_ms
                return 0, session_id
        self.opened += 1
        self.sessions[self.opened] = _ModelSession(token, self.stamp_ms)
        return 0, self.opened

    def _put(self, target: _Target, wanted: Record, flags: int, cas: int | None) -> Result:
        if cas is not None and cas != target.version:
            return Reason.CAS_MISMATCH, target.version
        if flags & IF_ABSENT and target.record:
            return Reason.CONDITION_FAILED, target.version
        if flags & IF_PRESENT and not target.record:
            return Reason.CONDITION_FAILED, 0
        expires_at_ms = self._expires_at(wanted.expires_at_ms)
        if expires_at_ms is None:
            return TTL_TOO_LONG
        return 0, self._set(target.key, expires_at_ms, wanted.value)

    def _delete(self, target: _Target, cas: int | None) -> Result:
        if cas is not None and not (target.record and cas == target.version):
            return Reason.CAS_MISMATCH, target.version
        if target.record:
            self.revision += 1
            self._bury(target.key)
        return 0, target.record is not None

    def _bury(self, key: bytes, *, expired: bool = False) -> None:
        del self.keys[key]
        self.died_ms[key] = self.stamp_ms
        if self.history_bytes is not None:
            self._trim(key, 0 if expired else RING + 1)

    def _trim(self, key: bytes, most: int) -> None:
        """Leaves the newest versions that fit in the bound."""
        kept: list[KeyVersion] = []
        left = self.history_bytes
        for version in self.written[key][: -most - 1 : -1] if most else ():
            if left is not None:
                left -= max(UNIT_BYTES, VERSION_BYTES + len(version.value))
                if left < 0:
                    break
            kept.append(version)
        self.written[key] = kept[::-1]

    def _kept(self, key: bytes) -> RetainedVersions | None:
        """What the key's record says of its earlier versions: nothing if all are there, and
        small."""
        sizes = [VERSION_BYTES + len(each.value) for each in self.written[key]]
        kept = RetainedVersions(len(sizes), sum(max(0, size - UNIT_BYTES) for size in sizes))
        if self.history_bytes is None or not self.writes[key]:
            return None
        if self.all_counted and kept == (min(self.writes[key], RING), 0):
            return None
        return kept

    def _incr(self, target: _Target, delta: int) -> Result:
        held = target.record or Record(0, 0, bytes(8))
        is_marked = self.history_bytes is not None
        if is_marked and not held.counter and held.value.removeprefix(b"-").isdigit():
            total = int(held.value) + delta
            if not -(2**63) <= total < 2**63:
                return (Reason.OUT_OF_RANGE,)
            return 0, self._set(target.key, held.expires_at_ms, b"%d" % total), total
        if len(held.value) != 8:
            return (Reason.WRONG_TYPE,)
        if is_marked and held.value == TEXT_OF_8_BYTES:
            return TEXT_REFUSED
        total = int.from_bytes(held.value, "little", signed=True) + delta
        if not -(2**63) <= total < 2**63:
            return (Reason.OUT_OF_RANGE,)
        value = total.to_bytes(8, "little", signed=True)
        return 0, self._set(target.key, held.expires_at_ms, value, counter=is_marked), total

    def _json(self, target: _Target, arguments: Sequence[Item]) -> Result:
        try:
            steps = json_path.parse_path(cast("bytes", arguments[0]))
            if len(arguments) == 1:
                return self._json_delete(target, steps)
            document, bytes_max = cast("tuple[bytes, int]", arguments[1:])
            return self._json_set(target, steps, document, bytes_max)
        except JsonError as error:
            return error.result

    def _json_set(self, target: _Target, steps: Steps, document: bytes, bytes_max: int) -> Result:
        text = json_path.read_document(document)
        old = target.record or Record(0, 0, b"")
        if steps and not target.record:
            return (Reason.NOT_FOUND,)
        value = json_path.put(old.value, steps, text) if steps else document
        if value is None:
            return json_path.NOWHERE
        if len(value) > bytes_max and len(value) > len(old.value):
            text = f"the document would have {len(value)} bytes: at most {bytes_max}"
            return Reason.FIELD_TOO_LONG, text.encode()
        return 0, self._set(target.key, old.expires_at_ms, value)

    def _json_delete(self, target: _Target, steps: Steps) -> Result:
        if not target.record:
            return (Reason.NOT_FOUND,)
        if not steps:
            self._delete(target, None)
            return 0, None
        value = json_path.delete(target.record.value, steps)
        if value is None:
            return json_path.NOWHERE
        return 0, self._set(target.key, target.record.expires_at_ms, value)

    def _expire(self, target: _Target, ttl_ms: int, cas: int | None) -> Result:
        if cas is not None and not (target.record and cas == target.version):
            return Reason.CAS_MISMATCH, target.version
        if target.record is None:
            return (Reason.NOT_FOUND,)
        expires_at_ms = self._expires_at(ttl_ms)
        if expires_at_ms is None:
            return TTL_TOO_LONG
        self.keys[target.key] = replace(target.record, expires_at_ms=expires_at_ms)
        return (0,)

    def _expires_at(self, ttl_ms: int) -> int | None:
        expires_at_ms = self.stamp_ms + ttl_ms if ttl_ms else 0
        return expires_at_ms if expires_at_ms <= EXPIRES_AT_MS_MAX else None

    def _set(self, key: bytes, expires_at_ms: int, value: bytes, *, counter: bool = False) -> int:
        self.revision += 1
        self.written.setdefault(key, [])
        self.writes.setdefault(key, 0)
        self._trim(key, RING)
        kept = self._kept(key)
        self.written[key].append(KeyVersion(self.revision, self.stamp_ms, value, counter))
        self.writes[key] += 1
        self.died_ms.pop(key, None)
        self.keys[key] = Record(
            *(self.revision, expires_at_ms, value, self.stamp_ms, self.writes[key]),
            counter=counter,
            kept=kept,
        )
        return self.revision


class StateMachineAgainstModel(BatchMachine):
    """Entries, the same entries again, restarts and full disks, in any order."""

    batches, steps_ms = batches, steps_ms

    def __init__(self) -> None:
        super().__init__(Bench())
        self.model = Model()

    @invariant()
    def reads_agree(self) -> None:
        live = self.model.live()
        with self.bench.replica.view() as (txn, stamp_ms):
            assert stamp_ms == self.model.stamp_ms
            page = kv_scan(
                txn, stamp_ms, NAMESPACE, b"", b"", limit=len(live) + 1, max_bytes=1 << 20
            )
        assert page.entries == sorted(live.items())
        assert not page.more
        for key, record in live.items():
            assert self.bench.stored(key) == record

    @invariant()
    def histories_agree(self) -> None:
        for key in self.model.written:
            assert self.bench.history(key) == self.model.history(key)
        with self.bench.read() as txn:
            tombstones = sum(1 for _ in txn.scan(Table.GRAVES, b""))
            kept = sum(1 for _ in txn.scan(Table.HISTORY, b""))
        assert tombstones == len(self.model.died_ms)
        earlier = sum(max(0, len(each) - 1) for each in self.model.written.values())
        assert kept == tombstones + earlier

    @invariant()
    def the_expiry_index_is_exactly_the_keys_with_a_time(self) -> None:
        with self.bench.read() as txn:
            indexed = [
                (int.from_bytes(key[:8], "big"), row[4:])
                for key, row in txn.scan(Table.EXPIRY, b"")
            ]
        expected = [
            (record.expires_at_ms, NAMESPACE + b"\x00" + key)
            for key, record in self.model.live().items()
            if record.expires_at_ms
        ]
        assert sorted(indexed) == sorted(expected)

    def compare(self, batch: list[Command], at_ms: int) -> None:
        assert self.bench.run(*batch, at_ms=at_ms) == self.model.run(START_MS + at_ms, batch)


class NewClusterAgainstModel(StateMachineAgainstModel):
    """The same in a cluster that was founded at level 6: history has a bound in bytes, which may
    change at any time, and counters are marked."""

    def __init__(self) -> None:
        super().__init__()
        self.bench.rise(founds=True)
        self.model.history_bytes = DEFAULT_BYTES

    @rule(nbytes=st.sampled_from([0, 1023, 1024, 2048, 4040, 8000, DEFAULT_BYTES]))
    def bound_the_history(self, nbytes: int) -> None:
        assert self.bench.one(set_history(nbytes), at_ms=self.at_ms) == (0,)
        self.model.history_bytes = nbytes
        # What has expired by now is deleted after the change.
        self.model.run(START_MS + self.at_ms, [])


class EarlyWritesAgainstModel(NewClusterAgainstModel):
    """Keys were written before the level was raised, so nobody knows how much history they have."""

    def __init__(self) -> None:
        super().__init__()
        self.bench = Bench()
        self.model = Model()
        self._run([put(b"k", value) for value in (b"", b"x" * 3000, b"1")])
        self.bench.rise(founds=True)
        self.model.history_bytes = DEFAULT_BYTES
        self.model.all_counted = False


TestStateMachine = StateMachineAgainstModel.TestCase
TestStateMachine.settings = settings(max_examples=examples(60), stateful_step_count=25)
TestNewCluster = NewClusterAgainstModel.TestCase
TestNewCluster.settings = settings(max_examples=examples(60), stateful_step_count=25)
TestEarlyWrites = EarlyWritesAgainstModel.TestCase
TestEarlyWrites.settings = settings(max_examples=examples(30), stateful_step_count=25)
