"""The wall clocks of nodes and their engines, which jump while the processes run."""

import mmap
import os
import time
from collections.abc import Iterable
from pathlib import Path

_SITE = Path(__file__).with_name("clock_site")


class Clocks:
    """Each node has a file with the offset of its clock, which outlasts its restarts."""

    def __init__(self, directory: Path, nodes: Iterable[int]) -> None:
        self._files = {node: directory.resolve() / f"clock-{node}" for node in nodes}
        self._offsets: dict[int, memoryview] = {}
        self.right_s = 0
        """How far a clock that is right is ahead of this machine's."""
        self.furthest_s = 0
        """The largest offset that a clock has had."""
        self.unsteady: list[tuple[float, float]] = []
        """From when to when, on the monotonic clock, some clock was wrong or all were set. The
        time of a partition may leap ahead within these spans; between them it is never fast."""
        directory.mkdir(parents=True, exist_ok=True)
        for node, path in self._files.items():
            path.write_bytes(bytes(8))
            with path.open("r+b") as file:
                self._offsets[node] = memoryview(mmap.mmap(file.fileno(), 8)).cast("q")

    def environment(self, node: int, given: dict[str, str]) -> dict[str, str]:
        path = os.pathsep.join((str(_SITE), given["PYTHONPATH"]))
        return {**given, "PYTHONPATH": path, "CHAOS_CLOCK": str(self._files[node])}

    def set(self, node: int, wrong_by_s: int) -> None:
        offset_s = self.right_s + wrong_by_s
        self.furthest_s = max(self.furthest_s, offset_s)
        self._offsets[node][0] = offset_s * 1_000_000_000

    def now_ms(self) -> int:
        """By a clock that is right."""
        return time.time_ns() // 1_000_000 + self.right_s * 1000

    def is_read_by(self, node: int, pid: int) -> bool:
        """Whether the process has mapped the node's file."""
        try:
            return str(self._files[node]) in Path(f"/proc/{pid}/maps").read_text()
        except OSError:
            return False
