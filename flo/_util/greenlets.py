"""An event loop in a program that gevent has monkey-patched.

There a `Thread` is a greenlet, and asyncio allows one running loop for each thread of the system.
So the loop gets such a thread, and callers wait for it without stopping their other greenlets.
gunicorn patches after `--preload`, so a lock of this package may be gevent's or the system's.
"""

import asyncio
import atexit
import os
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Executor, Future
from contextlib import ExitStack, contextmanager
from functools import cache
from importlib import import_module
from threading import Lock
from typing import Any, TypeVar, TypeVarTuple, cast

_POLL_S = 0.001
_EXIT_WAIT_S = 2.0
"""How long a busy loop can delay the exit of the program."""

_T = TypeVar("_T")
_Ts = TypeVarTuple("_Ts")


def is_patched() -> bool:
    monkey = sys.modules.get("gevent.monkey")
    return monkey is not None and bool(monkey.saved)


def _original(name: str) -> Callable[..., Any]:
    return cast("Callable[..., Any]", sys.modules["gevent.monkey"].get_original("_thread", name))


def system_lock() -> Lock:
    """A lock for threads of the system. Hold it briefly, or take it with `holding`."""
    return cast("Lock", _original("allocate_lock")()) if is_patched() else Lock()


@contextmanager
def holding(lock: Lock) -> Iterator[None]:
    """Like `with lock`, but other greenlets run meanwhile, since one of them may hold it."""
    while not lock.acquire(not is_patched()):
        sys.modules["gevent"].sleep(_POLL_S)
    try:
        yield
    finally:
        lock.release()


class SystemThread:
    """A running daemon thread of the system, in a patched program."""

    def __init__(self, target: Callable[[], None], pause: Callable[[], bool]) -> None:
        """`pause` asks the thread to wait outside its hub, and returns whether it does so yet."""
        self.pause = pause
        self._alive = system_lock()
        self._alive.acquire()
        self._threads = _threads_of(os.getpid())
        self._threads.add(self)
        _original("start_new_thread")(self._run, (target,))

    def join(self) -> None:
        with holding(self._alive):
            return

    def _run(self, target: Callable[[], None]) -> None:
        try:
            target()
        finally:
            with ExitStack() as joined:
                joined.callback(self._alive.release)
                hub = sys.modules["gevent"].get_hub()
                if len(hub.threadpool):  # `destroy` waits for name lookups, and `join` must not.
                    joined.close()
                hub.destroy(destroy_loop=True)
                self._threads.discard(self)


@cache
def _threads_of(pid: int) -> set[SystemThread]:
    threads: set[SystemThread] = set()
    # Exit handlers may use a client. `atexit` frees the arguments after the last of them has run.
    atexit.register(id, _PauseAtExit(pid, threads))
    return threads


class _PauseAtExit:
    """Python ends a daemon thread that wakes during finalization by unwinding its stack. Inside a
    hub, greenlet's destructors then free objects without the GIL, which can crash the process."""

    def __init__(self, pid: int, threads: set[SystemThread]) -> None:
        self._pid = pid
        self._threads = threads

    def __del__(self) -> None:
        if self._pid != os.getpid():
            return
        # Not gevent's, which would let other greenlets make calls.
        sleep = sys.modules["gevent.monkey"].get_original("time", "sleep")
        deadline = time.monotonic() + _EXIT_WAIT_S
        while [it for it in self._threads.copy() if not it.pause()] and time.monotonic() < deadline:
            sleep(_POLL_S)


class GreenletSignal:
    """Like a held lock: the greenlet that has made it waits, and any thread releases it."""

    def __init__(self) -> None:
        self._hub = sys.modules["gevent"].get_hub()
        self._event = import_module("gevent.event").Event()

    def acquire(self, _blocking: bool, timeout_s: float, /) -> bool:
        return bool(self._event.wait(timeout_s))

    def release(self) -> None:
        self._hub.loop.run_callback_threadsafe(self._event.set)


class GeventLoop(asyncio.SelectorEventLoop):
    """Waits in the hub of its thread, which the patched name lookups need."""

    def __init__(self) -> None:
        super().__init__(import_module("gevent.selectors").GeventSelector())

    def run_in_executor(
        self, executor: Executor | None, func: Callable[[*_Ts], _T], *args: *_Ts
    ) -> "asyncio.Future[_T]":
        """Without a pool, whose greenlets the main thread would try to join at its exit."""
        if executor is not None:
            return super().run_in_executor(executor, func, *args)
        outcome: Future[_T] = Future()

        def run() -> None:
            if outcome.set_running_or_notify_cancel():
                try:
                    outcome.set_result(func(*args))
                except Exception as error:
                    outcome.set_exception(error)

        sys.modules["gevent"].spawn(run)
        return asyncio.wrap_future(outcome, loop=self)
