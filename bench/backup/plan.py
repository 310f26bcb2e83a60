"""What is measured, and how it is shown."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import TypeAlias

from bench.backup.commands import Watched
from bench.progress import Progress

Row: TypeAlias = dict[str, object]

MEMORY = {
    "peak_mib": "peak MiB",
    "anonymous_mib": "anonymous",
    "mapped_mib": "mapped",
    "nodes_growth_mib": "nodes +MiB",
}
_NAME_WIDTH, _CELL_WIDTH = 24, 7


@dataclass(frozen=True)
class BackupPlan:
    keys: int = 1_000_000
    value_bytes: int = 100
    rate: int = 5_000
    repetitions: int = 3
    window_s: float = 6.0
    """Of each quiet window."""
    cuts: int = 30
    """Of `flo backup follow`, after its first."""
    repartition: bool = True


def memory_cells(watched: list[Watched]) -> Row:
    """The highest of these periods."""
    return {
        "peak_mib": round(max(each.command.peak for each in watched)) or None,
        "anonymous_mib": round(max(each.command.anonymous for each in watched)) or None,
        "mapped_mib": round(max(each.command.mapped for each in watched)) or None,
        "nodes_growth_mib": round(max(each.nodes_growth_mib for each in watched), 1),
    }


class Tables:
    """Prints each row when it is known, and keeps it. `steps` is the total of `progress`."""

    def __init__(self, steps: int) -> None:
        self.progress = Progress(steps)
        self.rows: list[Row] = []
        self._table = ""
        self._columns: Mapping[str, str] = {}

    def say(self, text: str) -> None:
        self.progress.clear()
        print(text, flush=True)

    def begin(self, table: str, columns: Mapping[str, str]) -> None:
        """`columns` has the title of each field."""
        self._table, self._columns = table, columns
        self.say("")
        self._print(table, columns)

    def add(self, name: str, cells: Row) -> None:
        self.rows.append({"table": self._table, "name": name, **cells})
        self._print(name, cells)

    def _print(self, name: str, cells: Mapping[str, object]) -> None:
        texts = [
            f"{'-' if cells[field] is None else cells[field]!s:>{max(_CELL_WIDTH, len(title))}}"
            for field, title in self._columns.items()
        ]
        self.say("  ".join([name.ljust(_NAME_WIDTH), *texts]))
