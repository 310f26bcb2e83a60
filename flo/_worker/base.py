"""How all workers start and stop."""

import asyncio
import signal
from typing import Protocol, Self

from flo._rpc.tracing import Tracing
from flo._util.default_executor import more_threads
from flo._util.signals import listening, watching
from flo.exceptions import FloError


class WorkerLoopInterface(Protocol):
    """One run of a worker, from its start to its stop."""

    async def run(self) -> FloError | None: ...

    def stop(self) -> None: ...

    def is_handler(self, task: "asyncio.Task[object] | None") -> bool: ...


class BaseWorker:
    """The base class of all workers, with the methods that start and stop them."""

    def __init__(self) -> None:
        self._concurrency = 0
        """Each handler that may run gets a thread for `asyncio.to_thread`."""
        self._worker_loop: WorkerLoopInterface | None = None
        self._stopping = False
        self._ended = asyncio.Event()
        self._ended.set()

    async def run(self) -> None:
        """Runs the worker until `stop`, SIGTERM or Ctrl-C. Use it as a worker process's main call.

        After the first signal, the worker stops fetching, releases work that no handler has
        started, and waits for the running handlers. A second signal ends the process at once.
        Signals are handled only in the main thread, and only if the program has no handler of its
        own. Raises the same errors as `start`.

        Example:
            async def handle(ctx: QueueContext) -> None:
                print(ctx.text())  # to Ada
                worker.stop()

            await client.queue.enqueue("mail", b"to Ada")
            worker = client.new_queue_worker(queue="mail", handler=handle)
            await worker.run()
        """
        loop = asyncio.get_running_loop()

        def stop_soon() -> None:
            loop.call_soon_threadsafe(self.stop)

        with (
            listening(stop_soon),
            watching(signal.SIGTERM, signal.SIGINT),
        ):
            await self.start()

    async def start(self) -> None:
        """Runs the worker until `stop` is called, then waits for the running handlers.

        The worker survives outages of any length.

        Raises:
            NotConnectedError: The client is closed.
            ServerError: The cluster rejected the worker permanently.
            RuntimeError: The worker is already running.

        Example:
            async def handle(ctx: QueueContext) -> None:
                print(ctx.id, ctx.payload)

            worker = client.new_queue_worker(queue="mail", handler=handle)
            working = asyncio.create_task(worker.start())
            worker.stop()
            await working
        """
        if not self._ended.is_set():
            raise RuntimeError("the worker is already running")
        self._ended.clear()
        try:
            if not self._stopping:
                await self._work()
        finally:
            self._worker_loop = None
            self._stopping = False
            self._ended.set()

    def stop(self) -> None:
        """Asks the worker to stop, without waiting for it.

        The worker stops fetching, and releases work that no handler has started, which does not
        count as a delivery. `start` returns when the running handlers have finished.

        Example:
            async def handle(ctx: QueueContext) -> None:
                print(ctx.payload)

            worker = client.new_queue_worker(queue="mail", handler=handle)
            worker.stop()
        """
        self._stopping = True
        if self._worker_loop is not None:
            self._worker_loop.stop()

    async def close(self) -> None:
        """Stops the worker, and waits until `start` has returned.

        Called from one of the worker's own handlers, it does not wait.

        Example:
            async def handle(ctx: QueueContext) -> None:
                print(ctx.payload)

            worker = client.new_queue_worker(queue="mail", handler=handle)
            await worker.close()
        """
        if self._ended.is_set():
            return
        self.stop()
        if self._worker_loop is None or not self._worker_loop.is_handler(asyncio.current_task()):
            await self._ended.wait()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    def _new_worker_loop(self) -> WorkerLoopInterface:
        raise NotImplementedError

    async def _work(self) -> None:
        self._worker_loop = self._new_worker_loop()
        if self._stopping:  # Another thread called `stop` before the worker loop existed.
            return
        with Tracing(is_on=False), more_threads(self._concurrency):
            failure = await self._worker_loop.run()
        if failure is not None:
            raise failure
