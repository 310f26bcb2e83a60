"""Calls a handler in the event loop or in a thread; see "Plain handlers" in DESIGN.md."""

import asyncio
import logging
import re
from collections.abc import Awaitable, Callable
from contextvars import ContextVar
from functools import cache, partial
from inspect import isasyncgen, isawaitable, iscoroutinefunction, isgenerator
from traceback import clear_frames
from typing import cast

from flo._util.thread_pool import ThreadPool, ThreadPoolJob
from flo._worker import blocking_contexts as blocking
from flo._worker.handler import NotAsyncError
from flo._worker.inflight import InFlightDelivery
from flo._worker.unawaited import call_checked
from flo.exceptions import WrongLoopError
from flo.worker_types import DeliveryContext, QueueContext

_NEEDS_LOOP = re.compile("no (running|current) event loop|Non-thread-safe operation")
_MAKE_FUTURES = {"create_task", "ensure_future", "gather", "get_running_loop", "wrap_future"}
_AWAITABLE = re.compile(r"[\w.]*\b(Awaitable|Coroutine|Future|Task)\[")
_CALLED_TWICE = "%s ran twice up to the point where it needs the event loop: use `async def`"

current_caller: ContextVar["HandlerCaller | None"] = ContextVar("flo caller", default=None)


class HandlerCaller:
    """For one run of a worker, which `stop` ends."""

    def __init__(
        self, handler: Callable[[DeliveryContext], object], threads: int, stop: Callable[[], None]
    ) -> None:
        self._handler = handler
        self._is_async = _is_async(handler)
        self._stop = stop
        self._warn_once = cache(logging.getLogger("flo.worker").warning)
        self.pool = ThreadPool(threads)
        self.leftovers: dict[InFlightDelivery, asyncio.Future[None]] = {}
        """The ends of threads that have outlasted their time limit or lease."""
        self.exit: BaseException | None = None
        """For the worker's caller: in a task it would end the loop of a blocking client."""

    def call(self, delivery: InFlightDelivery) -> object:
        context = delivery.take_context()
        return self._handler(context) if self._is_async else self._in_thread(delivery, context)

    async def _in_thread(self, delivery: InFlightDelivery, context: DeliveryContext) -> None:
        kind = type(context)
        # The same object, since a coroutine that the handler returns keeps it.
        is_queue = isinstance(context, QueueContext)
        context.__class__ = blocking.QueueContext if is_queue else blocking.StreamContext
        job = ThreadPoolJob(partial(call_checked, partial(self._handler, context)))
        job.deadline = 0  # The worker waits for it, and the exit of the process does not.
        variables, ended = job.context, job.follow()
        variables.run(current_caller.set, self)
        cast(blocking.BlockingContext, context)._call = job.future
        self.pool.submit(job)
        try:
            result = await job.future
        except (SystemExit, KeyboardInterrupt) as error:
            self.exit = error
            self._stop()
            raise RuntimeError("the handler has ended the program") from error
        except (RuntimeError, WrongLoopError) as error:
            if _NEEDS_LOOP.search(str(error)):
                self._is_async = True
            elif not isinstance(error, WrongLoopError):
                raise
            # Frees the coroutine that got no task, or a collection could blame another handler.
            clear_frames((error.__context__ or error).__traceback__)
            context.__class__ = kind
            if "outbox" in vars(context):  # A second call would double its writes.
                raise
            self._warn_once(_CALLED_TWICE, getattr(self._handler, "__qualname__", "a handler"))
            try:
                result = variables.run(self._handler, context)
            except RuntimeError as second:
                if self._is_async:
                    raise
                clear_frames(second.__traceback__)
                # It always starts a loop of its own. The first error names the remedy.
                raise error from None
            if not isawaitable(result):
                raise NotAsyncError from error
        finally:
            if not ended.done():
                self.leftovers[delivery] = ended
        if not isawaitable(result) and (isgenerator(result) or isasyncgen(result)):
            raise NotAsyncError
        if isawaitable(result):
            self._is_async, context.__class__ = True, kind
            await asyncio.create_task(_awaited(result), context=variables)


async def _awaited(work: Awaitable[object]) -> None:
    await work


def _is_async(code: object) -> bool:
    """Whether it is known to return an awaitable, without calling it."""
    if iscoroutinefunction(code) or iscoroutinefunction(type(code).__call__):
        return True
    if _AWAITABLE.match(str(getattr(code, "__annotations__", {}).get("return"))):
        return True
    names = set(getattr(getattr(code, "__code__", None), "co_names", ()))
    if names >= {"asyncio", "run"} or names & {"run_until_complete", "async_to_sync"}:
        return False
    if "asyncio" in names and names & _MAKE_FUTURES:
        return True
    inner = code.func if isinstance(code, partial) else getattr(code, "__wrapped__", None)
    return inner is not None and _is_async(inner)
