"""Python imports this at its start. It shifts the wall clock by the nanoseconds in a file.

A node's engine inherits the environment, and so shares the clock. See `../clocks.py`.
"""

import mmap
import os
import time


def _shift(path: str) -> None:
    with open(path, "rb") as file:
        offset = memoryview(mmap.mmap(file.fileno(), 8, access=mmap.ACCESS_READ)).cast("q")
    real_ns = time.time_ns
    time.time_ns = lambda: real_ns() + offset[0]
    time.time = lambda: time.time_ns() / 1e9


_shift(os.environ["CHAOS_CLOCK"])
