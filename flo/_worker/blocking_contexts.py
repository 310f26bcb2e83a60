"""The contexts of handlers that run in a thread."""

import asyncio
from collections.abc import Callable, Coroutine
from typing import TypeAlias

from flo import worker_types
from flo.argument_types import Duration
from flo.exceptions import LeaseLostError


class BlockingContext(worker_types.DeliveryContext):
    """Its calls wait for their result. After `message_timeout` they raise LeaseLostError."""

    _call: asyncio.Future[object] | None = None
    """The handler's result, which is cancelled when the worker no longer waits for it."""

    def ack(self) -> None:  # type: ignore[override]
        """Acknowledges the message now. Raises LeaseLostError."""
        return self._wait(super().ack())

    def nack(self, delay_ms: Duration = 0) -> None:  # type: ignore[override]
        """Releases the message now, for redelivery after `delay_ms`. Raises LeaseLostError."""
        return self._wait(super().nack(delay_ms))

    def touch(self) -> None:  # type: ignore[override]
        """Confirms that this handler still holds the message. Raises LeaseLostError."""
        return self._wait(super().touch())

    def _wait(self, work: Coroutine[object, object, None]) -> None:
        call = self._call
        if call is None:
            return work.close()

        def check() -> None:
            if call.cancelled():
                work.close()
                raise LeaseLostError("the handler has timed out, or lost its message: let it end")

        async def checked() -> None:
            check()
            await work

        check()  # Also here, since the loop may be closed.
        done = asyncio.run_coroutine_threadsafe(checked(), call.get_loop())
        if asyncio._get_running_loop() is None:
            return done.result()
        # The handler has passed its context to a coroutine, which awaits this.
        return asyncio.wrap_future(done)  # type: ignore[return-value]


class QueueContext(BlockingContext, worker_types.QueueContext):
    """The `flo.QueueContext` of a plain `def` handler: `ack`, `nack` and `touch` block."""


class StreamContext(BlockingContext, worker_types.StreamContext):
    """The `flo.StreamContext` of a plain `def` handler: `ack`, `nack` and `touch` block."""


PlainQueueHandler: TypeAlias = Callable[[QueueContext], object]
PlainStreamHandler: TypeAlias = Callable[[StreamContext], object]
