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
from typing import Any, NoReturn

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
        uvloop.new_event_loop().run_until_complete(_run(settings))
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


async def _run(settings: dict[str, Any]) -> None:
    loop = asyncio.get_running_loop()
    async with FloClient(settings["endpoint"], tracing=False) as client:
        engine = Engine(client, settings["worker"].encode())
        serving = asyncio.create_task(engine.run())

        def stop() -> None:
            if not serving.cancelling():
                serving.cancel()

        def serve_api(descriptor: int) -> None:
            listener = socket.socket(fileno=descriptor)
            listener.setblocking(False)
            engine.serve_api(listener, settings["origins"], settings["hosts"])

        node = socket.socket(fileno=os.dup(sys.stdin.fileno()))
        listening = (node, loop, engine, serve_api, stop)
        threading.Thread(target=_listen, args=listening, daemon=True).start()
        loop.add_signal_handler(signal.SIGTERM, stop)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, (signal.SIGINT, signal.SIGTERM))
        gc.collect()
        gc.freeze()
        gc.set_threshold(_COLLECT_AFTER_OBJECTS)
        _beat(node)
        with suppress(asyncio.CancelledError):
            await serving


def _listen(
    node: socket.socket,
    loop: asyncio.AbstractEventLoop,
    engine: Engine,
    serve_api: Callable[[int], None],
    stop: Callable[[], None],
) -> None:
    unread = b""
    with suppress(OSError):  # The node has died.
        while (received := socket.recv_fds(node, 65_536, 1))[0]:
            *lines, unread = (unread + received[0]).split(b"\n")
            for line in filter(None, lines):
                partitions, suspected = map(tuple, json.loads(line))
                loop.call_soon_threadsafe(engine.assign, partitions, suspected)
            for descriptor in received[1]:
                loop.call_soon_threadsafe(serve_api, descriptor)
    loop.call_soon_threadsafe(stop)
    time.sleep(4 * FINISH_S)
    os._exit(1)  # The loop is blocked.


def _beat(node: socket.socket) -> None:
    with suppress(OSError):
        node.send(b".", socket.MSG_DONTWAIT)
    asyncio.get_running_loop().call_later(HEARTBEAT_S, _beat, node)
