"""Requests and responses about the registration of workers."""

from __future__ import annotations

from typing import Final, TypeAlias

from flo.wire.messages.named_tuple import NamedTuple

# The states of a worker.
ACTIVE: Final = 0
IDLE: Final = 1
DRAINING: Final = 2
UNHEALTHY: Final = 3


class WorkerProcess(NamedTuple):
    """Something that a worker handles: an action, or a group of a stream."""

    name: bytes
    kind: int


class WorkerRegister(NamedTuple):
    """Announces a worker. `kind` is 0 for actions, 1 for streams."""

    namespace: bytes
    worker: bytes
    kind: int
    max_concurrency: int
    processes: tuple[WorkerProcess, ...] = ()
    metadata: bytes | None = None
    machine: bytes | None = None


class WorkerHeartbeat(NamedTuple):
    """Says that a worker runs, and how many handlers are busy."""

    namespace: bytes
    worker: bytes
    load: int


class WorkerDeregister(NamedTuple):
    """Says that a worker ends."""

    namespace: bytes
    worker: bytes


class WorkerState(NamedTuple):
    """The response to a heartbeat: `ACTIVE`, or `DRAINING` if the worker should end."""

    state: int = 0


class WorkerDrain(NamedTuple):
    """Lets a worker get no more tasks, until it registers again."""

    namespace: bytes
    worker: bytes


class WorkerList(NamedTuple):
    """Lists workers by id; the cursor is the id after which to begin."""

    namespace: bytes
    limit: int = 100
    cursor: bytes = b""


class WorkerEntry(NamedTuple):
    """A registered worker. It is also stored, so new fields go to the end. v2 sends those up to
    `machine`."""

    worker: bytes
    kind: int
    state: int
    load: int
    max_concurrency: int
    completed: int
    failed: int
    registered_ms: int
    heartbeat_ms: int
    machine: bytes | None = None
    processes: tuple[bytes, ...] = ()
    metadata: bytes | None = None


class WorkerPage(NamedTuple):
    workers: tuple[WorkerEntry, ...]
    cursor: bytes | None


WorkerBody: TypeAlias = (
    WorkerRegister | WorkerHeartbeat | WorkerDeregister | WorkerDrain | WorkerList
)
