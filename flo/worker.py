"""Workers, which handle the messages of a queue or the records of streams as they arrive.

Any number of workers can share a queue or a consumer group. A handled message is acknowledged. A
failed one is redelivered with backoff, and eventually becomes a dead letter. If a worker dies, its
messages are redelivered when their leases expire, within 30 seconds, so each is handled at least
once.
"""

import secrets
import socket
from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, TypeAlias, cast

from flo._rpc.observer import EventReporter
from flo._worker.action_worker import ActionWorker as ActionWorker
from flo._worker.base import BaseWorker as BaseWorker
from flo._worker.base import WorkerLoopInterface
from flo._worker.blocking_contexts import PlainQueueHandler, PlainStreamHandler
from flo._worker.inflight import DeliverySource
from flo._worker.loop import WorkerLimits, WorkerLoop
from flo._worker.sources import QueueSource, StreamSource
from flo.action_context import ActionContext as ActionContext
from flo.action_context import ActionHandler as ActionHandler
from flo.action_context import ActionResult as ActionResult
from flo.action_context import ActionWorkerOptions as ActionWorkerOptions
from flo.argument_types import Duration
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
    from flo.client import FloClient

_Handler: TypeAlias = Callable[[DeliveryContext], object]


class Worker(BaseWorker):
    """The base class of `QueueWorker` and `StreamWorker`."""

    def __init__(self, client: "FloClient", handler: _Handler, measures: WorkerLimits) -> None:
        check_handler(handler, "a function")
        super().__init__()
        self._client = client
        self._handler = handler
        self._measures = measures
        self._concurrency = measures.concurrency

    def _sources(self) -> Mapping[str, DeliverySource]:
        """By what the log calls the work on them."""
        raise NotImplementedError

    def _new_worker_loop(self) -> WorkerLoopInterface:
        return WorkerLoop(
            self._handler,
            self._sources(),
            self._measures,
            kept=self._client._open_caller().kept,
            reporter=EventReporter(self._client.observer),
        )


class StreamWorker(Worker):
    """A worker that handles stream records, from `client.new_stream_worker`.

    It shares the client's connections. Use `run` in a dedicated worker process. `start` runs until
    a handler or another task calls `stop`. As a context manager it calls `close` on exit, which
    stops the worker and waits for it.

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
        handler: StreamRecordHandler | PlainStreamHandler,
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
        """Creates a worker on `parent_client`, with the arguments of `FloClient.new_stream_worker`.

        Raises:
            ValidationError: An argument is invalid.
        """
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
            WorkerLimits(concurrency, batch_size, message_timeout_s(message_timeout)),
        )

    def _sources(self) -> Mapping[str, DeliverySource]:
        config = self.config
        return {
            f"worker of {config.group!r} on {stream!r}": StreamSource(self._client, config, stream)
            for stream in config.streams
        }

    def __str__(self) -> str:
        return f"worker of {self.config.group!r} on {', '.join(map(repr, self.config.streams))}"


class QueueWorker(Worker):
    """A worker that handles a queue's messages, from `client.new_queue_worker`.

    It shares the client's connections. Use `run` in a dedicated worker process. `start` runs until
    a handler or another task calls `stop`. As a context manager it calls `close` on exit, which
    stops the worker and waits for it.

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
        handler: QueueMessageHandler | PlainQueueHandler,
        *,
        queue: str,
        concurrency: int = 10,
        batch_size: int = 10,
        block_ms: Duration = WORKER_BLOCK_MS_DEFAULT,
        message_timeout: Duration = 300.0,
        return_on_disconnect: bool = False,
    ) -> None:
        """Creates a worker on `parent_client`, with the arguments of `FloClient.new_queue_worker`.

        Raises:
            ValidationError: An argument is invalid.
        """
        self.config: QueueWorkerOptions = QueueWorkerOptions(
            queue, concurrency, batch_size, block_ms, message_timeout, return_on_disconnect
        )
        super().__init__(
            parent_client,
            cast(_Handler, handler),
            WorkerLimits(concurrency, batch_size, message_timeout_s(message_timeout)),
        )

    def _sources(self) -> Mapping[str, DeliverySource]:
        return {str(self): QueueSource(self._client, self.config)}

    def __str__(self) -> str:
        return f"worker on queue {self.config.queue!r}"
