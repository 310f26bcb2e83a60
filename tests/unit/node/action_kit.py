"""Requests about actions and workers to a small cluster."""

from dataclasses import replace
from typing import TypeVar

from flo.wire.messages.action import (
    ActionInvoke,
    ActionInvoked,
    ActionRegister,
    ActionRun,
    ActionStatusRequest,
    ActionTaskPoll,
    ActionTaskPollResult,
    AssignedTask,
)
from flo.wire.messages.core import Body, Done
from flo.wire.messages.worker import WorkerEntry, WorkerList, WorkerPage
from flo.wire.routing import partition_of
from flo.wire.status import Reason, Refusal
from tests.unit.node.small_cluster import WAL, SmallCluster

NS = b"default"
HOMES = tuple(
    next(name for name in (b"a%d" % n for n in range(100)) if partition_of(NS, name, 4) == home)
    for home in range(4)
)
"""An action of each partition."""
A = HOMES[1]
T = TypeVar("T")


class Actions(SmallCluster):
    """The actions of `HOMES` are registered."""

    def __init__(self) -> None:
        super().__init__(wal_config=replace(WAL, batch_bytes_max=128 << 10))
        for name in HOMES:
            self.do(ActionRegister(NS, name))

    def ask(self, body: Body, kind: type[T]) -> T:
        answer = self.run(body)
        assert isinstance(answer, kind), answer
        return answer

    def do(self, body: Body) -> None:
        self.ask(body, Done)

    def refused(self, body: Body) -> Reason:
        return self.ask(body, Refusal).reason

    def invoke(self, action: bytes = A, labels: bytes | None = None) -> bytes:
        return self.ask(ActionInvoke(NS, action, b"in", labels), ActionInvoked).run

    def take(self, worker: bytes = b"w", wait_ms: int = 0) -> AssignedTask | None:
        return self.ask(ActionTaskPoll(NS, worker, HOMES, wait_ms), ActionTaskPollResult).assignment

    def taken(self, worker: bytes = b"w") -> bytes | None:
        task = self.take(worker)
        return None if task is None else task.run

    def status(self, run: bytes) -> ActionRun:
        return self.ask(ActionStatusRequest(NS, run), ActionRun)

    def workers(self) -> tuple[WorkerEntry, ...]:
        return self.ask(WorkerList(NS), WorkerPage).workers

    def wait(self, seconds: float) -> None:
        """In steps, as a lease ends in two."""
        for _ in range(20):
            self.tick(seconds / 20)
