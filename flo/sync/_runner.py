"""Where the asynchronous client runs for blocking callers: an event loop in a thread of its own.

A blocking method hands its coroutine to the loop and waits on a lock. Calls of many threads meet
in the loop, so they are pipelined as those of many tasks are. What a crossing costs is one wake-up
of the loop, shared by all calls posted until it runs, and one of the caller. `Runner.direct`
avoids it.
"""

import asyncio
import logging
import os
import select
import signal
import sys
import warnings
from collections.abc import AsyncGenerator, Callable, Coroutine, Generator, Iterator
from contextlib import suppress
from contextvars import copy_context
from dataclasses import replace
from functools import partial
from inspect import CORO_SUSPENDED, getcoroutinestate
from threading import Lock, Thread
from types import coroutine
from typing import Any, Generic, TypeAlias, TypeVar, cast
from weakref import WeakSet

from flo._rpc.caller import timeout_s
from flo._rpc.handler_scope import attempt_limit, current_scope
from flo._rpc.loop_guard import may_block
from flo._util import greenlets, uwsgi
from flo._util.signals import watching
from flo._util.system import after_fork, new_forkable_loop, notice_fork
from flo._util.tasks import module_of
from flo._util.user_warnings import deferred_warning, warn
from flo.client import IN_FLIGHT_MAX_DEFAULT, FloClient
from flo.exceptions import NotConnectedError, WrongLoopError

CLOSE_GRACE_S = 1.0
"""How long calls that were under way at `close` may take to notice it."""

LOOK_UP_S = 0.5
"""How late Ctrl-C may be noticed. It interrupts a waiting lock only if the system gives the signal
to the waiting thread, and not in the moment before it waits."""

_logger = logging.getLogger("flo")

_T = TypeVar("_T")
Work: TypeAlias = Coroutine[object, object, _T]
Tasks: TypeAlias = "set[asyncio.Task[None]]"
Signal: TypeAlias = "Lock | greenlets.GreenletSignal"


