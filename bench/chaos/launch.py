"""`python -m bench.chaos.launch PARENT HOST OPTIONS...`: a `small_node` that is tied to the run.

It ends with the process PARENT, and dials its peers at HOST, where its links listen. Nodes pass
their addresses on, so no list of members could keep all connections within the links. If the
options begin with `node`, it is `flo node` itself.
"""

import asyncio
import ctypes
import importlib
import os
import runpy
import signal
import sys
from collections.abc import Callable

from flo._util import happy_eyeballs as _reaching

MODULE = "bench.chaos.launch"
_PR_SET_PDEATHSIG = 1


def _end_with(parent: int) -> None:
    """The kernel also ends a node that is stopped."""
    ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, ctypes.c_ulong(signal.SIGKILL))
    if os.getppid() != parent:
        os._exit(1)


def _dial_at(host: str) -> None:
    direct = _reaching.create_connection

    async def linked(make: Callable[[], asyncio.BaseProtocol], _host: str, port: int) -> object:
        return await direct(make, host, port)

    vars(_reaching)["create_connection"] = linked


def main() -> int:
    """The exit code of the node."""
    parent, host, *sys.argv[1:] = sys.argv[1:]
    _end_with(int(parent))
    _dial_at(host)
    # Not earlier: the server binds the function when it is imported, also in a compiled build.
    if sys.argv[1] == "node":
        runpy.run_module("flo.cli", run_name="__main__")
        return 0
    return int(importlib.import_module("bench.chaos.small_node").main())


if __name__ == "__main__":
    sys.exit(main())
