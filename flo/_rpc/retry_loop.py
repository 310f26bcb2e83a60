"""Repeats a call through outages, for loops that continue as long as their client is open."""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from math import inf
from time import monotonic
from typing import TYPE_CHECKING, TypeVar

from flo.exceptions import FloError
from flo.retry import RetryPolicy

if TYPE_CHECKING:
    from flo._rpc.caller import RpcCaller

PAUSES = RetryPolicy(initial_backoff_ms=50, max_backoff_ms=2_000)
EAGER_PAUSES = RetryPolicy(initial_backoff_ms=50, max_backoff_ms=200)
"""For renewals of leases, which must arrive soon after an outage."""

_logger = logging.getLogger("flo")

_T = TypeVar("_T")


async def persist(
    caller: Callable[[], "RpcCaller"], call: Callable[[], Awaitable[_T]], until: float = inf
) -> _T:
    """Returns the call's result, after as many attempts as it takes, or as begin before `until` on
    the monotonic clock.

    Raises permanent refusals, NotConnectedError once the client is closed, and what ends the call
    when the program interrupts the client.
    """
    interruptions = caller().interruptions
    return await insist(
        call, gives_up=lambda: caller().interruptions != interruptions or monotonic() >= until
    )


async def insist(
    call: Callable[[], Awaitable[_T]],
    *,
    pauses: RetryPolicy = PAUSES,
    gives_up: Callable[[], bool] = lambda: False,
) -> _T:
    """As `persist`, for workers, which also continue after an interruption."""
    failures = 0
    while True:
        try:
            return await call()
        except FloError as error:
            if not error.retryable or gives_up():
                raise
            failures += 1
            pause_s = pauses.pause_s(failures)
            _logger.warning("request failed, retrying in %.2f s: %s", pause_s, error)
        await asyncio.sleep(pause_s)
