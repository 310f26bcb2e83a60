"""What a worker tells the process that supervises it."""

from typing import Protocol

from flo.functions._runtime.attempt import Attempt
from flo.functions._runtime.host import WorkerHost
from flo.functions._runtime.presence import WorkerPresence


class TaskMonitor(Protocol):
    """The first three methods are called for each task, so they must be cheap."""

    def hold(self, attempt: Attempt) -> None:
        """The worker has the lease of a task."""

    def begin(self, attempt: Attempt) -> None:
        """The code of the task is about to run."""

    def forget(self, attempt: Attempt) -> None:
        """The task has ended."""

    def attach(self, host: WorkerHost) -> None:
        """The worker starts."""

    async def stay_listed(self, presence: WorkerPresence) -> None:
        """Replaces `WorkerPresence.keep` and `WorkerPresence.leave`."""
