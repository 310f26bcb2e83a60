"""A node as a child process, for `flo up` and `flo node --processes`."""

import asyncio
import os
import signal
import time
from collections.abc import AsyncIterator, Sequence
from contextlib import suppress
from typing import IO

from flo._util.processes import STOP_TIMEOUT_S, module_command

READY_LINE = b"flo node ready"
EXIT_WITH_PARENT = "--exit-with-parent"
_STDIN = 0


class NodeProcess:
    """It may be started again when it has ended."""

    def __init__(self) -> None:
        self.ready = False
        self.process: asyncio.subprocess.Process | None = None

    async def spawn(self, arguments: Sequence[str], stderr: IO[bytes] | None = None) -> None:
        """Raises OSError. With `EXIT_WITH_PARENT`, the node ends when this process does."""
        self.ready = False
        self.process = await asyncio.create_subprocess_exec(
            *arguments,
            stdin=asyncio.subprocess.PIPE,
            stdout=asyncio.subprocess.PIPE,
            stderr=stderr,
            # Ctrl-C must only reach this process, which then stops the nodes.
            start_new_session=True,
        )

    @property
    def pid(self) -> int:
        """The id of the process, even after it has ended."""
        return self._started().pid

    @property
    def ended(self) -> bool:
        """Whether the process has ended."""
        return self.process is not None and self.process.returncode is not None

    @property
    def exit_code(self) -> int:
        """Negative for a signal."""
        code = self._started().returncode
        assert code is not None, "the node process has not exited yet"
        return code

    async def lines(self) -> AsyncIterator[bytes]:
        """What the node prints, until it has ended. Sets `ready`."""
        process = self._started()
        assert process.stdout is not None, "the node's stdout must be a pipe"
        while line := await process.stdout.readline():
            self.ready |= line.startswith(READY_LINE)
            yield line
        await process.wait()

    async def stop(self) -> None:
        """Sends SIGTERM, and SIGKILL after a timeout."""
        self.terminate()
        try:
            async with asyncio.timeout(STOP_TIMEOUT_S):
                await self._started().wait()
        except TimeoutError:
            self.kill()
            await self._started().wait()

    def terminate(self) -> None:
        """Sends SIGTERM, if it runs."""
        if self.process is not None:
            with suppress(ProcessLookupError):
                self.process.terminate()

    def kill(self) -> None:
        """Sends SIGKILL, if it runs."""
        if self.process is not None:
            with suppress(ProcessLookupError):
                self.process.kill()

    def _started(self) -> asyncio.subprocess.Process:
        assert self.process is not None, "the node process has not been started"
        return self.process


def flo_program() -> tuple[str, ...]:
    """The command `flo`, with this program's own modules."""
    return module_command("flo.cli")


def stop_at_end_of_input() -> None:
    """In a thread of the node: stops it when the process that started it has ended, which closes
    the pipe."""
    # Not sys.stdin: this thread would hold its lock forever, and the interpreter could not exit.
    while os.read(_STDIN, 4096):
        continue
    os.kill(os.getpid(), signal.SIGTERM)
    time.sleep(STOP_TIMEOUT_S)
    os.kill(os.getpid(), signal.SIGKILL)
