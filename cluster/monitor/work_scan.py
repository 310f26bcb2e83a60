"""Reads which functions, queues, groups and projections of a partition need attention."""

from collections import Counter
from heapq import heappush, heappushpop
from itertools import islice
from time import monotonic
from typing import TYPE_CHECKING, Final, NamedTuple, TypeAlias
from urllib.parse import unquote_to_bytes

from cluster.findings.applications import (
    DEAD_MESSAGES,
    DEAD_RECORDS,
    STOPPED_PROJECTION,
    UNSERVED_FILTER,
    counted,
)
from cluster.findings.cluster_view import FindingSubject
from cluster.findings.functions import UNSERVED_S
from cluster.findings.progress import (
    FULL_QUEUE,
    LIMITED,
    SKIPPING,
    STALLED_GROUP,
    STALLED_QUEUE,
    STALLED_S,
)
from cluster.findings.rows import size
from cluster.monitor.labels import text_of
from cluster.monitor.records import (
    FUNCTION_KIND,
    dead_letters_of,
    function_in,
    names_in,
    names_of_group,
)
from cluster.monitor.run_watch import RunWatch
from cluster.primitives.group.rows import (
    LEASED,
    Group,
    decode_group,
    group_prefix,
    id_of_key,
    scan_entries,
)
from cluster.primitives.kv import keyspace
from cluster.primitives.kv.system import system_namespace
from cluster.primitives.queue.rows import QUEUE_KIND, decode_queue, oldest_leased
from cluster.primitives.runs import rows
from cluster.primitives.runs.functions import Function, decode_function, version_of
from cluster.primitives.runs.record import FAILED, HELD, TIMED_OUT
from cluster.primitives.stream.reads import find_stream
from cluster.primitives.stream.rows import GROUP_KIND
from cluster.state.checksum import unseal
from cluster.state.store import Table
from cluster.util import libraries
from flo.functions._store.schedules import RUN_KEY
from flo.wire.messages.engine_terms import DEPLOY, ENGINE, SCHEDULE, system_key
from flo.wire.messages.labels import json_object
from flo.wire.messages.run_ids import ID_BYTES, format_id
from flo.wire.messages.worker_apps import is_pushed

if TYPE_CHECKING:
    from collections.abc import Mapping

    from cluster.monitor.records import Name
    from cluster.partition.partition import Partition
    from cluster.state.store import ReadTransaction

REPORTED_MAX: Final = 20
"""Cases of one finding that a node reports."""
_PENDING_MAX: Final = 32
"""Delivered messages or records that are searched for the oldest lease."""
_SYSTEM: Final = system_namespace(b"")
_SYSTEM_KIND: Final = _SYSTEM[1:]
KINDS: Final = (FUNCTION_KIND, QUEUE_KIND, GROUP_KIND, _SYSTEM_KIND)
_PROJECTIONS: Final = system_key(b"@projections", b"is/")
"""flo/functions/_sourcing/projection_rows.py describes the keys that begin so."""

Since: TypeAlias = dict[tuple[int, bytes], float]
"""By partition and key: since when a run is the first of its line, a queue or group has not
advanced, or a projection has no worker."""
Watches: TypeAlias = dict[int, dict[bytes, RunWatch]]
"""By partition and number of the function."""


class UnservedQueue(NamedTuple):
    """A line from which no run has been taken for `UNSERVED_S`."""

    version: int
    labels: tuple[bytes, ...]
    runs: int
    stalled: bytes = b""
    """Its first run, if that has lasted for `STALLED_S`."""


class TopOffendersByFinding:
    """The `REPORTED_MAX` cases of each finding with the highest amounts."""

    def __init__(self) -> None:
        self._heaps: dict[str, list[tuple[int, tuple[bytes, bytes, bytes], str, bytes, int]]] = {}

    def add(
        self,
        code: str,
        amount: int,
        names: tuple[bytes, bytes, bytes],
        detail: str,
        *,
        run: bytes = b"",
        step: int = 0,
    ) -> None:
        if names[0] == ENGINE:
            return
        heap = self._heaps.setdefault(code, [])
        if len(heap) < REPORTED_MAX:
            heappush(heap, (amount, names, detail, run, step))
        else:
            heappushpop(heap, (amount, names, detail, run, step))

    def affected(self) -> tuple[FindingSubject, ...]:
        found: list[FindingSubject] = []
        for code, heap in self._heaps.items():
            for amount, names, detail, run, step in heap:
                namespace, name, group = text_of(names[0]), text_of(names[1]), text_of(names[2])
                each = FindingSubject(code, namespace, name, group, amount, detail)
                found.append(each._replace(run=format_id(run), step=step) if run else each)
        return tuple(found)


