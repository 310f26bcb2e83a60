"""Runs a node as a process of its own, until it is told to stop or fails."""

import asyncio
import faulthandler
import gc
import logging
import sys
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Protocol, TextIO

import uvloop

from cluster.assembly.status import build
from cluster.engine.host.child import SubprocessEngine
from cluster.errors import NodeFailedError, NodeRemovedError, StartError
from cluster.monitor.recovery import Recovery
from cluster.node import NodeCore
from cluster.util.log_lines import is_json, log_to_stderr
from cluster.util.system_memory import anonymous_bytes, memory_bytes, release_regularly
from flo._util.display import escaped
from flo._util.shutdown import StopSignals
from flo._util.stdio import ignore_write_errors
from flo._util.system import allow_files

if TYPE_CHECKING:
    import socket
    from collections.abc import Callable
    from concurrent.futures import Future

    from cluster.config.node import NodeConfig

logger = logging.getLogger("flo.node")

EXIT_FAILED = 3
EXIT_REMOVED = 5
"""Service managers do not start the node again after it."""
_RECOVERY_POLL_S, _IDLE_POLL_S = 0.1, 1.0
_COLLECT_AFTER_OBJECTS = 20_000
"""With Python's 700, the collector would walk through the requests in progress again and again."""


class Embedding(Protocol):
    """The processes that have opened the node's directory."""

    quiesce: "Callable[[float], Future[None]] | None"
    """`NodeCore.quiesce` for any thread; set once the node serves."""

    def is_closed(self) -> bool:
        """Whether there are none."""
        ...

    def listen(self) -> "socket.socket":
        """A new listening socket for their clients."""
        ...

    def report_failure(self, error: Exception) -> None: ...

    def report_recovery(self, recovery: "Recovery | None") -> None:
        """Called while the node joins, before it is announced, and then regularly."""
        ...


def run(
    config: "NodeConfig",
    command: str = "flo node ...",
    signals: StopSignals | None = None,
    notify: "Callable[[str], None] | None" = None,
    embedding: Embedding | None = None,
) -> int:
    """Runs a node until SIGTERM or SIGINT; returns the exit code. Prints one line when it is ready.

    `command` is the command line, for messages that tell how to start this node again.
    `notify` gets "READY=1" when the node serves, whatever other nodes do, and "STOPPING=1".
    """
    if signals is None:
        with StopSignals() as own:
            return run(config, command, own, notify, embedding)
    # Imports leave little garbage, so the collector need never visit their objects.
    gc.freeze()
    gc.enable()
    faulthandler.disable()  # `CrashFile` takes it over.
    ignore_write_errors(sys.stdout)
    ignore_write_errors(sys.stderr)
    log_to_stderr()
    allow_files()
    try:
        return uvloop.run(_run(config, command, signals, notify or _tell_nobody, embedding))
    except StartError as error:
        _report(error, config, embedding)
        return EXIT_FAILED
    except NodeRemovedError as removed:
        _report(_as_member(removed, config), config, embedding)
        return EXIT_REMOVED


def _report(error: Exception, config: "NodeConfig", embedding: Embedding | None) -> None:
    say_why_it_ends(error, config)
    if embedding is not None:
        embedding.report_failure(error)


def _tell_nobody(_state: str) -> None:
    pass


async def _run(
    config: "NodeConfig",
    command: str,
    signals: StopSignals,
    notify: "Callable[[str], None]",
    embedding: Embedding | None,
) -> int:
    loop = asyncio.get_running_loop()
    ended: asyncio.Future[NodeFailedError | None] = loop.create_future()

    def end(failure: NodeFailedError | None) -> None:
        if not ended.done():
            ended.set_result(failure)

    owner_socket = None if embedding is None else embedding.listen
    node = NodeCore(
        config, on_failure=end, command=command, engine=SubprocessEngine, owner_socket=owner_socket
    )
    await node.join(None if embedding is None else partial(_report_join, embedding))
    node.open()
    signals.tell(lambda: _call_soon(loop, lambda: end(None)))
    await node.start()
    ceiling = config.limits.memory_ceiling(memory_bytes())
    node.router.admission.memory.is_exhausted = lambda: anonymous_bytes() > ceiling
    # Objects that exist now live as long as the node, so the garbage collector can skip them.
    gc.collect()
    gc.freeze()
    gc.set_threshold(_COLLECT_AFTER_OBJECTS)
    release_regularly(collects=False)
    shared = "" if config.public_listen is None else f"{config.public_listen} and "
    clients, peers = (
        each if embedding is None or each.port else "none"
        for each in (config.listen, config.peer_listen)
    )
    _say(
        sys.stdout,
        f"flo node ready: id {node.config.node_id}, clients {shared}{clients}, peers {peers}, data"
        f" {config.data_dir}, {build()}",
    )
    if embedding is not None:
        embedding.quiesce = lambda wait_s: asyncio.run_coroutine_threadsafe(
            node.quiesce(embedding.is_closed, wait_s), loop
        )
        _report_recovery(node, embedding)
    notify("READY=1")
    failure = await ended
    notify("STOPPING=1")
    if failure is not None and not isinstance(failure, NodeRemovedError):
        _report(failure, config, embedding)
        return EXIT_FAILED
    logger.info("stopping")
    await node.hand_over()
    await node.stop()
    if failure is not None:
        raise failure
    return 0


def _report_join(embedding: Embedding, problem: str, is_advancing: bool) -> None:
    embedding.report_recovery(Recovery(problem, is_advancing))


def _report_recovery(node: NodeCore, embedding: Embedding) -> None:
    """Repeats itself, since a running node may find that it has lost its data."""
    recovery = node.monitor.recovery.current()
    embedding.report_recovery(recovery)
    pause_s = _IDLE_POLL_S if recovery is None else _RECOVERY_POLL_S
    asyncio.get_running_loop().call_later(pause_s, _report_recovery, node, embedding)


def _call_soon(loop: asyncio.AbstractEventLoop, callback: "Callable[[], None]") -> None:
    with suppress(RuntimeError):  # The loop is closed: the node has stopped.
        loop.call_soon_threadsafe(callback)


def _as_member(removed: NodeRemovedError, config: "NodeConfig") -> NodeRemovedError:
    """The directory of member 0 has those of the others in it."""
    if config.public_listen is None:
        return removed
    when = "" if config.member else " when all members of this machine have been removed"
    return NodeRemovedError(
        f"this member was removed from its cluster. {config.data_dir} can be deleted{when}"
    )


def say_why_it_ends(error: Exception, config: "NodeConfig") -> None:
    if is_json():
        logger.critical("%s", error)
    else:
        member = "" if config.public_listen is None else f"member {config.member}: "
        _say(sys.stderr, f"flo node: {member}{error}")


def _say(stream: TextIO, line: str) -> None:
    """Prints a line. If the output is on a full disk, the line is lost, but the node continues."""
    with suppress(OSError):
        print(escaped(line, keep="\n"), file=stream, flush=True)
