"""The settings of an application, and its records, which are files and not keys.

A round raises AssertionError for what must never happen, and any other error for what a lost
connection may cause.
"""

import asyncio
import os
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import cache
from pathlib import Path

HOST = "127.0.0.1"
PORTS = [int(port) for port in os.environ["APP_PORTS"].split()]
"""Two, so that producers and workers, or rivals for a lock, meet through different nodes."""
URLS = [f"redis://{HOST}:{port}" for port in PORTS]
URL = URLS[0]
RECORDS = Path(os.environ["APP_RECORDS"])
PATIENCE_S = int(os.environ["APP_PATIENCE_S"])
"""For a result, and until a lock or an unacknowledged message is given to another."""
PATIENT = {"socket_timeout": None}
"""redis-py 8 gives up after 5 s, also in a blocking pop, and a machine may stand still so long."""
DELAY_S = 1
POLL_S = 0.1
_loop_lock = threading.Lock()


def record(name, what, text=""):
    # One write with O_APPEND, so the lines of all processes are whole and in the order of time.
    with (RECORDS / f"{name}.records").open("ab", buffering=0) as file:
        file.write(f"{what} {' '.join(str(text).split())}\n".encode())


def run(job):
    """The body of every task. `job` is a round's name and an id; the result is made from it."""
    name, _, number = job.partition("/")
    record(name, "done", number)
    return job.upper()


def accepted(*jobs):
    """The library has taken them without an error, so each must run."""
    for job in jobs:
        name, _, number = job.partition("/")
        record(name, "due", number)


def is_done(job):
    name, _, number = job.partition("/")
    return f"done {number}\n" in (RECORDS / f"{name}.records").read_text()


def counted(name, value):
    """A counter has returned `value`: every number must be returned once."""
    record(name, "done", value)
    record(name, "due", max(value - 1, 1))


@contextmanager
def alone(name):
    """What a lock protects."""
    record(name, "enter")
    try:
        yield
    finally:
        record(name, "leave")


def eventually(read):
    deadline = time.monotonic() + PATIENCE_S
    while not (value := read()):
        if time.monotonic() > deadline:
            raise TimeoutError("no result")
        time.sleep(POLL_S)
    return value


def together(function, rivals):
    """Calls it for all rivals at once; the results."""
    with ThreadPoolExecutor(len(rivals)) as pool:
        return list(pool.map(function, rivals))


@cache
def event_loop():
    loop = asyncio.new_event_loop()
    threading.Thread(target=loop.run_forever, daemon=True).start()
    return loop


def wait(coroutine):
    with _loop_lock:  # With `cache` alone, two threads can each create a loop.
        loop = event_loop()
    return asyncio.run_coroutine_threadsafe(coroutine, loop).result()
