"""Reads which functions, queues, groups and projections of a partition need attention."""

from heapq import heappush, heappushpop
from time import monotonic
from typing import TYPE_CHECKING, Final, NamedTuple, TypeAlias
from urllib.parse import unquote_to_bytes

from cluster.findings.applications import (
    DEAD_MESSAGES,
    DEAD_RECORDS,
    STOPPED_PROJECTION,
    UNSERVED_FILTER,
)
from cluster.findings.cluster_view import FindingSubject
from cluster.findings.functions import UNSERVED_S
from cluster.monitor.labels import text_of
from cluster.monitor.records import (
    FUNCTION_KIND,
    dead_letters_of,
    function_in,
    names_in,
    names_of_group,
)
from cluster.primitives.group.rows import decode_group
from cluster.primitives.kv import keyspace
from cluster.primitives.kv.system import system_namespace
from cluster.primitives.queue.rows import QUEUE_KIND, decode_queue
from cluster.primitives.runs.functions import Function, decode_function, version_of
from cluster.primitives.runs.record import FAILED, HELD, TIMED_OUT
from cluster.primitives.stream.rows import GROUP_KIND
from cluster.state.store import Table
from cluster.util import libraries
from flo.wire.messages.engine_terms import DEPLOY, ENGINE, system_key
from flo.wire.messages.labels import json_object
from flo.wire.messages.worker_apps import is_pushed

if TYPE_CHECKING:
    from cluster.monitor.records import Name
    from cluster.state.store import ReadTransaction

REPORTED_MAX: Final = 20
"""Cases of one finding that a node reports."""
_SYSTEM: Final = system_namespace(b"")
_SYSTEM_KIND: Final = _SYSTEM[1:]
KINDS: Final = (FUNCTION_KIND, QUEUE_KIND, GROUP_KIND, _SYSTEM_KIND)
_PROJECTIONS: Final = system_key(b"@projections", b"is/")
"""flo/functions/_sourcing/projection_rows.py describes the keys that begin so."""

Since: TypeAlias = dict[tuple[int, bytes], float]
"""By partition and key: since when a run is the first of its line, or a projection has no
worker."""


class UnservedQueue(NamedTuple):
    """A line from which no run has been taken for `UNSERVED_S`."""

    version: int
    labels: tuple[bytes, ...]
    runs: int


class TopOffendersByFinding:
    """The `REPORTED_MAX` cases of each finding with the highest amounts."""

    def __init__(self) -> None:
        self._heaps: dict[str, list[tuple[int, tuple[bytes, bytes, bytes], str]]] = {}

    def add(self, code: str, amount: int, names: tuple[bytes, bytes, bytes], detail: str) -> None:
        if names[0] == ENGINE:
            return
        heap = self._heaps.setdefault(code, [])
        if len(heap) < REPORTED_MAX:
            heappush(heap, (amount, names, detail))
        else:
            heappushpop(heap, (amount, names, detail))

    def affected(self) -> tuple[FindingSubject, ...]:
        found: list[FindingSubject] = []
        for code, heap in self._heaps.items():
            for amount, names, detail in heap:
                namespace, name, group = text_of(names[0]), text_of(names[1]), text_of(names[2])
                found.append(FindingSubject(code, namespace, name, group, amount, detail))
        return tuple(found)


class WorkloadScan:
    """What one pass has read. Functions are judged later, with their runs in all partitions."""

    def __init__(self, now: float, wall_ms: int, before: Since) -> None:
        self._now = now
        self._wall_ms = wall_ms
        self._before = before
        self.since: Since = {}
        self.worst = TopOffendersByFinding()
        self.failed: dict[Name, int] = {}
        self.needs: dict[bytes, dict[bytes, list[UnservedQueue]]] = {}
        """By namespace and function."""
        self.running: set[Name] = set()
        """Functions of which a worker holds a run."""
        self.notable: set[int] = set()
        """The partitions that must be read again even if they do not change."""

    def read(
        self, number: int, kind: bytes, after: bytes, until: float, txn: "ReadTransaction"
    ) -> bytes:
        """Reads until that time; returns the key to continue after, or nothing at the end."""
        for full, record in keyspace.scan(txn, b"\x00" + kind, after):
            if kind == FUNCTION_KIND:
                self._read_function(number, txn, function_in(full), decode_function(record.value))
            elif kind == QUEUE_KIND:
                namespace, name = names_in(full)
                dead = decode_queue(record.value).dead
                self._add(number, DEAD_MESSAGES, dead, (namespace, name, b""))
            elif kind == GROUP_KIND:
                self._read_group(number, txn, full, record.value)
            else:
                return self._read_system_key(number, txn, full, record.value)
            if monotonic() > until:
                return full
        return b""

    def _add(self, number: int, code: str, amount: int, names: tuple[bytes, bytes, bytes]) -> None:
        if amount:
            self.notable.add(number)
            self.worst.add(code, amount, names, "")

    def _has_lasted(self, number: int, key: bytes) -> bool:
        self.notable.add(number)
        since = self._before.get((number, key), self._now)
        self.since[number, key] = since
        return self._now - since >= UNSERVED_S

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
            if demand is None or not self._has_lasted(number, _first_of(txn, line)):
                continue
            if not is_pushed(function.about):
                needs = self.needs.setdefault(name[0], {}).setdefault(name[1], [])
                needs.append(UnservedQueue(version_of(line), demand[0], runs))

    def _read_group(self, number: int, txn: "ReadTransaction", full: bytes, body: bytes) -> None:
        group = decode_group(body)
        names = names_of_group(txn, full, group) if group.letters else None
        if names is not None:
            self._add(
                number, DEAD_RECORDS, dead_letters_of(txn, names, group, self._wall_ms), names
            )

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
        return "no worker has run it for a minute" if self._has_lasted(number, home) else ""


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


def _first_of(txn: "ReadTransaction", line: bytes) -> bytes:
    for key, _ in txn.scan(Table.LINES, line):
        return key
    return line
