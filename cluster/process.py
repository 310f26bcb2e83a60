"""Runs a node as a process of its own, until it is told to stop or fails."""

import asyncio
import faulthandler
import gc
import logging
import sys
from contextlib import suppress
from typing import TYPE_CHECKING, TextIO

import uvloop

from cluster.assembly.status import build
from cluster.engine.host.child import ChildEngine
from cluster.errors import NodeFailedError, NodeRemovedError, StartError
from cluster.node import NodeCore
from cluster.util.log_lines import is_json, log_to_stderr
from flo._util.display import escaped
from flo._util.shutdown import StopSignals
from flo._util.stdio import ignore_write_errors
from flo._util.system import allow_files

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.config.node import NodeConfig

logger = logging.getLogger("flo.node")

EXIT_REMOVED = 5
"""Service managers do not start the node again after it."""
_COLLECT_AFTER_OBJECTS = 20_000
"""With Python's 700, the collector would walk through the requests under way again and again."""


def run(
    config: "NodeConfig",
    command: str = "flo node ...",
    signals: StopSignals | None = None,
    notify: "Callable[[str], None] | None" = None,
) -> int:
    """Runs a node until SIGTERM or SIGINT; returns the exit code. Prints one line when it is ready.

    `command` is the command line, for messages that tell how to start this node again.
    `notify` gets "READY=1" when the node serves, whatever other nodes do, and "STOPPING=1".
    """
    if signals is None:
        with StopSignals() as own:
            return run(config, command, own, notify)
    # If LMDB reads what a broken disk no longer has, the kernel ends the process: say where.
    faulthandler.enable()
    ignore_write_errors(sys.stdout)
    ignore_write_errors(sys.stderr)
    log_to_stderr()
    allow_files()
    try:
        return uvloop.run(_run(config, command, signals, notify or _tell_nobody))
    except StartError as error:
        _say_why_it_ends(error)
        return 3
    except NodeRemovedError as removed:
        _say_why_it_ends(removed)
        return EXIT_REMOVED


def _tell_nobody(_state: str) -> None:
    pass


async def _run(
    config: "NodeConfig", command: str, signals: StopSignals, notify: "Callable[[str], None]"
) -> int:
    loop = asyncio.get_running_loop()
    ended: asyncio.Future[NodeFailedError | None] = loop.create_future()

    def end(failure: NodeFailedError | None) -> None:
        if not ended.done():
            ended.set_result(failure)

    node = NodeCore(config, on_failure=end, command=command, engine=ChildEngine)
    await node.join()
    node.open()
    signals.tell(lambda: _call_soon(loop, lambda: end(None)))
    await node.start()
    # Objects that exist now live as long as the node, so the garbage collector can skip them.
    gc.collect()
    gc.freeze()
    gc.set_threshold(_COLLECT_AFTER_OBJECTS)
    _say(
        sys.stdout,
        f"flo node ready: id {node.config.node_id}, clients {config.listen}, peers"
        f" {config.peer_listen}, data {config.data_dir}, {build()}",
    )
    notify("READY=1")
    failure = await ended
    notify("STOPPING=1")
    if failure is not None and not isinstance(failure, NodeRemovedError):
        _say_why_it_ends(failure)
        return 3
    logger.info("stopping")
    await node.hand_over()
    await node.stop()
    if failure is not None:
        raise failure
    return 0


def _call_soon(loop: asyncio.AbstractEventLoop, callback: "Callable[[], None]") -> None:
    with suppress(RuntimeError):  # The loop is closed: the node has stopped.
        loop.call_soon_threadsafe(callback)


def _say_why_it_ends(error: Exception) -> None:
    if is_json():
        logger.critical("%s", error)
    else:
        _say(sys.stderr, f"flo node: {error}")


def _say(stream: TextIO, line: str) -> None:
    """Prints a line. If the output is on a full disk, the line is lost, but the node continues."""
    with suppress(OSError):
        print(escaped(line, keep="\n"), file=stream, flush=True)
