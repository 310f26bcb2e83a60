"""Checks all pages and rows of a state file that no store has open.

A node leaves large files to a child process, which runs `serve`: in a thread, the check would
compete with the event loop for the interpreter's lock.
"""

import json
import logging
import os
import select
import subprocess
import sys
from collections.abc import Callable
from contextlib import suppress
from itertools import islice
from pathlib import Path
from threading import Lock

from cluster.primitives.checking import checked_rows
from cluster.state.errors import CorruptState
from cluster.storage.lmdb_store import read_copy
from flo._util.server_check import server_path

logger = logging.getLogger("flo.snapshot")

SMALL_BYTES, SMALL_ROWS = 4 << 20, 5000
"""The size and row count up to which a state file is checked for corruption in the calling thread.
Larger files are checked in a child process."""
PAGE_SIZES = (4096, 8192, 16384, 32768)
META_FORMAT = bytes.fromhex("dec0efbe01000000")
_STEP_ROWS = 4096
_IDLE_S = 60.0
_LAUNCH = f"import sys; sys.path[:] = sys.argv[1:]; from {__name__} import serve; serve()"


def check_copy(path: Path, on_step: Callable[[], None] = lambda: None) -> None:
    """Checks all pages and rows of a state file, in the calling thread. Raises `CorruptState`."""
    _check_page_size(path)
    with read_copy(path) as txn:
        for _ in islice(checked_rows(txn), 0, None, _STEP_ROWS):
            on_step()


def _check_page_size(path: Path) -> None:
    """Validates the page size in the meta pages, since LMDB divides by it before any page is
    checked."""
    with path.open("rb") as file:
        head = file.read(max(PAGE_SIZES) + 64)
    if head[16:24] == META_FORMAT and sys.maxsize > 1 << 32:
        size = int.from_bytes(head[40:44], "little")
        if size not in PAGE_SIZES or head[size + 40 : size + 44] != head[40:44]:
            raise CorruptState("a meta page is damaged")


def _has_interpreter() -> bool:
    """Whether `sys.executable` is a Python interpreter. Under uWSGI and in a frozen program, it
    starts the application itself."""
    is_python = Path(sys.executable or "").name.lower().startswith("python")
    return is_python and not getattr(sys, "frozen", False)


class StateFileCopyVerifier:
    """Checks state files, large ones in a child process that starts on demand and exits after an
    idle minute."""

    def __init__(self) -> None:
        self._child: subprocess.Popen[bytes] | None = None
        self._lock = Lock()
        self._is_closed = False

    def check(self, path: Path) -> None:
        """Checks all pages and rows of a state file. Blocks; callable in any thread. Raises
        `CorruptState` and OSError."""
        _check_page_size(path)
        if path.stat().st_size <= SMALL_BYTES:
            with read_copy(path) as txn:
                if next(islice(checked_rows(txn), SMALL_ROWS, None), None) is None:
                    return
        if not _has_interpreter():
            check_copy(path, self._raise_if_closed)
            return
        with self._lock:
            # The first attempt may meet a child that has exited.
            answer = self._check_in_child(path) or self._check_in_child(path)
        if not answer:
            self._raise_if_closed()
            logger.warning(
                "no child process could check %s; checking it in this process, which is slower",
                path,
            )
            check_copy(path, self._raise_if_closed)
        elif damage := json.loads(answer):
            raise CorruptState(damage)

    def close(self) -> None:
        """Kills the child process. A running check ends with InterruptedError."""
        self._is_closed = True
        child = self._child
        if child is not None:
            child.kill()
        with self._lock:
            self._end_child()

    def _raise_if_closed(self) -> None:
        if self._is_closed:
            raise InterruptedError("the node is stopping")

    def _check_in_child(self, path: Path) -> bytes:
        """Has the child process check a file. Returns its JSON response line; empty if the child
        has failed."""
        answer = b""
        with suppress(OSError):
            self._raise_if_closed()
            child = self._child = self._child or subprocess.Popen(
                (sys.executable, "-P", "-c", _LAUNCH, *server_path()),
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                start_new_session=True,  # Ctrl-C is for the node.
            )
            self._raise_if_closed()
            assert child.stdin is not None
            assert child.stdout is not None
            os.write(child.stdin.fileno(), json.dumps(str(path.absolute())).encode() + b"\n")
            answer = child.stdout.readline()
        if answer.endswith(b'"\n'):
            return answer
        self._end_child()
        return b""

    def _end_child(self) -> None:
        child, self._child = self._child, None
        if child is not None:
            with child:
                child.kill()


def serve() -> None:
    """The child process's main loop: reads one path per line, and writes a description of the
    file's damage, or an empty string. Both are JSON."""
    while _has_input(_IDLE_S) and (line := sys.stdin.readline()):
        damage = ""
        try:
            check_copy(Path(json.loads(line)), _exit_without_parent)
        except CorruptState as error:
            damage = str(error)
        sys.stdout.write(json.dumps(damage) + "\n")
        sys.stdout.flush()


def _has_input(wait_s: float) -> bool:
    return bool(select.select([sys.stdin], [], [], wait_s)[0])


def _exit_without_parent() -> None:
    if _has_input(0):  # During a check, that is the end of the pipe.
        raise SystemExit
