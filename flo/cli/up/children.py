"""Runs the nodes of a local cluster as processes."""

import asyncio
import json
import os
import re
import shlex
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from flo.cli.common.processes import describe_exit, module_command
from flo.cli.node import STOP_TIMEOUT_S
from flo.cli.up.ports import HOST, IRONFLOW_PORT_DISTANCE, PEER_PORT_DISTANCE, is_free

_READY_LINE = b"flo node ready"
_PREFIX = re.compile(r"flo node: |\d{4}-\S+Z [A-Z]+ ")
"""What a node writes before a message: its name, or time and level."""
_LOG_END_BYTES = 4096


def node_program() -> tuple[str, ...]:
    """The command that starts a node with this program's own modules."""
    return (*module_command("flo.cli"), "node", "--exit-with-parent")


class Child:
    """One node: its process and its log."""

    def __init__(self, node_id: int, base_port: int, data_dir: Path) -> None:
        self.node_id = node_id
        self.port = base_port + node_id - 1
        self.peer_port = self.port + PEER_PORT_DISTANCE
        self.ironflow_port = self.port + IRONFLOW_PORT_DISTANCE
        self.serves_ironflow = True
        """False if that port was taken at the start, which the node bears."""
        self.data_dir = data_dir / f"node-{node_id}"
        self.log = data_dir / f"node-{node_id}.log"
        self.ready = False
        self.process: asyncio.subprocess.Process | None = None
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
            self.process = await asyncio.create_subprocess_exec(
                *(program or node_program()),
                *self._arguments,
                stdin=asyncio.subprocess.PIPE,
                stdout=asyncio.subprocess.PIPE,
                stderr=log,
                # Ctrl-C must only reach this process, which then stops the nodes.
                start_new_session=True,
            )

    @property
    def command(self) -> str:
        """The command that starts this node again in another terminal."""
        return shlex.join(("flo", "node", *self._arguments))

    @property
    def pid(self) -> int:
        """The id of the process, even after it has ended."""
        return self._started().pid

    @property
    def ended(self) -> bool:
        """Whether the process has ended."""
        return self.process is not None and self.process.returncode is not None

    async def watch(self, news: "asyncio.Queue[Child]") -> None:
        """Copies the node's output to its log, and reports when it is ready and when it ends."""
        process = self._started()
        assert process.stdout is not None, "stdout is a pipe"
        with self.log.open("ab", buffering=0) as log:
            while line := await process.stdout.readline():
                with suppress(OSError):  # The disk may be full.
                    log.write(line)
                if line.startswith(_READY_LINE):
                    self.ready = True
                    news.put_nowait(self)
        await process.wait()
        news.put_nowait(self)

    async def stop(self) -> None:
        """Sends SIGTERM, and SIGKILL after a timeout."""
        process = self._started()
        with suppress(ProcessLookupError):
            process.terminate()
            try:
                async with asyncio.timeout(STOP_TIMEOUT_S):
                    await process.wait()
            except TimeoutError:
                process.kill()
        await process.wait()

    def kill(self) -> None:
        """Sends SIGKILL."""
        with suppress(ProcessLookupError):
            self._started().kill()

    def obituary(self) -> str:
        """Describes how the node ended, with the last line of its output."""
        code = self._started().returncode
        assert code is not None, "the node has ended"
        last = "" if code < 0 else f": {self._last_words()}"
        return f"node {self.node_id} {describe_exit(code)}{last} (see {self.log})"

    def _last_words(self) -> str:
        with self.log.open("rb") as log:
            log.seek(max(0, log.seek(0, os.SEEK_END) - _LOG_END_BYTES))
            lines = log.read().decode(errors="replace").splitlines()
        if not lines:
            return "it said nothing"
        with suppress(ValueError, LookupError, TypeError):  # Unless the log is JSON.
            return str(json.loads(lines[-1])["message"]).splitlines()[-1]
        return _PREFIX.sub("", lines[-1].lstrip(), count=1)

    def _started(self) -> asyncio.subprocess.Process:
        assert self.process is not None, "start comes first"
        return self.process
