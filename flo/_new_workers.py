"""Makes the workers of a client."""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, cast

from flo.argument_types import Duration
from flo.worker import ActionWorker, QueueWorker, StreamWorker
from flo.worker_types import (
    WORKER_BLOCK_MS_DEFAULT,
    QueueMessageHandler,
    StreamRecordHandler,
)

if TYPE_CHECKING:
    from flo.client import FloClient


class WorkerFactory:
    """The part of a client that makes workers."""

    def new_action_worker(
        self,
        *,
        worker_id: str | None = None,
        concurrency: int = 10,
        action_timeout: Duration = 300.0,
        block_ms: Duration = WORKER_BLOCK_MS_DEFAULT,
        auto_touch: bool = False,
        labels: dict[str, Any] | None = None,
    ) -> ActionWorker:
        """A worker that runs actions; add their handlers with `@worker.action(name)`.

        worker_id: must differ from that of every other worker; by default the host's name with a
            random end.
        concurrency: how many handlers run at once, 1 to 10,000.
        action_timeout: seconds after which a handler is cancelled, and its run fails.
        block_ms: how long one request waits for a task; the worker asks again.
        auto_touch: whether the worker renews the leases of running handlers.
        labels: the worker also gets runs that ask for some of these.

        Raises ValidationError.

        Example:
            worker = client.new_action_worker(concurrency=4, labels={"gpu": True})
            await worker.close()  # instead of: await worker.run()
        """
        return ActionWorker(
            cast("FloClient", self),
            worker_id=worker_id,
            concurrency=concurrency,
            action_timeout=action_timeout,
            block_ms=block_ms,
            auto_touch=auto_touch,
            labels=labels,
        )

    def new_queue_worker(
        self,
        *,
        queue: str,
        handler: QueueMessageHandler,
        concurrency: int = 10,
        batch_size: int = 10,
        block_ms: Duration = WORKER_BLOCK_MS_DEFAULT,
        message_timeout: Duration = 300.0,
        return_on_disconnect: bool = False,
    ) -> QueueWorker:
        """A worker that handles the messages of a queue.

        handler: is awaited with a `QueueContext` for each message. When it returns, the message is
            acknowledged. When it raises, the message is delivered again after a pause of 1 s, which
            doubles with each failure, up to 5 min (settings of the queue), and is a dead letter
            after five deliveries; after `NonRetryableError` at once.
        concurrency: how many messages are handled at once, 1 to 1,000.
        batch_size: how many are taken at a time at most, 1 to 100. It takes no more than it can
            begin within about half a second.
        block_ms: how long one request waits for messages; the worker asks again.
        message_timeout: seconds after which a handler is cancelled, which is a failure.
        return_on_disconnect: whether others get what it has as soon as its connection ends, so that
            a crash costs no time. Otherwise they get it when its leases end, within 30 s, and a cut
            in the network makes nobody repeat what it is doing.

        Raises ValidationError.

        Example:
            async def handle(ctx: QueueContext) -> None:
                print(ctx.json())

            worker = client.new_queue_worker(queue="mail", handler=handle)
            await worker.close()  # instead of: await worker.run()
        """
        return QueueWorker(
            cast("FloClient", self),
            handler,
            queue=queue,
            concurrency=concurrency,
            batch_size=batch_size,
            block_ms=block_ms,
            message_timeout=message_timeout,
            return_on_disconnect=return_on_disconnect,
        )

    def new_stream_worker(
        self,
        *,
        stream: str = "",
        streams: Sequence[str] = (),
        group: str,
        handler: StreamRecordHandler,
        consumer: str | None = None,
        worker_id: str | None = None,
        concurrency: int = 10,
        batch_size: int = 10,
        block_ms: Duration = WORKER_BLOCK_MS_DEFAULT,
        message_timeout: Duration = 300.0,
        redeliver_pending_on_reconnect: bool = True,
        claim_min_idle_ms: Duration = 0,
        return_on_disconnect: bool = False,
    ) -> StreamWorker:
        """A worker that handles the records of a stream, or of several, as a consumer of a group.

        streams: in place of `stream`, or more; `ctx.stream` says which one a record is of.
        handler: as for `new_queue_worker`, with a `StreamContext`; the limit is ten deliveries. In
            exclusive and key-shared groups, what must come later waits for what has failed.
        consumer, worker_id: its name in the group; by default the host's with a random end. One
            that begins again under its name also takes up what it had not acknowledged.
        concurrency, batch_size, block_ms, message_timeout, return_on_disconnect: as there;
            `batch_size` up to 1,000.
        redeliver_pending_on_reconnect: whether it takes up what was given to it, and got lost with
            a connection or an earlier run; else that comes back when its lease ends.
        claim_min_idle_ms: not 0: takes over what was delivered to others so long ago, even if they
            work on it. What workers had when they died comes back without it, within 30 s.

        Raises ValidationError.

        Example:
            async def handle(ctx: StreamContext) -> None:
                print(ctx.json())

            worker = client.new_stream_worker(stream="events", group="printers", handler=handle)
            await worker.close()  # instead of: await worker.run()
        """
        return StreamWorker(
            cast("FloClient", self),
            handler,
            stream=stream,
            streams=streams,
            group=group,
            consumer=consumer,
            worker_id=worker_id,
            concurrency=concurrency,
            batch_size=batch_size,
            block_ms=block_ms,
            message_timeout=message_timeout,
            redeliver_pending_on_reconnect=redeliver_pending_on_reconnect,
            claim_min_idle_ms=claim_min_idle_ms,
            return_on_disconnect=return_on_disconnect,
        )