class WorkloadScan:
    """What one pass has read. Functions are judged later, with their runs in all partitions."""

    def __init__(
        self,
        now: float,
        wall_ms: int,
        before: Since,
        watches: Watches,
        partitions: "Mapping[int, Partition]",
    ) -> None:
        self._now = now
        self._wall_ms = wall_ms
        self._before = before
        self._partitions = partitions
        self._watched = watches
        self.since: Since = {}
        self.watches: Watches = {}
        self.skipping: list[tuple[Name, bytes, int]] = []
        """Function, name and last served time of schedules that have skipped their latest."""
        self.full: dict[bytes, int] = {}
        """The limits that namespaces have reached."""
        self.worst = TopOffendersByFinding()
        self.failed: dict[Name, int] = {}
        self.needs: dict[bytes, dict[bytes, list[UnservedQueue]]] = {}
        """By namespace and function."""
        self.running: set[Name] = set()
        """Functions of which a worker holds a run."""
        self.notable: set[int] = set()
        """The partitions that must be read again even if they do not change."""

    def read(
        self,
        number: int,
        kind: bytes,
        after: bytes,
        until: float,
        txn: "ReadTransaction",
    ) -> bytes:
        """Reads until that time; returns the key to continue after, or nothing at the end."""
        for full, record in keyspace.scan(txn, b"\x00" + kind, after):
            if kind == FUNCTION_KIND:
                name, function = function_in(full), decode_function(record.value)
                self._read_function(number, txn, name, function)
                self._read_runs(number, txn, name, function)
            elif kind == QUEUE_KIND:
                self._read_queue(number, txn, full, record.value)
            elif kind == GROUP_KIND:
                self._read_group(number, txn, full, record.value)
            else:
                return self._read_system_key(number, txn, full, record.value)
            if monotonic() > until:
                return full
        return b""

    def _add(
        self,
        number: int,
        code: str,
        amount: int,
        names: tuple[bytes, bytes, bytes],
        *,
        detail: str = "",
    ) -> None:
        if amount:
            self.notable.add(number)
            self.worst.add(code, amount, names, detail)

    def _lasted_s(self, number: int, key: bytes) -> float:
        self.notable.add(number)
        since = self._before.get((number, key), self._now)
        self.since[number, key] = since
        return self._now - since

    def _read_function(
        self, number: int, txn: "ReadTransaction", name: "Name", function: Function
    ) -> None:
        failed = function.counts[FAILED] + function.counts[TIMED_OUT]
        if failed and not function.deleted and name[1] != DEPLOY:
            self.notable.add(number)
            self.failed[name] = self.failed.get(name, 0) + failed
        if not libraries.HAS_FILTERS and not function.deleted and _has_filter(function.about):
            self.notable.add(number)
            self.worst.add(UNSERVED_FILTER, 1, (name[0], name[1], b""), str(number))
        if function.counts[HELD]:
            self.notable.add(number)
            self.running.add(name)
        for line, runs in function.lines.items():
            # Blocked runs, and those that wait for their favourite worker, have no demand.
            demand = function.demands.get(line[8:16])
            key, run = _first_of(txn, line)
            if demand is None or (lasted_s := self._lasted_s(number, key)) < UNSERVED_S:
                continue
            if not is_pushed(function.about):
                needs = self.needs.setdefault(name[0], {}).setdefault(name[1], [])
                stalled = run if lasted_s >= STALLED_S else b""
                needs.append(UnservedQueue(version_of(line), demand[0], runs, stalled))

    def _read_runs(
        self, number: int, txn: "ReadTransaction", name: "Name", function: Function
    ) -> None:
        partition = self._partitions[number]
        hints = partition.replica.hints.take(name)
        watch = self._watched.get(number, {}).get(function.number) or RunWatch(name[1])
        self.watches.setdefault(number, {})[function.number] = watch
        found = watch.look(txn, function, hints, self._now, is_stale=partition.is_changing)
        if watch.is_busy:
            self.notable.add(number)
        counts = Counter([symptom.code for _, symptom in found])
        if name[1] in self.needs.get(name[0], {}):
            del counts[LIMITED]  # The limit has room, and the runs lack a worker.
        for run, (code, detail, step, mark) in found:
            if code == SKIPPING:
                key, _, _ = rows.need(txn, run, rows.BIRTH)[rows.ORIGIN_AT :] or rows.NO_ORIGIN
                of = (name[0], name[1].removeprefix(SCHEDULE))
                self.skipping.append((of, key.removeprefix(RUN_KEY), mark))
            elif count := counts.pop(code, 0):
                self.worst.add(code, count, (name[0], name[1], b""), detail, run=run.id, step=step)

    def _read_queue(self, number: int, txn: "ReadTransaction", full: bytes, body: bytes) -> None:
        (namespace, name), queue = names_in(full), decode_queue(body)
        names = (namespace, name, b"")
        limits = self._partitions[number].replica.quotas.queues.get(full, (0, 0))
        beyond = _reached(limits, queue.dead, queue.dead_bytes)
        self._add(number, DEAD_MESSAGES, queue.dead, names, detail=beyond)
        if reached := _reached(limits, queue.held, queue.held_bytes):
            self._add(number, FULL_QUEUE, queue.held, names, detail=reached)
        due, finished = queue.ready + queue.leased, queue.last_sequence - queue.held
        if due:
            leased = queue.leased and oldest_leased(txn, queue.live_id, _PENDING_MAX)
            held = f"a consumer has held message {leased}" if leased else ""
            if why := self._why_stalled(number, queue.live_id, finished, held):
                self._add(number, STALLED_QUEUE, due, names, detail=why)

    def _why_stalled(self, number: int, object_id: int, finished: int, held: str) -> str:
        """`held` describes the oldest lease. Leases that expire are no progress."""
        idle_s = self._lasted_s(number, b"%d %d" % (object_id, finished))
        if held and self._lasted_s(number, f"{object_id} {held}".encode()) >= STALLED_S:
            return held
        return "no consumer has finished one" if idle_s >= STALLED_S else ""

    def _read_group(self, number: int, txn: "ReadTransaction", full: bytes, body: bytes) -> None:
        group = decode_group(body)
        names = names_of_group(txn, full, group)
        if names is None:
            return
        self._add(number, DEAD_RECORDS, dead_letters_of(txn, names, group, self._wall_ms), names)
        stream = find_stream(txn, names[0], names[1], self._wall_ms)
        if stream is None or not stream.count or group.paused:
            return
        held = _oldest_lease(txn, group, stream.first)
        if held or group.free or group.cursor < stream.last:
            finished = group.cursor_ordinal - group.pending - group.parked
            if why := self._why_stalled(number, group.group_id, finished, held):
                self._add(number, STALLED_GROUP, 1, names, detail=why)

    def _read_system_key(
        self, number: int, txn: "ReadTransaction", full: bytes, body: bytes
    ) -> bytes:
        """Returns the key to continue after, which skips all but those of projections."""
        namespace, _ = names_in(full)
        head = _SYSTEM + namespace + b"\x00" + _PROJECTIONS
        if not full.startswith(head):
            return head if full < head else _SYSTEM + namespace + b"\x01"
        name, _, part = full[len(head) :].partition(b"/")
        if part == b"progress":
            why = self._why_stopped(number, txn, head + name, json_object(body) or {})
            if why:
                self.worst.add(STOPPED_PROJECTION, 1, (namespace, unquote_to_bytes(name), b""), why)
        return full

    def _why_stopped(
        self, number: int, txn: "ReadTransaction", home: bytes, progress: dict[str, object]
    ) -> str:
        self.notable.add(number)
        if progress.get("is_paused"):
            return ""
        if progress.get("error"):
            return "its handler fails on an event"
        # Some of Ironflow's runners take no lease: only `feeds` shows them.
        if not progress.get("holder") and (progress.get("feeds") or not progress.get("epoch")):
            return ""
        lease = keyspace.get(txn, home + b"/lease")
        if lease is not None and lease.expires_at_ms > self._wall_ms:
            return ""
        definition = keyspace.get(txn, home + b"/definition")
        if definition is None or (json_object(definition.value) or {}).get("mode") == "sql":
            return ""
        has_lasted = self._lasted_s(number, home) >= UNSERVED_S
        return "no worker has run it for a minute" if has_lasted else ""


