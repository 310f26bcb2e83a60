"""Which runs the live workers of a namespace can take."""

from typing import TYPE_CHECKING, Final, NamedTuple

from cluster.monitor.labels import text_of
from flo.wire.messages.labels import offered_labels
from flo.wire.messages.worker import DRAINING, UNHEALTHY, WorkerEntry, WorkerList, WorkerPage
from flo.wire.messages.worker_apps import SILENT_MS, served_by
from flo.wire.run_terms import TAKE_MAX

if TYPE_CHECKING:
    from cluster.monitor.work_scan import UnservedQueue
    from cluster.primitives.operation import Answer
    from cluster.services.relay import SubrequestRunner

_WORKERS_PAGE: Final = 1000
_ANY_VERSION: Final = 1 << 32
_ANY_FUNCTION: Final = b""


class WorkerCapability(NamedTuple):
    version: int
    labels: tuple[bytes, ...]


class WorkerCapabilities:
    """Call `step` until it `is_complete` or `has_failed`, but not while it `is_waiting`."""

    def __init__(self, relay: "SubrequestRunner", namespace: bytes) -> None:
        self.namespace = namespace
        self.is_waiting = False
        self.has_failed = False
        self._relay = relay
        self._cursor: bytes | None = b""
        self._unread: list[WorkerEntry] = []
        self._listed_ms = 0
        self._offers: dict[bytes, set[WorkerCapability]] = {}

    @property
    def is_complete(self) -> bool:
        return self._cursor is None and not self._unread

    def step(self) -> None:
        """Reads one worker, or asks for the next page of them."""
        if self._unread:
            self._read(self._unread.pop())
        elif self._cursor is not None:
            self.is_waiting = True
            page = WorkerList(self.namespace, _WORKERS_PAGE, self._cursor)
            self._relay.send(page, None, self._listed)

    def _listed(self, answer: "Answer") -> None:
        self.is_waiting = False
        if isinstance(answer, WorkerPage):
            self._unread, self._cursor = list(answer.workers), answer.cursor
            self._listed_ms = self._relay.clock.wall_ms()
        else:
            self.has_failed = True

    def _read(self, worker: WorkerEntry) -> None:
        if worker.state in (DRAINING, UNHEALTHY):
            return
        served = served_by(worker)
        # Only workers of an app promise to send heartbeats so often.
        if self._listed_ms - worker.heartbeat_ms >= SILENT_MS and any(served.values()):
            return
        labels = offered_labels(worker.metadata)
        for function, owner in served.items():
            offer = WorkerCapability(_ANY_VERSION if owner is None else owner.version, labels)
            self._offers.setdefault(function, set()).add(offer)
        if len(worker.processes) == TAKE_MAX:  # It may have more functions than the list names.
            self._offers.setdefault(_ANY_FUNCTION, set()).add(
                WorkerCapability(_ANY_VERSION, labels)
            )

    def of(self, function: bytes) -> set[WorkerCapability]:
        return self._offers.get(function) or self._offers.get(_ANY_FUNCTION) or set()


def lack(need: "UnservedQueue", offers: set[WorkerCapability]) -> str:
    """Why no worker can take such runs; empty if one can."""
    if not offers:
        return "no live worker has the function"
    recent = [each for each in offers if each.version >= need.version]
    if not recent:
        return f"no live worker has version {need.version} or later"
    for each in recent:
        if set(each.labels).issuperset(need.labels):
            return ""
    of_version = f" of version {need.version} or later" if len(recent) < len(offers) else ""
    return f"no live worker{of_version} has the labels {text_of(b', '.join(need.labels))}"
