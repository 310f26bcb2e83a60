"""The worker of an app."""

import json
import secrets
import socket
from collections.abc import Mapping
from typing import TYPE_CHECKING

from flo._validation.checks import within
from flo._worker.base import BaseWorker, WorkerLoopInterface
from flo.exceptions import ValidationError
from flo.functions._sourcing.projections import ProjectionRepository
from flo.functions._store.arguments import labels_of, name_of
from flo.functions._store.gateway import Gateway
from flo.functions.app import App
from flo.wire.run_terms import ORDERS_MESSAGES, READS_LARGE, WORKER_LABELS_MAX

if TYPE_CHECKING:
    from flo.functions._runtime.worker.monitor import TaskMonitor

CONCURRENCY_MAX = 10_000


def check_app(app: App) -> None:
    if not isinstance(app, App):
        raise ValidationError(f"invalid app {app!r}: expected a flo.App")
    if not app.functions and not app.projections:
        raise ValidationError("the app has no functions: add one with @app.function")
    for function in app.functions.values():
        _ = function._input, function._result  # Refuses their annotations before any run.
    for projection in app.projections.values():
        _ = projection._initial and projection._state


def new_worker_id() -> str:
    return f"{socket.gethostname()}-{secrets.token_hex(4)}"


class FunctionWorker(BaseWorker):
    """A worker for the functions of an app, from `client.new_worker`.

    After `stop`, jobs and steps that have begun are finished; other workers do the later steps.

    Example:
        async with client.new_worker(app) as worker:
            working = asyncio.create_task(worker.start())
            print(await client.call(greet, "Ada"))  # Hello, Ada
        await working
    """

    def __init__(
        self,
        gateway: Gateway,
        app: App,
        *,
        concurrency: int,
        labels: Mapping[str, object] | None,
        worker_id: str | None,
    ) -> None:
        super().__init__()
        check_app(app)
        if worker_id is None:
            worker_id = new_worker_id()
        self._gateway = gateway
        self._app = app
        self._state: object = None
        self._concurrency = within("concurrency", concurrency, 1, CONCURRENCY_MAX)
        self._labels = labels_of(labels, WORKER_LABELS_MAX)
        self._metadata = json.dumps(dict(labels)).encode() if labels else None
        self._id = name_of("worker_id", worker_id)
        self._monitor: TaskMonitor | None = None
        """Set in a process of `flo worker`."""

    @property
    def id(self) -> str:
        """The worker's name in listings."""
        return self._id.decode()

    async def announce(self) -> None:
        """Registers the app's functions, projections, triggers and schedules in the cluster.

        Starting the worker does this too. Call it first to ensure that the next event starts runs.
        A function's stored definition is not replaced while a live worker serves it in a higher
        version, or from another app.

        Raises:
            ConflictError: In edition 2, a live worker of another app serves one of the functions.
                `start` raises this too.

        Example:
            await client.new_worker(app).announce()
        """
        from flo.functions._runtime.definitions.ownership import FunctionOwnership

        await FunctionOwnership(
            self._gateway, self._app.functions.values(), self._id
        ).announce_all()
        for projection in self._app.projections.values():
            await ProjectionRepository(self._gateway).define(projection._definition)

    async def _work(self) -> None:
        from flo.functions._runtime.task.failure_handlers import searching
        from flo.functions._runtime.user_code import lifespan

        async with (
            lifespan.entered(self._app._lifespan) as self._state,
            searching(self._gateway, self._app),
        ):
            await super()._work()

    def _new_worker_loop(self) -> WorkerLoopInterface:
        # Imported late: most programs only start runs.
        from flo.functions._runtime.worker.host import WorkerRuntime
        from flo.functions._runtime.worker.loop import WorkerLoop

        host = WorkerRuntime(self._gateway, self._id, self._concurrency)
        host.state = self._state
        labels = (*self._labels, READS_LARGE, ORDERS_MESSAGES)[:WORKER_LABELS_MAX]
        return WorkerLoop(host, self._app, labels, self._metadata, self._monitor)
