"""Waiting in real time for a condition that no event announces."""

import asyncio
import inspect
import time

TIMEOUT_S = 60


async def until(condition, what=None, *, timeout_s=TIMEOUT_S, pause_s=0.005):
    """Returns the first true result of `condition()`. A timeout names `what`, or else quotes the
    condition. With `pause_s=0` the condition is checked in every iteration of the event loop."""
    deadline = time.monotonic() + timeout_s
    while not (found := condition()):
        if time.monotonic() >= deadline:
            raise _timed_out(condition, what, timeout_s)
        await asyncio.sleep(pause_s)
    return found


def until_sync(condition, what=None, *, timeout_s=TIMEOUT_S, pause_s=0.01):
    """Like `until`, but blocks the thread."""
    deadline = time.monotonic() + timeout_s
    while not (found := condition()):
        if time.monotonic() >= deadline:
            raise _timed_out(condition, what, timeout_s)
        time.sleep(pause_s)
    return found


def _timed_out(condition, what, timeout_s):
    try:
        what = what or inspect.getsource(condition).strip()
    except (OSError, TypeError):
        what = repr(condition)
    # Not TimeoutError, which a test may expect from the code that it tests.
    return AssertionError(f"not true after {timeout_s:g} s: {what}")
