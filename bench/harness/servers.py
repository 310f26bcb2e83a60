"""Runs the server processes of a peer in a temporary directory, which is removed afterwards."""

import os
import shutil
import signal
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from types import TracebackType
from typing import NamedTuple, Self

_CLOCK_TICKS = os.sysconf("SC_CLK_TCK")
_START_S = 90.0
_END_S = 15.0
_LOG_TAIL = 600


class StartError(RuntimeError):
    """A server did not start; the message has the end of its log."""


class _Process(NamedTuple):
    """A process from /proc. Process ids are reused, but not with the same start time."""

    pid: int
    parent: int
    cpu_ticks: int
    """Includes its children that have ended."""
    started: int
    zombie: bool


class ServerProcesses:
    """Starts and ends server processes; a context manager that leaves nothing behind."""

    def __init__(self, name: str, parent_dir: Path | None = None) -> None:
        self.directory = Path(tempfile.mkdtemp(prefix=f"bench-{name}-", dir=parent_dir))
        self._running: dict[str, subprocess.Popen[bytes]] = {}
        self._killed: set[str] = set()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        try:
            self.end()
        finally:
            shutil.rmtree(self.directory, ignore_errors=True)

    def start(self, label: str, *command: str, user: str | None = None) -> int:
        """Starts a process in our directory, with its output in `LABEL.log`; returns its id."""
        with self._log(label).open("ab") as log:
            process = subprocess.Popen(
                command,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                cwd=self.directory,
                user=user,
            )
        self._running[label] = process
        self._killed.discard(label)
        return process.pid

    def wait_for_port(self, label: str, port: int) -> None:
        """Waits until the port is open. Raises StartError if the process ends, or after a
        timeout."""
        self._wait_for(label, lambda: _listens(port))

    def wait_for_text(self, label: str, text: str) -> None:
        """Waits until the process has written the text. Raises as `wait_for_port` does."""
        self._wait_for(label, lambda: text.encode() in self._log(label).read_bytes())

    def finish(self, label: str, send: signal.Signals | None = None) -> None:
        """Waits for the end of a process, after a signal if one is given. Raises RuntimeError if it
        fails or does not end."""
        process = self._running[label]
        if send is not None:
            process.send_signal(send)
        with suppress(subprocess.TimeoutExpired):
            process.wait(_START_S)
        if process.returncode != 0:
            raise RuntimeError(f"{label} failed or timed out: {self.log_tail(label)}")
        del self._running[label]

    def kill(self, label: str) -> None:
        """kill -9, without waiting for the end."""
        self._killed.add(label)
        self._running[label].kill()

    def has_ended(self, label: str) -> bool:
        return self._running[label].poll() is not None

    def check_running(self) -> None:
        """Raises RuntimeError if a process has ended, other than by `kill`."""
        for label, process in self._running.items():
            if label not in self._killed and process.poll() is not None:
                raise RuntimeError(f"{label} exited unexpectedly: {self.log_tail(label)}")

    def _wait_for(self, label: str, is_ready: Callable[[], bool]) -> None:
        deadline = time.monotonic() + _START_S
        while not is_ready():
            if time.monotonic() > deadline or self._running[label].poll() is not None:
                raise StartError(f"{label} did not start: {self.log_tail(label)}")
            time.sleep(0.05)

    def log_tail(self, label: str) -> str:
        """The end of what it wrote."""
        return self._log(label).read_text(errors="replace")[-_LOG_TAIL:].strip()

    def end(self) -> None:
        """Kills all processes and their children; their data is not needed any more."""
        family = list(_family(self.pids()))
        for process in self._running.values():
            process.kill()
            process.wait()
        self._running.clear()
        deadline = time.monotonic() + _END_S
        while left := [each for each in family if _lives(each)]:
            for each in left:
                _send(each.pid, signal.SIGKILL)
            if time.monotonic() > deadline:
                raise TimeoutError(f"these processes did not exit: {[each.pid for each in left]}")
            time.sleep(0.01)

    def pids(self) -> list[int]:
        """The ids of the processes that `start` has started."""
        return [process.pid for process in self._running.values()]

    def cpu_seconds(self) -> float:
        """User and system CPU time of all processes and their children so far."""
        return sum(process.cpu_ticks for process in _family(self.pids())) / _CLOCK_TICKS

    def _log(self, label: str) -> Path:
        return self.directory / f"{label}.log"


class ProcessTree:
    """Some processes with the descendants that they have now. No method searches /proc again."""

    def __init__(self, roots: list[int]) -> None:
        self._members = list(_family(roots))

    def suspend(self) -> None:
        self._send(signal.SIGSTOP)

    def resume(self) -> None:
        self._send(signal.SIGCONT)

    def cpu_seconds(self) -> float:
        """User and system CPU time so far. It also forgets the members that have ended."""
        seen = [(each, _look(each.pid)) for each in self._members]
        self._members = [now for each, now in seen if now and now.started == each.started]
        return sum(process.cpu_ticks for process in self._members) / _CLOCK_TICKS

    def _send(self, number: signal.Signals) -> None:
        for process in self._members:
            _send(process.pid, number)


def children_of(parents: list[int]) -> dict[int, float]:
    """The processes that these have started, each with its CPU seconds so far."""
    children = [each for each in _family(parents) if each.pid not in parents and not each.zombie]
    return {each.pid: each.cpu_ticks / _CLOCK_TICKS for each in children}


def cpu_seconds_of(pid: int) -> float:
    """Without the children that still run; 0 when the process has ended."""
    process = _look(pid)
    return process.cpu_ticks / _CLOCK_TICKS if process else 0.0


def _family(roots: list[int]) -> Iterator[_Process]:
    """These processes, their children, and theirs."""
    everybody = [process for process in map(_look, _pids()) if process is not None]
    children: dict[int, list[_Process]] = {}
    for process in everybody:
        children.setdefault(process.parent, []).append(process)
    waiting = [process for process in everybody if process.pid in roots]
    while waiting:
        process = waiting.pop()
        yield process
        waiting += children.get(process.pid, [])


def _pids() -> Iterator[int]:
    return (int(path.name) for path in Path("/proc").iterdir() if path.name.isdigit())


def _look(pid: int) -> _Process | None:
    """None when it has ended."""
    try:
        text = Path(f"/proc/{pid}/stat").read_text()
    except (FileNotFoundError, ProcessLookupError):
        return None
    fields = text.rpartition(")")[2].split()
    return _Process(
        pid, int(fields[1]), sum(map(int, fields[11:15])), int(fields[19]), fields[0] == "Z"
    )


def _lives(process: _Process) -> bool:
    now = _look(process.pid)
    return now is not None and now.started == process.started and not now.zombie


def _send(pid: int, number: signal.Signals) -> None:
    try:
        os.kill(pid, number)
    except ProcessLookupError:
        return


def _listens(port: int) -> bool:
    try:
        socket.create_connection(("127.0.0.1", port), timeout=0.5).close()
    except OSError:
        return False
    return True
