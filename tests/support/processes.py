"""The child processes of tests."""

from contextlib import suppress
from pathlib import Path


def children_of(pid):
    """The pids of a node's engine processes."""
    found = []
    for path in Path("/proc").glob("[0-9]*/stat"):
        with suppress(OSError):
            if int(path.read_text().rpartition(")")[2].split()[1]) == pid:
                found += [int(path.parent.name)] * (
                    b"m.main" in (path.parent / "cmdline").read_bytes()
                )
    return found
