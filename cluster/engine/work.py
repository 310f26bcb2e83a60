"""What the engine hands to the code that serves one of its functions."""

from collections.abc import Awaitable, Callable
from typing import Any, NamedTuple, TypeAlias

from flo.functions._store.gateway import Gateway
from flo.wire.messages.run import RunTaskReport, Task
from flo.wire.run_terms import NextRunAction

GatewayOf: TypeAlias = Callable[[bytes], Gateway]
Push: TypeAlias = Callable[[Gateway, bytes], Awaitable[None]]
"""Serves the endpoint of a function until it is cancelled."""


class TaskContext(NamedTuple):
    """One task. The gateway is that of the run's namespace."""

    gateway: Gateway
    task: Task
    worker: bytes

    def report(self, then: NextRunAction, **fields: Any) -> RunTaskReport:  # noqa: ANN401
        """The only report of the task."""
        run, task = self.task.run, self.task.task
        return RunTaskReport(self.gateway.namespace, run, task, 1, self.worker, int(then), **fields)


Handler: TypeAlias = Callable[[TaskContext], Awaitable[RunTaskReport]]
"""Decides a task. The engine renews the lease meanwhile, and sends the report. An exception is a
failed attempt, unless it says that the cluster is unavailable."""
