"""Runs the nodes of a local cluster as processes."""

import json
import os
import re
import shlex
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from flo._util.processes import describe_exit
from flo.cli.common.node_process import EXIT_WITH_PARENT, READY_LINE, NodeProcess, flo_program
from flo.cli.up.ports import HOST, IRONFLOW_PORT_DISTANCE, PEER_PORT_DISTANCE, is_free

if TYPE_CHECKING:
    import asyncio

_PREFIX = re.compile(r"flo node: |\d{4}-\S+Z [A-Z]+ ")
"""What a node writes before a message: its name, or time and level."""
_LOG_END_BYTES = 4096


def node_program() -> tuple[str, ...]:
    """The command that starts a node with this program's own modules."""
    return (*flo_program(), "node", EXIT_WITH_PARENT)


class LocalNodeProcess(NodeProcess):
    """One node: its process and its log."""

    def __init__(self, node_id: int, base_port: int, data_dir: Path) -> None:
        super().__init__()
        self.node_id = node_id
        self.port = base_port + node_id - 1
        self.peer_port = self.port + PEER_PORT_DISTANCE
        self.ironflow_port = self.port + IRONFLOW_PORT_DISTANCE
        self.serves_ironflow = True
        """False if that port was taken at the start, which the node bears."""
        self.data_dir = data_dir / f"node-{node_id}"
        self.log = data_dir / f"node-{node_id}.log"
        self._arguments: tuple[str, ...] = ()

    @property
    def address(self) -> str:
        """The address for clients."""
        return f"{HOST}:{self.port}"

    @property
    def peer_address(self) -> str:
        """The address for other nodes."""
        return f"{HOST}:{self.peer_port}"

    async def start(
        self, arguments: Sequence[str], *, program: tuple[str, ...] | None = None
    ) -> None:
        """Starts the process. The node ends when this process does."""
        self.serves_ironflow = is_free(self.ironflow_port)
        self._arguments = (
            *("--id", str(self.node_id), "--data-dir", str(self.data_dir.absolute())),
            *("--listen", self.address, "--peer-listen", self.peer_address),
            *("--ironflow-port", str(self.ironflow_port)),
            *arguments,
        )
        with self.log.open("ab") as log:
            await self.spawn((*(program or node_program()), *self._arguments), log)

    @property
    def command(self) -> str:
        """The command that starts this node again in another terminal."""
        return shlex.join(("flo", "node", *self._arguments))

    async def watch(self, news: "asyncio.Queue[LocalNodeProcess]") -> None:
        """Copies the node's output to its log, and reports when it is ready and when it ends."""
        with self.log.open("ab", buffering=0) as log:
            async for line in self.lines():
                with suppress(OSError):  # The disk may be full.
                    log.write(line)
                if line.startswith(READY_LINE):
                    news.put_nowait(self)
        news.put_nowait(self)

    def obituary(self) -> str:
        """Describes how the node ended, with the last line of its output."""
        code = self.exit_code
        last = "" if code < 0 else f": {self._last_words()}"
        return f"node {self.node_id} {describe_exit(code)}{last} (see {self.log})"

    def _last_words(self) -> str:
        with self.log.open("rb") as log:
            log.seek(max(0, log.seek(0, os.SEEK_END) - _LOG_END_BYTES))
            lines = log.read().decode(errors="replace").splitlines()
        if not lines:
            return "the node logged no message"
        with suppress(ValueError, LookupError, TypeError):  # Unless the log is JSON.
            return str(json.loads(lines[-1])["message"]).splitlines()[-1]
        return _PREFIX.sub("", lines[-1].lstrip(), count=1)
