"""What the Python programs share. They see only their library and the standard library.

A job is a number. What happens to it is appended to a file of that name, so the counts do not
depend on the server. `bullmq_program.cjs` does the same.
"""

import json
import os
import sys
import time
import traceback
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

MASTER = "mymaster"
RECORD_BYTES = 8
SCHEDULED_EVERY = 10
DUE_EVERY_S = 10
"""Scheduled jobs are due at multiples of this, so that many are due at once."""
_RETRY_S = 0.1


class ProgramArguments(NamedTuple):
    role: str
    """"add" adds the jobs from `first` to `end`, "work" runs jobs, "stall" takes up to `end` jobs
    and never finishes one."""
    sentinels: list[int]
    first: int = 0
    end: int = 0
    backlog: int = 0
    """How far adding may be ahead of the finished jobs."""
    schedules: bool = False


def assignment() -> ProgramArguments:
    return ProgramArguments(**json.loads(sys.argv[1]))


def record(what: str, job: int) -> None:
    with Path(what).open("ab", buffering=0) as file:
        file.write(b"%*d\n" % (RECORD_BYTES - 1, job))


def count_of(path: Path) -> int:
    return path.stat().st_size // RECORD_BYTES


def run(job: int) -> None:
    """The body of a job."""
    while assignment().role == "stall":
        time.sleep(1)
    record("done", job)


def add_jobs(given: ProgramArguments, add: Callable[[int, float | None], object]) -> None:
    """Calls `add` with each job and its due time, and again after an error."""
    for job in range(given.first, given.end):
        while job - given.first - count_of(Path("done")) > given.backlog:
            time.sleep(_RETRY_S)
        is_scheduled = given.schedules and job % SCHEDULED_EVERY == 0
        while True:
            try:
                add(job, (time.time() // DUE_EVERY_S + 1) * DUE_EVERY_S if is_scheduled else None)
            except Exception:  # Each library has its own errors.
                traceback.print_exc()
                time.sleep(_RETRY_S)
            else:
                record("accepted", job)
                break


def worker_name() -> str:
    return f"worker-{os.getpid()}"
