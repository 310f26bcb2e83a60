"""The memory that this process may have, and what it has."""

import asyncio
import ctypes
import gc
import mmap
import os
import time
from contextlib import suppress
from functools import cache, partial
from pathlib import Path

_RELEASE_SHARE = 0.001
"""The most of the CPU time that `release_regularly` takes."""


def memory_bytes(root: Path = Path("/")) -> int:
    """The machine's memory, or the lowest limit of this process's cgroups and their ancestors."""
    least = os.sysconf("SC_PHYS_PAGES") * mmap.PAGESIZE
    with suppress(OSError):
        for line in os.fsdecode((root / "proc/self/cgroup").read_bytes()).splitlines():
            _, controllers, path = line.split(":", 2)
            if controllers and "memory" not in controllers.split(","):
                continue
            names = ["memory.limit_in_bytes"] if controllers else ["memory.max", "memory.high"]
            own = Path(path.lstrip("/"))
            for file in [folder / name for folder in [own, *own.parents] for name in names]:
                with suppress(OSError, ValueError):  # No limit, or one outside this container.
                    limit = root / "sys/fs/cgroup" / controllers / file
                    least = min(least, int(limit.read_text()))
    return least


def anonymous_bytes() -> int:
    """Resident memory without the pages of files; 0 where the system does not tell."""
    with suppress(OSError):
        _, resident, of_files = Path("/proc/self/statm").read_text().split()[:3]
        return (int(resident) - int(of_files)) * mmap.PAGESIZE
    return 0


@cache
def _libc() -> ctypes.CDLL:
    return ctypes.CDLL(None)


def trim_heap() -> None:
    """Returns the free memory of glibc's heap to the system: Python's objects cannot reuse it."""
    with suppress(AttributeError, OSError):
        _libc().malloc_trim(ctypes.c_size_t(0))


def release_regularly(*, collects: bool, every_s: float = 60.0) -> None:
    """Trims the heap while the event loop runs, or it would stay as large as in the worst burst.

    Python starts a full garbage collection by the number of new objects, under a light load only
    after days. `collects` adds one each time, for a process that can afford the pause.
    """
    began = time.thread_time()
    if collects:
        gc.collect()
    trim_heap()
    pause_s = max(every_s, (time.thread_time() - began) / _RELEASE_SHARE)
    again = partial(release_regularly, collects=collects, every_s=every_s)
    asyncio.get_running_loop().call_later(pause_s, again)
