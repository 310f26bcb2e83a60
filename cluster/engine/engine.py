"""The engine's loop: serves the runs and followers of the partitions that its node assigns."""

import asyncio
import importlib
import logging
import socket
from collections.abc import Coroutine, Sequence
from contextlib import suppress
from functools import lru_cache, partial
from pathlib import Path
from typing import Any

from cluster.engine import handlers
from cluster.engine.auth import Authenticator
from cluster.engine.loop import WorkerLoop
from cluster.engine.push.pusher import PushDispatcher
from cluster.engine.work import Push
from cluster.util.outage import Outage
from flo._rpc.retry_loop import PAUSES
from flo.client import FloClient
from flo.exceptions import FloError
from flo.functions._store.gateway import Gateway
from flo.retry import RetryPolicy

FINISH_S = 1.0
"""At a stop, tasks get so long to finish, and the release of the others as long again."""
_GATEWAYS_MAX = 1024
_SUSPECTS_PAUSE_S = 0.1
_FOLLOWER_PAUSES = RetryPolicy(initial_backoff_ms=100, max_backoff_ms=10_000)
_FOLLOWER_STEADY_S = 60.0

_logger = logging.getLogger("flo.engine")


class Engine:
    """`client` is connected. `worker` is the name that runs show as their holder."""

    def __init__(self, client: FloClient, worker: bytes) -> None:
        self._gateway_of = lru_cache(_GATEWAYS_MAX)(partial(Gateway, client._open_caller))
        self._worker = worker
        self._handlers = handlers.HandlerRegistry()
        self._loop = asyncio.get_running_loop()
        self._worker_loops: dict[int, WorkerLoop] = {}
        self._pollers: dict[int, asyncio.Task[None]] = {}
        self._followers: dict[int, asyncio.Task[None]] = {}
        self._filterers: dict[int, asyncio.Task[None]] = {}
        self._suspects: asyncio.Task[None] | None = None
        self._suspected: tuple[int, ...] = ()
        self._tasks: set[asyncio.Task[None]] = set()
        self._failure: asyncio.Future[BaseException] = self._loop.create_future()
        self._is_stopping = False
        self._pusher = PushDispatcher(worker)
        self._loading = 0
        self._outage: Outage | None = None

    @property
    def loading(self) -> int:
        """Followers and endpoints whose code is being loaded."""
        return self._loading + self._pusher.loading

    def assign(
        self,
        partitions: tuple[int, ...],
        suspected: tuple[int, ...] = (),
        filtered: tuple[int, ...] = (),
    ) -> None:
        """Serves `partitions` from now on. Those in `suspected` may have suspects. Of those in
        `filtered` it only follows the events."""
        if self._is_stopping:
            return
        for partition in self._followers.keys() - set(partitions):
            self._followers.pop(partition).cancel()
        for partition in self._filterers.keys() - set(filtered):
            self._filterers.pop(partition).cancel()
        for partition in set(filtered) - self._filterers.keys():
            self._filterers[partition] = self._spawn(self._follow(partition, None))
        for partition in partitions:
            if partition not in self._worker_loops:
                worker_loop = WorkerLoop(partition, self._gateway_of, self._handlers, self._worker)
                self._worker_loops[partition] = worker_loop
            if partition not in self._followers:
                self._followers[partition] = self._spawn(
                    self._follow(partition, self._pusher.serve)
                )
            if partition not in self._pollers or self._pollers[partition].done():
                self._pollers[partition] = self._spawn(self._take(partition))
        self._suspected = suspected
        if suspected and (self._suspects is None or self._suspects.done()):
            self._suspects = self._spawn(self._serve_suspects())

    def note_outage(self, bound_s: float) -> None:
        """The node has been without a majority for so long, or longer; 0 if it has one."""
        if not bound_s:
            self._outage = None
        elif self._outage is None:
            self._outage = Outage(self._loop.time() - bound_s, bound_s)

    def serve_api(
        self,
        listener: socket.socket,
        authenticator: Authenticator,
        origins: Sequence[str],
        hosts: Sequence[str],
        folder: Path,
        *,
        memory_bytes: int,
    ) -> None:
        """Serves Ironflow's API from now on. Call it once; the socket stays the caller's."""

        async def serve() -> None:
            # In a thread: on a slow machine this takes longer than an election timeout.
            server = await asyncio.to_thread(
                importlib.import_module, "cluster.engine.ironflow.server"
            )
            await server.serve(
                listener,
                self._gateway_of,
                authenticator,
                origins,
                hosts,
                folder=folder,
                memory_bytes=memory_bytes,
                outage=lambda: self._outage,
            )

        if not self._is_stopping:
            self._spawn(serve())

    async def run(self) -> None:
        """Runs until it is cancelled, and then gives its runs back. Raises what breaks its loop."""
        try:
            raise await asyncio.shield(self._failure)
        finally:
            await asyncio.gather(self._stop(), self._pusher.stop(FINISH_S))

    def _spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = self._loop.create_task(work, name="flo engine")
        self._tasks.add(task)
        task.add_done_callback(self._ended)
        return task

    def _ended(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        if not task.cancelled() and (error := task.exception()) and not self._failure.done():
            self._failure.set_result(error)

    async def _take(self, partition: int) -> None:
        # A take is not cancelled when the partition goes elsewhere, as it may have runs by then.
        failures = 0
        while partition in self._followers:
            try:
                await self._worker_loops[partition].take()
                failures = 0
            except FloError as error:
                failures += 1
                # The node's own log tells of an outage.
                level = logging.DEBUG if error.retryable or failures > 1 else logging.WARNING
                _logger.log(
                    level, "cannot fetch ready runs from partition %d: %s", partition, error
                )
                await asyncio.sleep(PAUSES.pause_s(failures))

    async def _serve_suspects(self) -> None:
        """One at a time in the whole engine, and no take for another one waits meanwhile."""
        while self._suspected:
            served = False
            for partition in self._suspected:
                with suppress(FloError):
                    served |= await self._worker_loops[partition].serve_suspect()
            if not served:
                await asyncio.sleep(_SUSPECTS_PAUSE_S)

    async def _follow(self, partition: int, push: Push | None) -> None:
        failures = 0
        while True:
            began = self._loop.time()
            try:
                await (await self._load_follow())(self._gateway_of, partition, push)
            except Exception as error:
                is_bug = not isinstance(error, FloError)
                message = (
                    "restarting the event and stream triggers of partition %d after an error: %s"
                )
                _logger.warning(message, partition, error, exc_info=is_bug and not failures)
            failures = 1 if self._loop.time() - began > _FOLLOWER_STEADY_S else failures + 1
            await asyncio.sleep(_FOLLOWER_PAUSES.pause_s(failures))

    async def _load_follow(self) -> handlers.Follow:
        self._loading += 1
        try:
            return await handlers.load_follow()
        finally:
            self._loading -= 1

    async def _stop(self) -> None:
        self._is_stopping = True
        worker_loops, tasks = self._worker_loops.values(), list(self._tasks)
        for task in tasks:
            task.cancel()
        try:
            if working := [
                task for worker_loop in worker_loops for task in worker_loop.held.values()
            ]:
                await asyncio.wait(working, timeout=FINISH_S)
        finally:
            left = {
                worker_loop: worker_loop.renewer.leases
                for worker_loop in worker_loops
                if worker_loop.held
            }
            tasks += [task for worker_loop in worker_loops for task in worker_loop.interrupt()]
        with suppress(TimeoutError):
            async with asyncio.timeout(FINISH_S):
                await asyncio.gather(
                    *(worker_loop.release(leases) for worker_loop, leases in left.items())
                )
        if tasks:
            await asyncio.wait(tasks, timeout=FINISH_S)