def _reached(limits: tuple[int, int], count: int, nbytes: int) -> str:
    """The limit of a queue that another message of the average size would exceed."""
    if 0 < limits[0] <= count:
        return counted(limits[0], "message")
    return size(limits[1]) if count and 0 < limits[1] < nbytes + nbytes // count else ""


def _oldest_lease(txn: "ReadTransaction", group: Group, first: tuple[int, int]) -> str:
    prefix = group_prefix(group.stream_id, group.group_id)
    for key, entry in islice(scan_entries(txn, prefix, first), _PENDING_MAX):
        if entry.state == LEASED:
            ms, sequence = id_of_key(key)
            return f"consumer {text_of(entry.consumer)} has held record {ms}-{sequence}"
    return ""


def _has_filter(about: bytes) -> bool:
    """Of an app's function, or of Ironflow's."""
    if b'"filter"' not in about and b'"expression"' not in about:
        return False
    fields = json_object(about) or {}
    definition = fields.get("ironflow")
    triggers = definition.get("triggers") if isinstance(definition, dict) else None
    if isinstance(triggers, list):
        return any(isinstance(each, dict) and "expression" in each for each in triggers)
    return bool(fields.get("filter"))


def _first_of(txn: "ReadTransaction", line: bytes) -> tuple[bytes, bytes]:
    """The key of the first row, and the id of its run."""
    for key, row in txn.scan(Table.LINES, line):
        return key, unseal(Table.LINES, key, row)[:ID_BYTES]
    return line, b""
