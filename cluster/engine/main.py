"""The program of the engine's process; `child.py` starts it, and describes how they talk."""

import asyncio
import ctypes
import faulthandler
import gc
import json
import logging
import os
import resource
import signal
import socket
import sys
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import NoReturn

import uvloop

from cluster.log_lines import log_to_stderr
from flo.client import FloClient
from flo.engine.engine import FINISH_S, Engine

HEARTBEAT_S = 0.5
MEMORY_BYTES_MAX = 2 << 30
NICENESS = 5
_OOM_SCORE_ADJ = "1000"
"""When the machine lacks memory, the kernel shall end the engine, and not its node."""
_PR_SET_PDEATHSIG = 1
_COLLECT_AFTER_OBJECTS = 20_000

logger = logging.getLogger("flo.engine")


def main(argument: str) -> NoReturn:
    settings = json.loads(argument)
    _end_with(settings["parent"])
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # The node gets it too, and stops its engine.
    log_to_stderr(as_json=settings["as_json"])
    faulthandler.enable()
    try:
        _limit()
        work = _run(settings["endpoint"], settings["worker"].encode())
        uvloop.new_event_loop().run_until_complete(work)
    except BaseException:
        logger.exception("the engine cannot go on")
        _exit(1)
    _exit(0)


def _exit(code: int) -> NoReturn:
    # Not by a return, which would wait for the threads of handlers.
    logging.shutdown()
    os._exit(code)


def _end_with(parent: int) -> None:
    """The kernel can end this process even while its code holds the interpreter's lock."""
    if sys.platform == "linux":
        ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, ctypes.c_ulong(signal.SIGKILL))
    if os.getppid() != parent:
        os._exit(0)


def _limit() -> None:
    """Where the system does not allow one of these, the engine runs without it."""
    with suppress(OSError):
        os.nice(NICENESS)
    with suppress(OSError, ValueError):
        soft, hard = resource.getrlimit(resource.RLIMIT_DATA)
        if soft == resource.RLIM_INFINITY or soft > MEMORY_BYTES_MAX:
            resource.setrlimit(resource.RLIMIT_DATA, (MEMORY_BYTES_MAX, hard))
    with suppress(OSError):
        Path("/proc/self/oom_score_adj").write_text(_OOM_SCORE_ADJ)


async def _run(endpoint: str, worker: bytes) -> None:
    loop = asyncio.get_running_loop()
    async with FloClient(endpoint, tracing=False) as client:
        engine = Engine(client, worker)
        serving = asyncio.create_task(engine.run())

        def stop() -> None:
            if not serving.cancelling():
                serving.cancel()

        threading.Thread(target=_listen, args=(loop, engine, stop), daemon=True).start()
        loop.add_signal_handler(signal.SIGTERM, stop)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, (signal.SIGINT, signal.SIGTERM))
        gc.collect()
        gc.freeze()
        gc.set_threshold(_COLLECT_AFTER_OBJECTS)
        _beat(socket.socket(fileno=os.dup(sys.stdin.fileno())))
        with suppress(asyncio.CancelledError):
            await serving


def _listen(loop: asyncio.AbstractEventLoop, engine: Engine, stop: Callable[[], None]) -> None:
    with suppress(OSError, ValueError):  # The node has died, perhaps within a line.
        for line in sys.stdin.buffer:
            partitions, suspected = map(tuple, json.loads(line))
            loop.call_soon_threadsafe(engine.assign, partitions, suspected)
    loop.call_soon_threadsafe(stop)
    time.sleep(4 * FINISH_S)
    os._exit(1)  # The loop is blocked.


def _beat(node: socket.socket) -> None:
    with suppress(OSError):
        node.send(b".", socket.MSG_DONTWAIT)
    asyncio.get_running_loop().call_later(HEARTBEAT_S, _beat, node)
