"""The wall clocks of nodes and their engines, which jump while the processes run."""

import math
import mmap
import os
import time
from collections.abc import Iterable
from pathlib import Path

_SITE = Path(__file__).with_name("clock_site")
_NS_PER_S = 1_000_000_000


class NodeClockOffsets:
    """Each node has a file with the offset of its clock, which outlasts its restarts."""

    def __init__(self, directory: Path, nodes: Iterable[int]) -> None:
        self._directory = directory.resolve()
        self._offsets: dict[int, memoryview] = {}
        self.right_s = 0
        """How far a clock that is right is ahead of this machine's."""
        self.furthest_s = 0
        """The largest offset that a clock has had."""
        self.unsteady: list[tuple[float, float]] = []
        """From when to when, on the monotonic clock, some clock was wrong or all were set. The
        time of a partition may leap ahead within these spans; between them it is never fast."""
        directory.mkdir(parents=True, exist_ok=True)
        for node in nodes:
            self.add(node)

    def add(self, node: int) -> None:
        """Gives a node a clock that is right."""
        self._file(node).write_bytes(bytes(8))
        with self._file(node).open("r+b") as file:
            self._offsets[node] = memoryview(mmap.mmap(file.fileno(), 8)).cast("q")
        self._offsets[node][0] = self.right_s * _NS_PER_S

    def forget(self, node: int) -> None:
        del self._offsets[node]
        self._file(node).unlink()

    def environment(self, node: int, given: dict[str, str]) -> dict[str, str]:
        path = os.pathsep.join((str(_SITE), given["PYTHONPATH"]))
        return {**given, "PYTHONPATH": path, "CHAOS_CLOCK": str(self._file(node))}

    def set(self, node: int, wrong_by_s: int) -> None:
        """Begins a span of `unsteady`, which has no end until `settle`."""
        if not self._is_unsteady:
            self.unsteady.append((time.monotonic(), math.inf))
        offset_s = self.right_s + wrong_by_s
        self.furthest_s = max(self.furthest_s, offset_s)
        self._offsets[node][0] = offset_s * _NS_PER_S

    def settle(self) -> None:
        """Ends the span if all clocks are right. Call it when every partition has a leader again:
        until then, an entry with a wrong time may still be committed."""
        are_right = all(each[0] == self.right_s * _NS_PER_S for each in self._offsets.values())
        if self._is_unsteady and are_right:
            self.unsteady[-1] = (self.unsteady[-1][0], time.monotonic())

    def now_ms(self) -> int:
        """By a clock that is right."""
        return time.time_ns() // 1_000_000 + self.right_s * 1000

    def is_read_by(self, node: int, pid: int) -> bool:
        """Whether the process has mapped the node's file."""
        try:
            return str(self._file(node)) in Path(f"/proc/{pid}/maps").read_text()
        except OSError:
            return False

    @property
    def _is_unsteady(self) -> bool:
        return bool(self.unsteady) and self.unsteady[-1][1] == math.inf

    def _file(self, node: int) -> Path:
        return self._directory / f"clock-{node}"
