"""The processes that a process has started, directly or not. Windows has no support."""

import os
import signal
import subprocess
import sys
import time
from collections import defaultdict
from contextlib import suppress
from pathlib import Path

from flo._util.system import IS_POSIX

_ROUNDS_MAX = 100
_PS_TIMEOUT_S = 5.0
_PARENT_AT, _START_AT = 1, 19
"""Among the fields of `/proc/<pid>/stat` behind the program's name."""


def kill_descendants(root: int) -> None:
    """`root` must be this process, or its child. All are stopped first, so that none starts
    another one unseen, or leaves one to `init`."""
    if not IS_POSIX:
        return
    found: set[int] = set()
    if root != os.getpid():
        _signal(root, signal.SIGSTOP)
    for _ in range(_ROUNDS_MAX):
        if not (new := _descendants(root) - found):
            break
        found |= new
        for pid in new:
            _signal(pid, signal.SIGSTOP)
    for pid in found:
        _signal(pid, signal.SIGKILL)


def age_s(pid: int) -> float | None:
    """How long a process has existed, give or take a tick. None unless Linux tells it."""
    if sys.platform == "linux" and (fields := _stat(pid)):
        started_s = int(fields[_START_AT]) / os.sysconf("SC_CLK_TCK")
        return time.clock_gettime(time.CLOCK_BOOTTIME) - started_s
    return None


def _signal(pid: int, number: int) -> None:
    with suppress(ProcessLookupError, PermissionError):
        os.kill(pid, number)


def _descendants(root: int) -> set[int]:
    children: defaultdict[int, list[int]] = defaultdict(list)
    for pid, parent in (
        _parents_by_proc() if sys.platform == "linux" else _parents_by_ps()
    ).items():
        children[parent].append(pid)
    found = [root]
    for pid in found:
        found += children.pop(pid, ())
    return set(found) - {root}


def _stat(pid: int) -> list[bytes]:
    try:
        return Path(f"/proc/{pid}/stat").read_bytes().rpartition(b") ")[2].split()
    except OSError:
        return []


def _parents_by_proc() -> dict[int, int]:
    pids = [int(each.name) for each in Path("/proc").glob("[0-9]*")]
    return {pid: int(fields[_PARENT_AT]) for pid in pids if (fields := _stat(pid))}


def _parents_by_ps() -> dict[int, int]:
    command = ("ps", "-A", "-o", "pid=", "-o", "ppid=")
    try:
        with subprocess.Popen(command, stdout=subprocess.PIPE) as ps:
            numbers = [int(each) for each in ps.communicate(timeout=_PS_TIMEOUT_S)[0].split()]
    except (OSError, subprocess.TimeoutExpired):
        return {}
    parents = dict(zip(numbers[::2], numbers[1::2], strict=True))
    parents.pop(ps.pid, None)
    return parents
