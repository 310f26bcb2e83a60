"""Keeps a running endpoint in the list of workers, so that it holds its definitions."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

from flo._rpc.tracing import Tracing
from flo._worker.loop import LEAVE_S
from flo.exceptions import FloError
from flo.functions._runtime.definitions.ownership import FunctionOwnership
from flo.functions._runtime.task.failure_handlers import searching
from flo.functions._runtime.worker.blocked import BlockedRuns, keep_unblocking
from flo.functions._runtime.worker.host import WorkerRuntime
from flo.functions._runtime.worker.presence import LocalWorkerRegistration
from flo.functions._store.gateway import Gateway
from flo.functions.app import App


@asynccontextmanager
async def present(
    gateway: Gateway, worker: bytes, app: App, ownership: FunctionOwnership, blocks: BlockedRuns
) -> AsyncIterator[None]:
    """A drained endpoint gives up its definitions, and still serves the calls that it gets."""
    host = WorkerRuntime(gateway, worker, 1)
    presence = LocalWorkerRegistration(host, app, None)
    keepers: list[asyncio.Task[None]] = []

    def drain() -> None:
        host.stopping = True
        for each in keepers:
            each.cancel()

    with Tracing(is_on=False):
        beating = asyncio.create_task(presence.keep(drain), name="flo endpoint")
    try:
        await presence.listed.wait()
        keeping = [ownership.keep(each, may_refuse=False) for each in ownership.partitions]
        keeping.append(keep_unblocking(gateway, list(app.functions.values()), blocks))
        with Tracing(is_on=False):
            keepers += [asyncio.create_task(each, name="flo endpoint") for each in keeping]
        async with searching(gateway, app):
            yield
    finally:
        drain()
        beating.cancel()
        host.close()
        await asyncio.wait([beating, *keepers])
        with suppress(FloError, TimeoutError):  # The registration also expires.
            async with asyncio.timeout(LEAVE_S):
                await presence.leave()
