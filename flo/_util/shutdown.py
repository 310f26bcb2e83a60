"""Ends a node process at SIGTERM or Ctrl-C, from its first moment on.

Without a handler, the kernel ignores SIGTERM for process 1 of a container.
"""

import os
import signal
import threading
from collections.abc import Callable
from contextlib import suppress
from types import FrameType, TracebackType

_NUMBERS = (signal.SIGTERM, signal.SIGINT)
_STDERR = 2


class StopSignals:
    """Handles both signals within its block, in the main thread; only the first one counts.

    While the node starts, it ends the process: what a start has done so far may be cut off at any
    point. After `tell`, it calls a function instead.
    """

    def __init__(self) -> None:
        self._asked = False
        self._listener: Callable[[], None] | None = None
        self._before: dict[int, Callable[[int, FrameType | None], object] | int | None] = {}

    def __enter__(self) -> "StopSignals":
        if threading.current_thread() is threading.main_thread():
            self._before = {each: signal.signal(each, self._on_signal) for each in _NUMBERS}
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        for number, handler in self._before.items():
            # A process that was asked to end is about to, and more signals change nothing.
            signal.signal(number, signal.SIG_IGN if self._asked else handler)

    def tell(self, listener: Callable[[], None]) -> None:
        """Calls `listener` from now on, at once if a signal has come; it must not raise."""
        self._listener = listener
        if self._asked:
            listener()

    def _on_signal(self, _number: int, _frame: FrameType | None) -> None:
        if self._asked:
            return
        self._asked = True
        if self._listener is not None:
            self._listener()
            return
        # Not `print`: the signal may have interrupted one.
        with suppress(OSError):
            os.write(_STDERR, b"flo node: stopped while it was starting\n")
        # Not `SystemExit`: Python discards it if the signal has interrupted a finalizer, such as
        # the one that ends each import.
        os._exit(0)
