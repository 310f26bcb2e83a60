"""The threads that run a worker's blocking code.

`ThreadPoolExecutor` joins its threads when the interpreter exits, so one hung call would keep the
process alive. These are daemon threads, and the exit waits for each call only until its deadline.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from contextvars import Context, copy_context
from functools import partial
from math import inf
from queue import SimpleQueue
from threading import Thread, local
from time import monotonic, sleep

_EXIT_POLL_S = 0.05
_of_thread = local()


def current_call() -> "ThreadPoolJob | None":
    """The call that this thread is running."""
    return getattr(_of_thread, "call", None)


class ThreadPoolJob:
    """Blocking code with its context. Cancelling `future` skips it, unless it has begun."""

    __slots__ = ("_loop", "_work", "context", "deadline", "ended", "future")

    def __init__(self, work: Callable[[], object]) -> None:
        self._loop = asyncio.get_running_loop()
        self.context = copy_context()
        self._work = partial(self.context.run, work)
        self.future: asyncio.Future[object] = self._loop.create_future()
        self.deadline = inf
        """On the monotonic clock."""
        self.ended: asyncio.Future[None] | None = None
        """If set, it is resolved when the code has returned, also after a cancellation."""

    @property
    def is_cancelled(self) -> bool:
        """Whether it still runs although nobody awaits it."""
        future: asyncio.Future[object] | None = getattr(self, "future", None)
        return future is not None and future.cancelled()

    def follow(self) -> asyncio.Future[None]:
        """Sets `ended`, for a call whose outcome has not reached the event loop."""
        if self.ended is None:
            self.ended = self._loop.create_future()
        return self.ended

    def run(self, calls: set["ThreadPoolJob"]) -> None:
        _of_thread.call = self
        outcome = (None, None) if self.future.cancelled() else _outcome(self._work)
        _of_thread.call = None
        calls.remove(self)
        with suppress(RuntimeError):  # The loop is closed.
            self._loop.call_soon_threadsafe(self._deliver, *outcome)
        del outcome  # An error's traceback holds this frame.

    def _deliver(self, result: object, error: BaseException | None) -> None:
        future = self.future
        del self.future, self._work, self.context  # An error's traceback holds the call.
        if self.ended is not None:
            self.ended.set_result(None)
        if future.cancelled():
            return
        if error is None:
            future.set_result(result)
        else:
            future.set_exception(error)


def _outcome(work: Callable[[], object]) -> tuple[object, BaseException | None]:
    try:
        try:
            return work(), None
        except StopIteration as error:
            # A future refuses this error, and would never end.
            raise RuntimeError("the function raised StopIteration") from error
    except BaseException as error:  # The task that awaits the call raises it.
        return None, error


class _PoolThread(Thread):
    """A daemon thread that does not make daemons of the threads which its code starts."""

    _is_running = False

    @property
    def daemon(self) -> bool:  # type: ignore[override]
        return not self._is_running

    def run(self) -> None:
        self._is_running = True
        super().run()


class ThreadPool:
    """Starts up to `most` threads when they are needed."""

    def __init__(self, most: int) -> None:
        self._most = most
        self._count = 0
        self._calls: set[ThreadPoolJob] = set()
        """Those that run or are queued."""
        self._queue: SimpleQueue[ThreadPoolJob | None] = SimpleQueue()
        self._is_closed = False

    def allow_more(self, count: int) -> None:
        self._most += count

    def submit(self, call: ThreadPoolJob) -> None:
        if self._is_closed:
            raise RuntimeError("the worker has stopped")
        if self._count <= len(self._calls) and self._count < self._most:
            _PoolThread(target=self._serve, name=f"flo function_{self._count}", daemon=True).start()
            self._count += 1
        self._calls.add(call)
        self._queue.put(call)

    def calls_in(self, owns: Callable[[Context], bool]) -> list[asyncio.Future[None]]:
        """The ends of the calls that run or are queued in such a context."""
        return [call.follow() for call in self._calls.copy() if owns(call.context)]

    def close(self) -> None:
        """Returns at once. Each thread ends after its present call."""
        if self._is_closed:
            return
        self._is_closed = True
        self._queue.put(None)
        if self._calls:
            Thread(target=self._delay_exit, name="flo function exit", daemon=False).start()

    def _serve(self) -> None:
        while (call := self._queue.get()) is not None:
            call.run(self._calls)
            del call
        self._queue.put(None)

    def _delay_exit(self) -> None:
        while any(monotonic() < call.deadline for call in self._calls.copy()):
            sleep(_EXIT_POLL_S)
