"""Memory limits for nodes, which include their page cache. No existing cgroup is changed."""

import os
from collections.abc import Generator, Iterable
from contextlib import ExitStack, contextmanager
from pathlib import Path

_MOUNT = Path("/sys/fs/cgroup")
_LIMIT_FILES = ("memory.max", "memory.limit_in_bytes")
"""Of cgroup v2 and v1."""


def own_cgroup() -> Path:
    """The memory cgroup of this process. Raises OSError."""
    rows = [line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines()]
    paths = {name: path.lstrip("/") for _, names, path in rows for name in names.split(",")}
    return _MOUNT / "memory" / paths["memory"] if "memory" in paths else _MOUNT / paths.get("", "")


@contextmanager
def memory_limits(
    parent: Path, nodes: Iterable[int], nbytes: int
) -> Generator[dict[int, tuple[str, ...]]]:
    """For each node, the words that run a command in a new child of `parent`. The commands must
    end within the block. Raises OSError."""
    with ExitStack() as stack:
        prefixes: dict[int, tuple[str, ...]] = {}
        for node in nodes:
            child = parent / f"flo-bench-{os.getpid()}-{node}"
            child.mkdir()
            stack.callback(child.rmdir)
            limits = [child / name for name in _LIMIT_FILES if (child / name).exists()]
            if not limits:
                raise OSError(f"child cgroups of {parent} have no memory controller")
            limits[0].write_text(str(nbytes))
            prefixes[node] = ("sh", "-c", 'echo $$ >"$0" && exec "$@"', str(child / "cgroup.procs"))
        yield prefixes
