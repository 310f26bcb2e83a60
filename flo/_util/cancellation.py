"""Tells the cancellation of a task from that of something which it awaited."""

import asyncio

FAILURES = (Exception, SystemExit, asyncio.CancelledError)
"""What fails an attempt, unless `is_interruption`. For workers that outlive `sys.exit`."""


def is_interruption(error: BaseException) -> bool:
    """Whether the error cancels the present task, and not just something that it awaited."""
    if not isinstance(error, asyncio.CancelledError):
        return False
    task = asyncio.current_task()
    return task is None or task.cancelling() > 0
