"""Compares the functions of the partitions that a node leads with their workers, for findings.

Each look reads a bounded portion, so a pass over many functions takes several.
"""

from collections import Counter
from collections.abc import Callable
from functools import partial
from heapq import nlargest
from typing import TYPE_CHECKING, Final, TypeAlias

from cluster.findings.functions import HOLDS_UP_SCHEDULE, UNSERVED_S
from cluster.monitor.labels import text_of
from cluster.monitor.records import Name
from cluster.primitives.kv import keyspace
from cluster.primitives.runs.functions import decode_function, function_key
from cluster.services.relay import SubrequestRunner
from flo.functions._store.relayed import RelayedWork
from flo.functions._store.schedules import is_held_up
from flo.wire.messages.worker import WorkerEntry, WorkerList, WorkerPage
from flo.wire.messages.worker_apps import SILENT_MS, is_pushed, owner_in, served_by
from flo.wire.routing import partition_of
from flo.wire.run_terms import TAKE_MAX
from flo.wire.status import Refusal

if TYPE_CHECKING:
    from cluster.findings.cluster_view import NodeHealth
    from cluster.monitor.sources import MonitoredComponents
    from cluster.primitives.operation import Answer
    from cluster.state.store import ReadTransaction

PASS_EVERY_S = 5.0
_RECORDS_MAX: Final = 256
_NAMESPACES_MAX: Final = 32
"""Both for one look."""
_NAMES_MAX: Final = 5
_SCHEDULES_MAX: Final = 64
"""Of so many functions with blocked runs, one pass reads the schedules."""
_WORKERS_PAGE: Final = 1000
_FUNCTIONS: Final = function_key(b"", b"")[:2]

Portion: TypeAlias = dict[bytes, dict[bytes, bool]]
"""By namespace and function: whether it needs a worker, which that of an endpoint does not."""


