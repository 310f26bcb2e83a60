"""Lets the calls of a stopping node end while it still reaches its peers."""

import asyncio
from collections.abc import Callable
from typing import Final

from cluster.control.topology import CONTROL
from cluster.routing.calls import Call
from cluster.routing.dispatch import Dispatcher

_POLL_S: Final = 0.002
_QUIET_PASSES: Final = 3
"""A response causes the next call within fewer passes of the event loop."""


async def end_waits(dispatcher: Dispatcher, timeout_s: float) -> None:
    """Sends the blocked calls of Flo's clients to other nodes from now on. A take that is in
    progress may have leased something, so this waits for its response."""
    dispatcher.send_away()
    await _drain(dispatcher, lambda call: call.waits and call.is_write, timeout_s)


async def finish_releases(dispatcher: Dispatcher, timeout_s: float) -> None:
    """After the last client has gone: waits until what was taken for them is back."""
    await _drain(dispatcher, lambda call: call.partition != CONTROL, timeout_s)


async def _drain(
    dispatcher: Dispatcher, is_awaited: Callable[[Call], bool], timeout_s: float
) -> None:
    """Waits for the responses to these calls, and to those that their responses cause."""
    now = asyncio.get_running_loop().time
    until, quiet_passes = now() + timeout_s, 0
    while quiet_passes < _QUIET_PASSES and now() < until:
        is_busy = any(map(is_awaited, dispatcher.answerable_calls()))
        quiet_passes = 0 if is_busy else quiet_passes + 1
        await asyncio.sleep(_POLL_S if is_busy else 0)
