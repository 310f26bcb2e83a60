"""Runs the code of a program in a worker, and tells how it has ended.

A CancelledError is a failure like any other, unless the task that runs the code was cancelled.
"""

import asyncio
from collections.abc import Callable
from inspect import isawaitable
from math import ceil
from typing import Any, NamedTuple

from flo._rpc.handler_scope import HandlerScope
from flo._rpc.tracing import Tracing
from flo._util.cancellation import is_interruption
from flo._util.retry_after import RETRY_AFTER_MS_MAX
from flo.exceptions import RetryAfterError


class NotAsyncError(Exception):
    """The handler has returned nothing that can be awaited. A message says what it did instead."""


class HandlerResult(NamedTuple):
    """How a handler has ended."""

    result: Any = None
    error: Exception | None = None
    is_late: bool = False
    """Whether the error came after the handler was cancelled for its time limit."""


def retry_delay_ms(error: BaseException | None, now_ms: int) -> int | None:
    """The delay that an error asks for, or the longest of a group; None for the backoff."""
    if isinstance(error, BaseExceptionGroup):
        return max(retry_delay_ms(each, now_ms) or 0 for each in error.exceptions) or None
    if not isinstance(error, RetryAfterError):
        return None
    ms = error._ms if error._date is None else error._date.timestamp() * 1000 - now_ms
    return ceil(min(ms, RETRY_AFTER_MS_MAX)) if ms and ms > 0 else None


async def run_handler(
    handler: Callable[[], object], limit_s: float | None = None, *, what: str = "the handler"
) -> HandlerResult:
    """Calls and awaits the handler. Lets an interruption pass, and SystemExit, which ends the
    program. Another CancelledError becomes the cause of a RuntimeError that names `what`."""
    limit = asyncio.timeout(limit_s)
    try:
        async with limit:
            with Tracing(is_on=True), HandlerScope():
                work = handler()
                return (
                    HandlerResult(await work)
                    if isawaitable(work)
                    else HandlerResult(error=NotAsyncError())
                )
    except asyncio.CancelledError as error:
        if is_interruption(error):
            raise
        return HandlerResult(error=cancelled(what, error))
    except Exception as error:
        return HandlerResult(error=error, is_late=limit.expired())


def cancelled(what: str, cause: asyncio.CancelledError) -> RuntimeError:
    """The failure of code that ended with a cancellation which its worker did not ask for."""
    failure = RuntimeError(f"{what} was cancelled")
    failure.__cause__ = cause
    return failure


def too_long(limit_s: float) -> str:
    """The message for a handler that was late."""
    return f"the handler took longer than {limit_s:g} s"
