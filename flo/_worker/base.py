"""How all workers start and stop."""

import asyncio
import signal
from typing import Protocol, Self

from flo._rpc.tracing import Tracing
from flo._util.signals import listening, watching
from flo.exceptions import FloError


class Shift(Protocol):
    """One run of a worker, from its start to its stop."""

    async def run(self) -> FloError | None: ...

    def stop(self) -> None: ...

    def is_handler(self, task: "asyncio.Task[object] | None") -> bool: ...


class BaseWorker:
    """How all workers start and stop."""

    def __init__(self) -> None:
        self._crew: Shift | None = None
        self._stopping = False
        self._ended = asyncio.Event()
        self._ended.set()

    async def run(self) -> None:
        """As `start`, and SIGTERM and Ctrl-C stop the worker: the main program of a worker process.

        After the first signal it takes nothing more, gives back at once what no handler has begun,
        and returns when the running handlers have ended. A second signal ends the process at once.
        Signals for which the program has its own handler are left to that; so are all of them
        outside of the main thread.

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
        """Works until `stop`; then waits for the running handlers.

        It goes on after outages, however long. Raises permanent refusals, and NotConnectedError
        once the client is closed.

        Example:
            async def handle(ctx: QueueContext) -> None:
                print(ctx.id, ctx.payload)

            worker = client.new_queue_worker(queue="mail", handler=handle)
            working = asyncio.create_task(worker.start())
            worker.stop()
            await working
        """
        if not self._ended.is_set():
            raise RuntimeError("the worker runs already")
        self._ended.clear()
        try:
            if not self._stopping:
                await self._work()
        finally:
            self._crew = None
            self._stopping = False
            self._ended.set()

    def stop(self) -> None:
        """Takes nothing more, and gives back what no handler has begun, which does not count as a
        delivery. `start` returns after the running handlers.

        Example:
            async def handle(ctx: QueueContext) -> None:
                print(ctx.payload)

            worker = client.new_queue_worker(queue="mail", handler=handle)
            worker.stop()
        """
        self._stopping = True
        if self._crew is not None:
            self._crew.stop()

    async def close(self) -> None:
        """Stops, and returns when `start` has; at once in a handler, which that waits for.

        Example:
            async def handle(ctx: QueueContext) -> None:
                print(ctx.payload)

            worker = client.new_queue_worker(queue="mail", handler=handle)
            await worker.close()
        """
        if self._ended.is_set():
            return
        self.stop()
        if self._crew is None or not self._crew.is_handler(asyncio.current_task()):
            await self._ended.wait()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    def _new_crew(self) -> Shift:
        raise NotImplementedError

    async def _work(self) -> None:
        self._crew = self._new_crew()
        if self._stopping:  # Another thread has called `stop` while there was no crew to tell.
            return
        with Tracing(is_on=False):
            failure = await self._crew.run()
        if failure is not None:
            raise failure
