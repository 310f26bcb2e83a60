"""The child processes of tests."""

import os
import sys
from contextlib import suppress
from pathlib import Path

import pytest


def child_environment(**variables):
    """The tests' environment plus `variables`, without Flo's settings, and with Python's output
    buffered as it is for users."""
    return {
        name: value
        for name, value in os.environ.items()
        if not name.startswith("FLO_") and name != "PYTHONUNBUFFERED"
    } | variables


def children_of(pid):
    """The pids of a node's engine processes."""
    if sys.platform != "linux":
        pytest.skip("needs Linux")
    found = []
    for path in Path("/proc").glob("[0-9]*/stat"):
        with suppress(OSError):
            if int(path.read_text().rpartition(")")[2].split()[1]) == pid:
                found += [int(path.parent.name)] * (
                    b"m.main" in (path.parent / "cmdline").read_bytes()
                )
    return found