class FunctionMonitor:
    def __init__(self, sources: "MonitoredComponents") -> None:
        self._partitions = sources.parts.partitions
        self._clock = sources.clock
        self._relay = SubrequestRunner(
            sources.parts.router.run, sources.topology.partition_count, sources.clock
        )
        self._next_pass = 0.0
        self._left: list[int] = []
        """The partitions of this pass; the last one is read behind the key `_after`."""
        self._after = b""
        self._room = 0
        self._asked = 0
        """Lists of workers and schedules that have not come yet."""
        self._seen: set[Name] = set()
        self._unserved: dict[Name, float] = {}
        """Since when."""
        self._contested: dict[Name, list[str]] = {}
        """With the apps that serve each."""
        self._blocked: Counter[Name] = Counter()
        """Blocked runs, as of the last complete pass."""
        self._counted: Counter[Name] = Counter()
        """Those of this pass."""
        self._places: dict[Name, int] = {}
        """Of functions with blocked runs whose schedules are still to be read: their limit of
        concurrency, if all runs share it."""
        self._held_up: set[Name] = set()
        """Those whose schedules wait for a blocked run."""

    def look(self, now: float, vitals: "NodeHealth") -> "NodeHealth":
        if not self._asked:
            self._go_on(now)
        unserved = [_words(name) for name, at in self._unserved.items() if now - at >= UNSERVED_S]
        contested = [
            f"{_words(name)} (apps {' and '.join(apps[:_NAMES_MAX])})"
            for name, apps in self._contested.items()
        ]
        worst = nlargest(
            _NAMES_MAX, self._blocked, key=lambda name: (name in self._held_up, self._blocked[name])
        )
        blocked = [_words(name) + HOLDS_UP_SCHEDULE * (name in self._held_up) for name in worst]
        return vitals._replace(
            blocked=self._blocked.total(),
            blocked_names=", ".join(blocked),
            unserved=len(unserved),
            unserved_names=", ".join(unserved[:_NAMES_MAX]),
            contested=len(contested),
            contested_names=", ".join(contested[:_NAMES_MAX]),
        )

    def _go_on(self, now: float) -> None:
        if not self._left:
            seen, self._blocked = self._seen, self._counted
            self._unserved = {name: at for name, at in self._unserved.items() if name in seen}
            self._contested = {name: apps for name, apps in self._contested.items() if name in seen}
            self._held_up &= self._blocked.keys()
            while self._places:
                self._read_schedule(*self._places.popitem())
            if now < self._next_pass:
                return
            self._next_pass, self._left = now + PASS_EVERY_S, list(self._partitions)
            self._seen, self._counted = set(), Counter()
        portion: Portion = {}
        self._room = _RECORDS_MAX
        while self._left and self._room:
            number = self._left[-1]
            partition = self._partitions.get(number)
            last: bytes | None = None
            if partition is not None and partition.group.is_leader and partition.group.is_ready:
                last = partition.read_flushed(partial(self._read, number, portion))
            self._after = last or b""
            if not last:
                self._left.pop()
        for namespace, functions in portion.items():
            self._asked += 1
            self._list(namespace, functions, [], b"")

    def _read(self, number: int, portion: Portion, txn: "ReadTransaction") -> bytes:
        """Returns the key to continue after, or nothing at the end."""
        for full, record in keyspace.scan(txn, _FUNCTIONS, self._after):
            namespace, _, rest = full[len(_FUNCTIONS) :].partition(b"\x00")
            name, function = rest[1:], decode_function(record.value)
            if count := function.lines.get(function.blocked_line()):
                self._counted[namespace, name] += count
                if len(self._places) < _SCHEDULES_MAX:
                    rules = function.rules
                    self._places[namespace, name] = 0 if rules.key else rules.concurrency
            is_home = partition_of(namespace, name, self._relay.partition_count) == number
            if is_home and not function.deleted and owner_in(function.about) is not None:
                portion.setdefault(namespace, {})[name] = not is_pushed(function.about)
            self._room = self._room - 1 if len(portion) < _NAMESPACES_MAX else 0
            if not self._room:
                return full
        return b""

    def _read_schedule(self, name: Name, places: int) -> None:
        ask = partial(is_held_up, function=name[1], blocked=self._blocked[name], places=places)

        def done(result: object) -> None:
            if result is not None:
                (self._held_up.add if result else self._held_up.discard)(name)
            self._asked -= 1

        self._asked += 1
        work = RelayedWork(ask, name[0], self._relay.partition_count, self._clock.wall_ms)
        run_relayed(self._relay, work, done, None)

    def _list(
        self,
        namespace: bytes,
        functions: dict[bytes, bool],
        workers: list[WorkerEntry],
        cursor: bytes,
    ) -> None:
        def listed(answer: "Answer") -> None:
            if isinstance(answer, WorkerPage):
                workers.extend(answer.workers)
                if answer.cursor is not None:
                    self._list(namespace, functions, workers, answer.cursor)
                    return
                self._judge(namespace, functions, workers)
            self._asked -= 1

        self._relay.send(WorkerList(namespace, _WORKERS_PAGE, cursor), None, listed)

    def _judge(
        self, namespace: bytes, functions: dict[bytes, bool], workers: list[WorkerEntry]
    ) -> None:
        live = [each for each in workers if self._clock.wall_ms() - each.heartbeat_ms < SILENT_MS]
        # Such a worker may have more functions than the list names.
        is_cut = any(len(each.processes) == TAKE_MAX for each in live)
        apps: dict[bytes, set[str]] = {}
        for worker in live:
            for function, owner in served_by(worker).items():
                of_function = apps.setdefault(function, set())
                if owner is not None:
                    of_function.add(owner.app)
        for function, needs_worker in functions.items():
            name = (namespace, function)
            self._seen.add(name)
            if function in apps or is_cut or not needs_worker:
                self._unserved.pop(name, None)
            else:
                self._unserved.setdefault(name, self._clock.monotonic())
            self._contested.pop(name, None)
            if function in apps and len(apps[function]) > 1:
                encoded = [each.encode(errors="replace") for each in sorted(apps[function])]
                self._contested[name] = [text_of(each) for each in encoded]


def run_relayed(
    relay: SubrequestRunner, work: RelayedWork, done: Callable[[object], None], answer: object
) -> None:
    """Calls `done` with the result, which is None after a refusal."""
    try:
        request = work.next_request(answer)
    except (ValueError, LookupError, TypeError):  # Clients can write any value to a system key.
        request = None
    if request is None or isinstance(request, Refusal):
        done(work.result)
    else:
        relay.send(request, None, partial(run_relayed, relay, work, done))


def _words(name: Name) -> str:
    return f"{text_of(name[1])} in namespace {text_of(name[0])}"
