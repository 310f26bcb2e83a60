"""What the vectors of workers say in our own types."""

from __future__ import annotations

from typing import TYPE_CHECKING

from flo.wire.messages.core import Done
from flo.wire.messages.worker import (
    WorkerDeregister,
    WorkerEntry,
    WorkerHeartbeat,
    WorkerList,
    WorkerPage,
    WorkerProcess,
    WorkerRegister,
    WorkerState,
)
from tests.unit.wire.vector_files import as_bytes, as_dict, as_integer, as_list

if TYPE_CHECKING:
    from collections.abc import Callable

    from flo.wire import Body, Refusal, Result
    from tests.unit.wire.vector_files import Json, Vector

NS = b"default"
# What the Go SDK's workers send is recorded without the arguments that their programs gave.
_GO = {
    "ActionWorker": (0, 1, (WorkerProcess(b"resize", 0),), None, b"box"),
    "StreamWorker": (
        1,
        1,
        (WorkerProcess(b"events/g", 1),),
        b'{"streams":["events"],"group":"g","consumer":"sw1"}',
        b"box",
    ),
}


def _register(vector: Vector) -> Body:
    args = vector.args
    worker = as_bytes(args["worker_id"])
    if "from" in args:
        return WorkerRegister(NS, worker, *_GO[str(args["from"])])
    metadata, machine = args.get("metadata"), args.get("machine_id")
    return WorkerRegister(
        NS,
        worker,
        0,
        as_integer(args, "concurrency") or 10,
        tuple(WorkerProcess(as_bytes(name), 0) for name in as_list(args["task_types"])),
        None if metadata is None else as_bytes(metadata),
        None if machine is None else as_bytes(machine),
    )


def _heartbeat(vector: Vector) -> Body:
    load = as_integer(vector.args, "current_load")
    return WorkerHeartbeat(
        NS, as_bytes(vector.args.get("worker_id", "w1")), 1 if load is None else load
    )


def _deregister(vector: Vector) -> Body:
    return WorkerDeregister(NS, as_bytes(vector.args["worker_id"]))


def _list(vector: Vector) -> Body:
    args = vector.args
    return WorkerList(NS, as_integer(args, "limit") or 100, as_bytes(args.get("cursor")))


def _page(_vector: Vector, ok: Json) -> Result | Refusal:
    page = as_dict(ok)
    # The SDK has the same fields in the same order.
    rows = [
        [each.encode() if isinstance(each, str) else each for each in as_dict(row).values()]
        for row in as_list(page["workers"])
    ]
    workers = tuple(WorkerEntry._make((*row, (), None)) for row in rows)
    return WorkerPage(workers, as_bytes(page["cursor"]) or None)


def _state(_vector: Vector, ok: Json) -> Result | Refusal:
    return WorkerState(2 if ok == "draining" else 0)


def _done(_vector: Vector, _ok: Json) -> Result | Refusal:
    return Done()


REQUESTS: dict[str, Callable[[Vector], Body]] = {
    "worker.register": _register,
    "worker.heartbeat": _heartbeat,
    "worker.deregister": _deregister,
    "worker.list": _list,
}
RESULTS: dict[str, Callable[[Vector, Json], Result | Refusal]] = {
    "worker.register": _done,
    "worker.heartbeat": _state,
    "worker.list": _page,
    "worker.deregister": _done,
}
