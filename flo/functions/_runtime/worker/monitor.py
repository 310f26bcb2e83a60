"""What a worker tells the process that supervises it."""

from typing import Protocol

from flo.functions._runtime.task.attempt import FunctionRunAttempt
from flo.functions._runtime.worker.host import WorkerRuntime
from flo.functions._runtime.worker.presence import LocalWorkerRegistration


class TaskMonitor(Protocol):
    """The first three methods are called for each task, so they must be cheap."""

    def hold(self, attempt: FunctionRunAttempt) -> None:
        """The worker has the lease of a task."""

    def begin(self, attempt: FunctionRunAttempt) -> None:
        """The code of the task is about to run."""

    def forget(self, attempt: FunctionRunAttempt) -> None:
        """The task has ended."""

    def attach(self, host: WorkerRuntime) -> None:
        """The worker starts."""

    async def stay_listed(self, presence: LocalWorkerRegistration) -> None:
        """Replaces `LocalWorkerRegistration.keep` and `LocalWorkerRegistration.leave`."""
