"""The engine's program with a handler that does what the input of its run says."""

import asyncio
import os
import re
import signal
from pathlib import Path

from cluster.engine import handlers
from cluster.engine.main import MEMORY_BYTES_MAX, main
from flo.wire.run_terms import NextRunAction
from tests.integration.engine.loop_kit import KIND, loader_of

__all__ = ["main"]


def is_first(mark):
    path = Path(mark.decode())
    was_there = path.exists()
    path.touch()
    return not was_there


def block(mark):
    """Keeps the interpreter's lock for ever."""
    Path(mark.decode()).touch()
    re.fullmatch("(a+)+b", "a" * 100)


async def obey(work):
    order, _, detail = work.task.input.partition(b" ")
    if order == b"crash":
        os.kill(os.getpid(), signal.SIGKILL)
    elif order == b"block":
        block(detail)
    elif order == b"grow":
        bytes(MEMORY_BYTES_MAX)
    elif order == b"linger":
        await asyncio.sleep(3600 if is_first(detail) else 0.2)
    return work.report(NextRunAction.COMPLETE)


handlers.LOADERS[KIND] = loader_of(obey)
