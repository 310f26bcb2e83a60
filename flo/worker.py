"""Workers, which handle the messages of a queue or the records of streams as they arrive.

Any number of workers share a queue, or the records of a stream as consumers of one group. What a
handler has done is acknowledged; what it fails to do is delivered again, after a growing pause, and
in the end becomes a dead letter. If a worker dies, others get its work when its leases end, within
30 seconds: everything is handled at least once.
"""

import asyncio
import secrets
import signal
import socket
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Protocol, TypeAlias, cast

from flo._crew import Crew, Measures
from flo._line import Source
from flo._observe import Reporter
from flo._signals import listening, watching
from flo._sources import QueueSource, StreamSource
from flo.argument_types import Duration
from flo.exceptions import FloError
from flo.stream_types import StreamID as StreamID
from flo.stream_types import StreamRecord as StreamRecord
from flo.worker_types import WORKER_BLOCK_MS_DEFAULT as WORKER_BLOCK_MS_DEFAULT
from flo.worker_types import (
    DeliveryContext,
    QueueMessageHandler,
    QueueWorkerOptions,
    check_handler,
    message_timeout_s,
    streams_of,
)
from flo.worker_types import StreamContext as StreamContext
from flo.worker_types import StreamRecordHandler as StreamRecordHandler
from flo.worker_types import StreamWorkerOptions as StreamWorkerOptions

if TYPE_CHECKING:
    from typing import Self

    from flo.client import FloClient

_Handler: TypeAlias = Callable[[DeliveryContext], Awaitable[None]]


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

    async def __aenter__(self) -> "Self":
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    def _new_crew(self) -> Shift:
        raise NotImplementedError

    async def _work(self) -> None:
        self._crew = self._new_crew()
        failure = await self._crew.run()
        if failure is not None:
            raise failure


class Worker(BaseWorker):
    """What workers of queues and of streams have in common."""

    def __init__(self, client: "FloClient", handler: _Handler, measures: Measures) -> None:
        check_handler(handler)
        super().__init__()
        self._client = client
        self._handler = handler
        self._measures = measures

    def _sources(self) -> Mapping[str, Source]:
        """By what the log calls the work on them."""
        raise NotImplementedError

    def _new_crew(self) -> Shift:
        return Crew(
            self._handler,
            self._sources(),
            self._measures,
            kept=self._client._open_caller().kept,
            reporter=Reporter(self._client.observer),
        )


class StreamWorker(Worker):
    """A worker on streams, from `client.new_stream_worker`. It uses the client's connections.

    `run` is for a process that does nothing else. `start` runs until `stop` is called, by the
    handler or another task. As a context manager, it calls `close` at the end of the block, which
    stops it and waits for its end.

    Example:
        async def handle(ctx: StreamContext) -> None:
            print(ctx.payload)  # b'created'
            worker.stop()

        await client.stream.append("events", b"created")
        worker = client.new_stream_worker(stream="events", group="printers", handler=handle)
        async with worker:
            await worker.start()
    """

    def __init__(
        self,
        parent_client: "FloClient",
        handler: StreamRecordHandler,
        *,
        stream: str = "",
        streams: Sequence[str] = (),
        group: str,
        consumer: str | None = None,
        worker_id: str | None = None,
        concurrency: int = 10,
        batch_size: int = 10,
        block_ms: Duration = WORKER_BLOCK_MS_DEFAULT,
        message_timeout: Duration = 300.0,
        redeliver_pending_on_reconnect: bool = True,
        claim_min_idle_ms: Duration = 0,
        return_on_disconnect: bool = False,
    ) -> None:
        """See `FloClient.new_stream_worker`. Raises ValidationError."""
        worker_id = worker_id or f"{socket.gethostname()}-{secrets.token_hex(4)}"
        self.config: StreamWorkerOptions = StreamWorkerOptions(
            stream,
            group,
            consumer or worker_id,
            worker_id,
            concurrency,
            batch_size,
            block_ms,
            message_timeout,
            redeliver_pending_on_reconnect,
            claim_min_idle_ms,
            streams_of(streams),
            return_on_disconnect,
        )
        super().__init__(
            parent_client,
            cast(_Handler, handler),
            Measures(concurrency, batch_size, message_timeout_s(message_timeout)),
        )

    def _sources(self) -> Mapping[str, Source]:
        config = self.config
        return {
            f"worker of {config.group!r} on {stream!r}": StreamSource(self._client, config, stream)
            for stream in config.streams
        }

    def __str__(self) -> str:
        return f"worker of {self.config.group!r} on {', '.join(map(repr, self.config.streams))}"


class QueueWorker(Worker):
    """A worker on a queue, from `client.new_queue_worker`. It uses the client's connections.

    `run` is for a process that does nothing else. `start` runs until `stop` is called, by the
    handler or another task. As a context manager, it calls `close` at the end of the block, which
    stops it and waits for its end.

    Example:
        async def handle(ctx: QueueContext) -> None:
            print(ctx.text())  # to Ada
            worker.stop()

        await client.queue.enqueue("mail", b"to Ada")
        worker = client.new_queue_worker(queue="mail", handler=handle)
        async with worker:
            await worker.start()
    """

    def __init__(
        self,
        parent_client: "FloClient",
        handler: QueueMessageHandler,
        *,
        queue: str,
        concurrency: int = 10,
        batch_size: int = 10,
        block_ms: Duration = WORKER_BLOCK_MS_DEFAULT,
        message_timeout: Duration = 300.0,
        return_on_disconnect: bool = False,
    ) -> None:
        """See `FloClient.new_queue_worker`. Raises ValidationError."""
        self.config: QueueWorkerOptions = QueueWorkerOptions(
            queue, concurrency, batch_size, block_ms, message_timeout, return_on_disconnect
        )
        super().__init__(
            parent_client,
            cast(_Handler, handler),
            Measures(concurrency, batch_size, message_timeout_s(message_timeout)),
        )

    def _sources(self) -> Mapping[str, Source]:
        return {str(self): QueueSource(self._client, self.config)}

    def __str__(self) -> str:
        return f"worker on queue {self.config.queue!r}"
