"""What runs in the child processes of a campaign. The fork server imports this module, so that a
child starts within milliseconds."""

import asyncio
import faulthandler
import gc
import logging
import multiprocessing
import os
import resource
import runpy
import signal
import sys
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import uvloop

from bench.installation import NODE_PYTHON
from cluster import Node, NodeConfig
from cluster.config.limits import Limits
from cluster.errors import NodeFailedError, StartError
from cluster.membership import mark_gossip
from cluster.process import EXIT_FAILED
from cluster.storage.wal_config import WalConfig

_LIMITS = Limits(
    value_bytes_max=16 << 10, batch_bytes_max=16 << 10, log_bytes_max=192 << 10, takeover_wait_s=0.5
)
_WAL = WalConfig(segment_bytes=64 << 10, batch_bytes_max=48 << 10, groups_max=8)
"""So small that a trial has several segments, and entries that only a state still has."""


def run(log: Path, function: Callable[[Any], None], argument: object) -> None:
    """The main function of every child."""
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    with log.open("ab") as file:
        os.dup2(file.fileno(), 1)
        os.dup2(file.fileno(), 2)
    faulthandler.enable()
    gc.freeze()  # A collection would copy every page of the fork server.
    function(argument)


def call_flo(arguments: Sequence[str]) -> None:
    """As `python -m flo.cli`, in this process."""
    sys.argv[1:] = arguments
    runpy.run_module("flo.cli", run_name="__main__")


def run_in(directory: Path, function: Callable[[Any], None], argument: object) -> None:
    os.chdir(directory)
    function(argument)


def exec_flo(arguments: Sequence[str]) -> None:
    python = os.environ.get(NODE_PYTHON, sys.executable)
    os.execv(python, [python, "-P", "-m", "flo.cli", *arguments])


def embed_node(settings: dict[str, Any]) -> None:
    """Runs a `Node` until SIGTERM or the end of the campaign."""
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(message)s")
    settings = {"limits": _LIMITS, "wal": _WAL, **settings}
    try:
        uvloop.run(_serve(NodeConfig(**settings)))
    except (StartError, NodeFailedError) as error:
        print(error, file=sys.stderr)
        sys.exit(EXIT_FAILED)


def embed_clone(settings: dict[str, Any]) -> None:
    """As `embed_node`, but a copied directory votes after 1 s without all its peers, not 30 s."""
    vars(mark_gossip)["COPY_WAIT_S"] = 1.0
    embed_node(settings)


async def _serve(config: NodeConfig) -> None:
    loop, parent = asyncio.get_running_loop(), multiprocessing.parent_process()
    assert parent is not None
    loop.add_reader(parent.sentinel, os._exit, 1)
    async with Node(config) as node:
        failure = asyncio.create_task(node.wait_failed())
        loop.add_signal_handler(signal.SIGTERM, failure.cancel)
        await asyncio.wait([failure])
        if not failure.cancelled():
            failure.result()
