"""What `run_app` and `event_app` share as processes. `run_workers` starts them."""

import asyncio
import ctypes
import os
import signal
import socket
import sys
import threading
from contextlib import suppress
from functools import cache
from typing import TypedDict

from bench.chaos.client_access import ClientConnectSettings
from flo import App, FloClient, FloError

LEASE_S = 5
KEEP_S = 8 * 3600
"""More than clocks leap while a customer still reads a run that has ended. Longer would only make
the snapshots of a long run larger."""
NAME_VARIABLE = "FLO_CHAOS_WORKER"
_HARNESS = 0
"""Standard input is a socket, whose other end the harness holds."""
_PR_SET_PDEATHSIG = 1
_AGAIN_S = 0.05


class FunctionOptions(TypedDict):
    """Of a function."""

    attempts: int
    backoff: tuple[int, int]
    lease: int
    keep: int


def sturdy(keep_s: int = KEEP_S) -> FunctionOptions:
    """For a function whose runs outlast any number of faults. The backoff after crashes stays
    short, since every run has to end soon after the last fault."""
    return {"attempts": 1000, "backoff": (1, LEASE_S), "lease": LEASE_S, "keep": keep_s}


def main(*apps: App) -> None:
    """Serves the apps until the process is killed, or the harness has ended."""
    attach()
    asyncio.run(serve(ClientConnectSettings.inherited().client(), *apps))


def attach() -> str:
    """Makes this process end with the harness, and returns the name that the harness gave it."""
    if sys.platform == "linux":  # The kernel also ends a process that is stopped.
        ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, ctypes.c_ulong(signal.SIGKILL))
    threading.Thread(target=_end_with_harness, daemon=True).start()
    return os.environ.get(NAME_VARIABLE, "")


def _end_with_harness() -> None:
    with suppress(OSError):
        os.read(_HARNESS, 1)
    os._exit(0)


def tell_busy() -> None:
    """Tells the harness that a kill or pause would now hit a task."""
    with suppress(OSError):  # Nobody reads what the worker says that is never hurt.
        _line().send(b".", socket.MSG_DONTWAIT)


@cache
def _line() -> socket.socket:
    return socket.socket(fileno=os.dup(_HARNESS))


async def serve(client: FloClient, *apps: App, stops_on_signal: bool = False) -> None:
    """Connects the client, and runs a worker for each app."""
    while True:
        try:
            await client.connect()
            break
        except FloError:  # It may begin while all nodes are down.
            await asyncio.sleep(_AGAIN_S)

    async def work(app: App) -> None:
        async with client.new_worker(app, concurrency=8) as worker:
            await (worker.run() if stops_on_signal else worker.start())

    await asyncio.gather(*map(work, apps))
