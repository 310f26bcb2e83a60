"""Tells running work that the process is asked to end, by SIGTERM or Ctrl-C."""

import asyncio
import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from types import FrameType

_listeners: dict[object, Callable[[], None]] = {}
_watching: dict[int, int] = {}
"""How many watch each signal."""
_replaced: dict[int, "Callable[[int, FrameType | None], object] | int | None"] = {}


@contextmanager
def listening(listener: Callable[[], None]) -> Iterator[None]:
    """Calls the listener when a watched signal comes; it must not block or raise."""
    token = object()
    _listeners[token] = listener
    try:
        yield
    finally:
        del _listeners[token]


@contextmanager
def watching(*signals: signal.Signals) -> Iterator[None]:
    """Watches signals for all listeners, if called in the main thread.

    What the program handles itself is left alone. The first signal restores the usual effect, so
    that a second one ends the process at once.
    """
    watched = [each for each in signals if _is_main_thread() and _watch(each)]
    try:
        yield
    finally:
        for each in watched:
            _watching[each] -= 1
            if not _watching[each] and _is_main_thread():
                _restore(each)


def _watch(number: signal.Signals) -> bool:
    if number not in _replaced:
        if not _is_usual(number):
            return False
        _replaced[number] = signal.signal(number, _on_signal)
    _watching[number] = _watching.get(number, 0) + 1
    return True


def _restore(number: int) -> None:
    if number in _replaced:
        usual = _replaced.pop(number)
        if signal.getsignal(number) is _on_signal:
            signal.signal(number, usual)


def _on_signal(_number: int, _frame: FrameType | None) -> None:
    for number in list(_replaced):
        _restore(number)
    for listener in list(_listeners.values()):
        listener()


def _is_usual(number: signal.Signals) -> bool:
    """Whether the program has installed no handler of its own."""
    handler = signal.getsignal(number)
    if handler in (signal.SIG_DFL, signal.default_int_handler):
        return True
    # The one for Ctrl-C of `asyncio.run`, which cancels the main task.
    owner = getattr(getattr(handler, "func", None), "__self__", None)
    return isinstance(owner, asyncio.Runner)


def _is_main_thread() -> bool:
    return threading.current_thread() is threading.main_thread()
