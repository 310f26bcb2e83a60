"""The event loop, thread and process in which a client was opened, and must be used."""

import asyncio
from threading import get_ident
from weakref import WeakSet

from flo._util.system import after_fork, notice_fork
from flo._util.tasks import module_of
from flo.exceptions import WrongLoopError


class EventLoopGuard:
    """The running loop, its thread and this process.

    `check` is for rare calls. Frequent ones compare `thread` themselves, and check that `loop` is
    running: a loop that runs in this thread must be the caller's.
    """

    def __init__(self) -> None:
        notice_fork()
        self.loop = asyncio.get_running_loop()
        # Set to 0 after a fork, which no thread has as its id, so one comparison detects both
        # errors.
        self.thread = get_ident()
        _owning_loops.add(self)

    @property
    def gone(self) -> bool:
        """Whether the client can no longer be used or closed."""
        notice_fork()
        return not self.thread or self.loop.is_closed()

    def check(self) -> None:
        """Raises WrongLoopError in another loop, thread or process."""
        notice_fork()
        if not self.thread:
            raise WrongLoopError(
                "this process was forked after the client was opened, and shares its connections "
                "with the parent: create and open a client after the fork"
            )
        if self.thread != get_ident():
            raise WrongLoopError(
                "the client was opened in another thread: create a client for this thread, or "
                "submit the call with asyncio.run_coroutine_threadsafe"
            )
        if not self.loop.is_running():
            raise WrongLoopError(
                "the client was opened in another event loop, for example by an earlier "
                "asyncio.run: create and open a client in this loop, or keep one loop for the "
                "whole program"
            )


def may_block() -> bool:
    """True without a running event loop, and in a notebook's cell, where blocking code is usual.
    Other tasks of a notebook, such as those of a server, may not block."""
    loop = asyncio._get_running_loop()  # The public function would raise in each call.
    if loop is None:
        return True
    task = asyncio.current_task(loop)
    return task is not None and module_of(task).startswith(("ipykernel.", "IPython."))


_owning_loops: WeakSet[EventLoopGuard] = WeakSet()


def _forked() -> None:
    for home in _owning_loops:
        home.thread = 0
    _owning_loops.clear()


after_fork(_forked)
