"""Keeps a worker in the list of workers, and warns of runs that its code cannot serve."""

import asyncio
import logging
import socket
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any

from flo.exceptions import FloError, NotFoundError
from flo.functions._history.conversions import function_of
from flo.functions._runtime.worker.host import WorkerRuntime
from flo.functions._store.gateway import Gateway
from flo.functions.app import App
from flo.functions.run_types import FunctionInfo
from flo.wire.messages import worker as wire
from flo.wire.messages.worker_apps import with_app

HEARTBEAT_S = 5.0
WARN_EVERY_S = 10.0
_DRAINING = 2
_OF_ACTIONS = 0
_NAMES_MAX = 256
"""Functions that a registration names."""

_logger = logging.getLogger("flo.worker")


class WorkerRegistration:
    """An entry in the list of workers. The work continues whatever fails here."""

    def __init__(
        self,
        gateway: Gateway,
        registration: wire.WorkerRegister,
        load: Callable[[], int],
        is_stopping: Callable[[], bool],
    ) -> None:
        self._gateway = gateway
        self._who = registration.namespace, registration.worker
        self._load = load
        self._is_stopping = is_stopping
        self.registration = registration
        self.listed = asyncio.Event()
        """Set once the first registration has a response."""

    async def keep(self, drain: Callable[[], None]) -> None:
        """Runs until it is cancelled."""
        is_known = is_cut_off = False
        while True:
            try:
                if not (is_known and await self._beat(drain)):
                    await self._send(self.registration)
                    is_known = True
            except FloError as error:
                if not is_cut_off:
                    _logger.warning("could not send a heartbeat; the worker continues: %s", error)
                is_cut_off = True
            else:
                is_cut_off = False
            self.listed.set()
            await asyncio.sleep(HEARTBEAT_S)

    async def leave(self) -> None:
        await self._send(wire.WorkerDeregister(*self._who))

    async def _beat(self, drain: Callable[[], None]) -> bool:
        """Returns whether the cluster still knows the worker."""
        try:
            answer = await self._send(wire.WorkerHeartbeat(*self._who, self._load()))
        except NotFoundError:
            return False
        if answer.state == _DRAINING and not self._is_stopping():
            _logger.info("the worker is drained: it finishes its work in progress, and stops")
            drain()
        return True

    def _send(self, body: wire.WorkerBody) -> Awaitable[Any]:
        return self._gateway.ask(body, self._gateway.home(self.registration.worker))


class LocalWorkerRegistration(WorkerRegistration):
    """The listing of a worker that runs in this process."""

    def __init__(self, host: WorkerRuntime, app: App, metadata: bytes | None) -> None:
        self._host = host
        self._app = app
        functions = list(app.functions.values())[:_NAMES_MAX]
        served = tuple(wire.WorkerProcess(each._encoded_name, _OF_ACTIONS) for each in functions)
        metadata = with_app(metadata, app.name, [each.version for each in functions])
        machine = socket.gethostname().encode()
        who = host.gateway.namespace, host.worker
        super().__init__(
            host.gateway,
            wire.WorkerRegister(*who, _OF_ACTIONS, host.concurrency, served, metadata, machine),
            lambda: min(host.claimed, host.concurrency),
            lambda: host.stopping,
        )

    async def warn(self) -> None:
        """Runs until it is cancelled, and says each thing once."""
        gateway = self._host.gateway
        said: set[str | None] = {None}
        while True:
            for partition in range(gateway.partition_count):
                with suppress(FloError):
                    for each in await gateway.functions(partition):
                        if (lack := self._lack(function_of([each]))) not in said:
                            said.add(lack)
                            _logger.warning(
                                "%s: these runs wait for a worker with matching code", lack
                            )
            await asyncio.sleep(WARN_EVERY_S)

    def _lack(self, wanted: FunctionInfo) -> str | None:
        own = self._app.functions.get(wanted.name)
        if own is None and wanted.app == self._app.name and wanted.counts["ready"]:
            return f"runs need the function {wanted.name!r}, which this worker's code lacks"
        if own is not None and wanted.wanted_version > own.version:
            return (
                f"runs need version {wanted.wanted_version} of {wanted.name!r}, and this worker has"
                f" version {own.version}"
            )
        return None