class Runner:
    """Runs coroutines for one client and the views of it.

    The thread lives from `open` to `close`. A view has a runner of its own, which neither starts
    nor ends the thread. With `is_lazy`, and in a forked child of a process in which the client was
    open, the first call opens it.
    """

    def __init__(
        self,
        origin: "Runner | None" = None,
        *,
        client: FloClient | None = None,
        is_lazy: bool = False,
    ) -> None:
        # None and not itself: a cycle would keep a forgotten client until the next collection.
        self._origin = origin
        self._client = client
        self._is_lazy = is_lazy
        self._opens_on_use = is_lazy
        self._lifecycle = Lock()
        self._openers = 0
        self._thread: LoopThread | None = None
        self._has_direct_calls = client is not None and _allow_direct_calls(client)
        if client is not None:
            notice_fork()
            _runners.add(self)

    def view(self) -> "Runner":
        """A runner for a view of the client."""
        return Runner(self._origin or self)

    def pinned(self) -> "PinnedRunner":
        """A runner for an object that belongs to the first process that uses it."""
        return PinnedRunner(self)

    def direct(self, work: Work[_T]) -> _T:
        """Like `run`, but the coroutine begins in this thread. Until it awaits `move_to_loop`, it
        may use nothing of the event loop, and only make one call after the other."""
        notice_fork()
        root = self._origin or self
        thread = root._thread
        is_allowed = root._has_direct_calls and may_block() and not greenlets.is_patched()
        if not (is_allowed and thread and thread.opened):
            return self.run(work)
        try:
            work.send(None)
        except StopIteration as end:
            result: _T = end.value
            return result
        try:
            return thread.run(_resumed(work))
        except NotConnectedError as closed:
            if getcoroutinestate(work) == CORO_SUSPENDED:
                work.throw(closed)  # It knows whether a write was sent.
            raise

    def run(self, work: Work[_T]) -> _T:
        """What the coroutine gives or raises. Raises NotConnectedError, WrongLoopError."""
        notice_fork()
        root = self._origin or self
        thread = root._thread
        if (thread is None or not thread.opened) and root._opens_on_use:
            try:
                root._open(None)
            except BaseException:
                work.close()
                raise
            thread = root._thread
        if thread is None:
            work.close()
            what = "client" if self._origin is None else "parent client"
            raise NotConnectedError(f"the {what} is not connected: use `with`, or `connect()`")
        return thread.run(work)

    def call(self, function: Callable[[], _T]) -> _T:
        """What the function gives, called in the loop's thread when there is one."""
        notice_fork()
        root = self._origin or self
        if root._thread is None:
            try:
                return function()
            except NotConnectedError:
                if not root._opens_on_use:
                    raise
        return self.run(_call(function))

    def iterate(self, items: AsyncGenerator[_T, None]) -> Iterator[_T]:
        """The items, one call for each."""
        pinned = self.pinned()
        try:
            while found := pinned.run(_next(items)):
                yield found[0]
        finally:
            if pinned.is_inherited:
                _inherited.append(items)
            elif (self._origin or self)._thread is not None:
                # Forgotten later than the client, or by the thread of its loop: that ends it.
                with suppress(NotConnectedError, WrongLoopError):
                    self.run(items.aclose())

    def iterate_work(self, items: AsyncGenerator[_T, None]) -> Iterator[_T]:
        """The same; on SIGTERM the items end after the present one."""
        with watching(signal.SIGTERM):
            yield from self.iterate(items)

    def open(self, work: Work[_T]) -> _T:
        """Runs what opens the client; the thread stays when it succeeds."""
        if self._origin is not None:
            return self.run(work)
        return cast(_T, self._open(work))

    def open_directory(self) -> None:
        """For the client of a directory. Its peers need the node before the first call."""
        directory = cast(FloClient, self._client)._directory
        if directory is not None:
            try:
                directory.open().opened.result()
            except BaseException:
                directory.close()
                raise

    def close(self, work: Work[None]) -> None:
        """Runs what closes the client, then ends the thread. Several threads may ask for it."""
        _refuse_in_loop(work)
        notice_fork()
        with greenlets.holding(self._lifecycle):
            self._opens_on_use = False
            thread = self._thread
            if thread is None:
                # A view, or not open.
                work.close()
                directory = None if self._client is None else self._client._directory
                if directory is not None and (opener := directory.close()):
                    opener.wait_closed()
                return
            try:
                thread.run(work)
            finally:
                self._end(thread)

    def _open(self, work: Work[object] | None) -> object:
        """Without `work` it opens the client for a call, unless `close` has come first."""
        _refuse_in_loop(work)
        notice_fork()
        with greenlets.holding(self._lifecycle):
            if work is None and not self._opens_on_use:
                return None
            thread = self._thread
            if thread is None:
                try:
                    thread = self._thread = LoopThread(self._client)
                except BaseException:
                    if work is not None:
                        work.close()
                    raise
            self._openers += 1
        try:
            if greenlets.is_patched() and (directory := cast(FloClient, self._client)._directory):
                directory.open()  # Here, as gevent starts processes only from the main thread.
            result = thread.run(work or thread.connect(cast(FloClient, self._client)))
            thread.opened = True
            return result
        finally:
            with greenlets.holding(self._lifecycle):
                self._openers -= 1
                if not (thread.opened or self._openers):
                    self._end(thread)

    def _leave_to_parent(self) -> None:
        """After a fork the thread is the parent's, and so is whoever holds a lock."""
        thread, client = self._thread, cast(FloClient, self._client)
        if thread is not None:
            _inherited.append((thread, client._link))
            self._opens_on_use |= thread.opened
        self._thread, self._lifecycle, self._openers = None, Lock(), 0
        client._drop_link()

    def _end(self, thread: "LoopThread") -> None:
        if self._thread is thread:
            self._thread = None
        thread.stop()

    def __del__(self) -> None:
        thread = self._thread
        if thread is not None and thread.process == os.getpid():
            if not self._is_lazy:
                warnings.warn(
                    "a blocking FloClient was not closed",
                    ResourceWarning,
                    stacklevel=2,
                    source=self,
                )
            thread.stop_soon()


class PinnedRunner(Runner):
    """Keeps a forked child from ending its parent's transaction, iterator or worker."""

    def __init__(self, runner: Runner) -> None:
        super().__init__(runner._origin or runner)
        self._runner = runner
        self._process = 0

    @property
    def is_inherited(self) -> bool:
        return self._process not in (0, os.getpid())

    def run(self, work: Work[_T]) -> _T:
        if self.is_inherited:
            work.close()
            raise WrongLoopError(
                "this transaction, iterator or worker belongs to the parent process: get a new one"
                " from the client after the fork"
            )
        self._process = os.getpid()
        return self._runner.run(work)


_runners: WeakSet[Runner] = WeakSet()
_inherited: list[object] = []
"""Never freed: their finalizers would change the epoll set, which the parent shares."""


def _forked() -> None:
    for runner in _runners:
        runner._leave_to_parent()


after_fork(_forked)


