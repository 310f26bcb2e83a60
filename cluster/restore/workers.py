"""Runs tasks in child processes, which end with this one. As a program, it is such a child.

They are new interpreters, since an LMDB environment must not be used after a fork. Unlike those of
`multiprocessing`, they do not import the main module, and need no process beside them.
"""

import errno
import os
import signal
import subprocess
import sys
from collections.abc import Callable, Sequence
from contextlib import ExitStack, suppress
from multiprocessing.connection import Connection, Pipe, wait
from threading import Thread
from typing import TypeVar

from flo._backup.files import Advance, BackupError
from flo._util.server_check import server_path
from flo._util.system import die_with_parent

_T = TypeVar("_T")
_PROGRESS, _RESULT, _ERROR = range(3)
_LAUNCH = (
    "import runpy, sys; sys.path[:] = sys.argv[2:];"
    " runpy.run_module(sys.argv[1], run_name='__main__')"
)
_DEFAULT_MAX = 8
_BYTES_LEAST = 16 << 20
"""With a smaller share of the states, starting a process takes about as long as it saves."""


def default_count(state_bytes: int) -> int:
    affinity = getattr(os, "sched_getaffinity", None)
    cores = len(affinity(0)) if affinity else os.cpu_count() or 1
    return max(1, min(cores, _DEFAULT_MAX, state_bytes // _BYTES_LEAST))


def run_all(tasks: Sequence[Callable[[Advance], _T]], advance: Advance) -> list[_T]:
    """Runs each task in its own process, and returns their results in order. Both get pickled.

    Raises the first BackupError or OSError of a task, and ChildProcessError if a process fails in
    another way. No process outlives the call.
    """
    with ExitStack() as stack:
        workers = dict(_start(stack) for _ in tasks)
        for pipe, task in zip(workers, tasks, strict=True):
            with suppress(ConnectionError):  # Reading reports it.
                pipe.send(task)
        results: dict[Connection, _T] = {}
        while running := [pipe for pipe in workers if pipe not in results]:
            for pipe in filter(wait(running).__contains__, running):
                try:
                    kind, value = pipe.recv()
                except (EOFError, OSError):
                    raise _ended(workers[pipe]) from None
                if kind == _ERROR:
                    raise value
                if kind == _RESULT:
                    results[pipe] = value
                else:
                    advance(value)
        return [results[pipe] for pipe in workers]


def _start(stack: ExitStack) -> "tuple[Connection, subprocess.Popen[bytes]]":
    # The child inherits the mask, so Ctrl-C reaches only this process, and not during a start.
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, (signal.SIGINT,))
    try:
        ours, theirs = Pipe()
        stack.enter_context(ours)
        with theirs:
            process = subprocess.Popen(
                (sys.executable, "-P", "-c", _LAUNCH, __name__, *server_path()),
                stdin=theirs.fileno(),
                stdout=subprocess.DEVNULL,
            )
        stack.callback(process.wait)
        stack.callback(process.kill)
    except OSError as error:
        raise _failure(f"a worker process could not be started ({error.strerror})") from error
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)
    return ours, process


def _ended(process: "subprocess.Popen[bytes]") -> ChildProcessError:
    code = process.wait()
    how = f"was killed by signal {-code}" if code < 0 else f"ended with exit code {code}"
    cause = ", possibly for lack of memory" * (code == -signal.SIGKILL)
    return _failure(f"worker process {process.pid} {how}{cause}")


def _failure(what: str) -> ChildProcessError:
    advice = "Run the same command to resume, optionally with fewer --processes"
    return ChildProcessError(errno.ECHILD, f"{what}. {advice}")


def _serve(pipe: Connection) -> None:
    die_with_parent()
    task = pipe.recv()
    # For macOS, and for a parent that died while this process started.
    Thread(target=_exit_when_closed, args=(pipe,), daemon=True).start()
    try:
        pipe.send((_RESULT, task(lambda count: pipe.send((_PROGRESS, count)))))
    except (BackupError, OSError) as error:
        pipe.send((_ERROR, error))


def _exit_when_closed(pipe: Connection) -> None:
    pipe.poll(None)
    os._exit(1)


if __name__ == "__main__":
    with suppress(EOFError, ConnectionError):
        _serve(Connection(sys.stdin.fileno()))