class LoopThread:
    """A thread with a running event loop. It does not keep the interpreter from ending."""

    def __init__(self, client: FloClient | None = None) -> None:
        self._client = client
        self.opened = False
        self.process = os.getpid()
        self._connecting: asyncio.Task[None] | None = None
        # Guards the three below; whoever posts into an empty list wakes the loop.
        self._lock = greenlets.system_lock()
        self._posted: list[Callable[[asyncio.AbstractEventLoop, Tasks], None]] = []
        self._stopped = False
        self._paused: Lock | None = None
        self._waits_on: Lock | None = None
        self._running: Tasks = set()
        self._loop: asyncio.AbstractEventLoop
        self._stopping: asyncio.Event
        self._failure: BaseException | None = None
        self._has_started = self._has_warned = False
        started = _new_signal()
        self._thread: Thread | greenlets.SystemThread
        if greenlets.is_patched():
            run = partial(self._run, greenlets.GeventLoop, started)
            self._thread = greenlets.SystemThread(run, self._pause_for_exit)
        else:
            run = partial(self._run, new_forkable_loop, started)
            self._thread = Thread(target=run, name="flo blocking client", daemon=True)
            self._thread.start()
        self._wait_for(started)
        if self._failure is not None:
            raise self._failure

    @property
    def is_running(self) -> bool:
        """A fork and the end of the interpreter remove the thread without telling its callers."""
        return self.process == os.getpid() and not sys.is_finalizing()

    async def connect(self, client: FloClient) -> None:
        """Threads that come at once share one attempt, so none waits for more than one timeout."""
        if self._connecting is None or self._connecting.done():
            within_s = timeout_s(client._settings.timeout_ms)
            self._connecting = asyncio.create_task(client._open(within_s))
        await asyncio.shield(self._connecting)

    def run(self, work: Work[_T]) -> _T:
        """What the coroutine gives or raises; it is cancelled when the wait is interrupted."""
        _refuse_in_loop(work)
        job = Job(work)
        self._post(job)
        try:
            self._wait_for(job.done)
        except BaseException:
            # Ctrl-C, or what else a signal handler raises.
            if self.is_running:
                self._cancel(job)
            raise
        if uwsgi.is_master():
            self._pause_if_idle()
        return job.outcome()

    def stop_soon(self) -> None:
        """No new work is taken; what is under way ends within the grace."""
        with self._lock:
            if not self._stopped:
                self._stopped = True
                self._loop.call_soon_threadsafe(self._stopping.set)
                self._resume()

    def stop(self) -> None:
        """The same, and returns when the thread has ended."""
        if self.is_running:
            self.stop_soon()
            self._thread.join()

    def _wait_for(self, released: Signal) -> None:
        # Between two waits, Python handles the signals that did not interrupt one.
        while not released.acquire(True, LOOK_UP_S):
            if not self.is_running:
                raise NotConnectedError(
                    "the client's thread is gone, since the process has forked during the call or"
                    " is exiting; a write may have been executed",
                    outcome="unknown",
                )

    def _post(self, job: "Job[_T]") -> None:
        with self._lock:
            if not self._stopped:
                if not self._posted:
                    self._loop.call_soon_threadsafe(self._start_posted)
                self._posted.append(job.start)
                self._resume()
                return
        job.work.close()
        raise NotConnectedError("the client was closed")

    def _cancel(self, job: "Job[_T]") -> None:
        with self._lock:
            if not self._stopped:
                self._loop.call_soon_threadsafe(job.cancel)

    def _pause_if_idle(self) -> None:
        """Until the next call, so that the process can fork."""
        decided = _new_signal()
        with self._lock:
            if self._stopped or self._paused is not None:
                return
            paused = self._paused = greenlets.system_lock()
            paused.acquire()
            self._loop.call_soon_threadsafe(self._pause, paused, decided)
        self._wait_for(decided)

    def _pause_for_exit(self) -> bool:
        """Until the next call, even if the loop has work. Returns whether it has paused yet."""
        with self._lock:
            if self._stopped or not self._has_started:
                return False
            if self._paused is None:
                self._paused = greenlets.system_lock()
                self._paused.acquire()
                self._loop.call_soon_threadsafe(self._wait_on, self._paused)
            return self._waits_on is self._paused

    def _resume(self) -> None:
        if self._paused is not None:
            self._paused.release()
            self._paused = None

    # --- in the thread ---

    def _pause(self, paused: Lock, decided: Signal) -> None:
        """Not while the loop has more to do than to keep connections, such as renewing a lock."""
        upkeep = ("flo._rpc.", "flo._util.", __name__)
        is_idle = all(module_of(task).startswith(upkeep) for task in asyncio.all_tasks())
        link = None if self._client is None else self._client._link
        if link is not None and link.caller.kept:  # Timers renew the leases of a `consume` loop.
            is_idle = False
        if not (is_idle or self._has_warned):
            self._has_warned = True
            _logger.warning(
                "uWSGI's master has an open lock, watch or consumer, so a worker that it forks "
                "meanwhile can hang: end it during the import, or set lazy-apps"
            )
        with self._lock:
            if self._running or self._posted or not is_idle:
                self._resume()
        decided.release()
        self._wait_on(paused)

    def _wait_on(self, paused: Lock) -> None:
        self._waits_on = paused
        paused.acquire()

    def _run(self, new_loop: Callable[[], asyncio.AbstractEventLoop], started: Signal) -> None:
        try:
            with asyncio.Runner(loop_factory=new_loop) as runner:
                runner.run(self._live(started))
        except BaseException as error:
            # As when there are no file descriptors left for a loop; whoever starts it raises this.
            if self._has_started:
                raise
            self._failure = error
            started.release()

    async def _live(self, started: Signal) -> None:
        self._loop = asyncio.get_running_loop()
        self._stopping = asyncio.Event()
        self._has_started = True
        started.release()
        await self._stopping.wait()
        self._start_posted()
        if self._running:
            _, late = await asyncio.wait(self._running, timeout=CLOSE_GRACE_S)
            for task in late:
                task.cancel()
            await asyncio.gather(*late)

    def _start_posted(self) -> None:
        with self._lock:
            posted, self._posted = self._posted, []
        for start in posted:
            start(self._loop, self._running)


class Job(Generic[_T]):
    """A coroutine on its way to the loop, and its outcome on the way back."""

    __slots__ = ("_error", "_result", "_task", "context", "done", "work")

    def __init__(self, work: Work[_T]) -> None:
        self.work = work
        # Tracing finds the caller's span there.
        self.context = copy_context()
        self._error: BaseException | None = None
        self._result: _T
        self.done = _new_signal()
        self._task: asyncio.Task[None]

    def start(self, loop: asyncio.AbstractEventLoop, running: Tasks) -> None:
        """In the loop. `running` keeps the task from being collected."""
        self._task = loop.create_task(self._serve(running), context=self.context)
        running.add(self._task)

    def cancel(self) -> None:
        """In the loop."""
        # A turn later: a task that is cancelled before its first step never runs `_serve`.
        self._task.get_loop().call_soon(self._task.cancel)

    def outcome(self) -> _T:
        """Once it is done."""
        if deferred_warning in self.context:
            warn(self.context[deferred_warning])
        error = self._error
        if error is None:
            if (scope := self.context.get(current_scope)) is not None:
                current_scope.set(scope)  # A loop has opened it for its body.
                attempt_limit.set(self.context.get(attempt_limit, 0))
            return self._result
        try:
            if isinstance(error, asyncio.CancelledError):
                raise NotConnectedError(
                    "the client was closed during the call; a write may have been executed",
                    outcome="unknown",
                )
            raise error
        finally:
            # The traceback holds this frame, which would hold the traceback.
            self._error = None
            del error

    async def _serve(self, running: Tasks) -> None:
        try:
            self._result = await self.work
        except BaseException as error:  # The caller's thread raises it.
            self._error = error
        finally:
            running.discard(self._task)
            self.done.release()


def _new_signal() -> Signal:
    """For the caller to wait on. A held lock is cheaper than an Event, and Ctrl-C interrupts it."""
    if greenlets.is_patched():
        return greenlets.GreenletSignal()
    lock = Lock()
    lock.acquire()
    return lock


def _allow_direct_calls(client: FloClient) -> bool:
    """Not if the event loop must see every call: for an observer, a lowered limit of calls, or a
    connector of the program. Windows' loop cannot take over a socket."""
    settings = client._settings
    is_plain = settings.observer is None and settings.in_flight_max >= IN_FLIGHT_MAX_DEFAULT
    is_allowed = is_plain and settings.recovers_takes and hasattr(select, "poll")
    client._settings = replace(settings, has_direct_calls=is_allowed)
    return is_allowed


async def _resumed(work: Work[_T]) -> _T:
    return await _rest_of(work)


@coroutine
def _rest_of(work: Work[_T]) -> Generator[Any, Any, _T]:
    """`await` refuses a coroutine that has begun."""
    return (yield from work.__await__())


async def _call(function: Callable[[], _T]) -> _T:
    return function()


async def _next(items: AsyncGenerator[_T, None]) -> tuple[_T] | None:
    try:
        return (await anext(items),)
    except StopAsyncIteration:
        return None


def _refuse_in_loop(work: Work[object] | None) -> None:
    if may_block():
        return
    if work is not None:
        work.close()
    raise WrongLoopError(
        "a blocking call would stop the event loop of this thread: await flo.FloClient instead, or"
        " make the call in another thread with asyncio.to_thread"
    )
