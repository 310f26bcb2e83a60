"""Tables that a long run prints row by row."""

from collections.abc import Mapping
from typing import TypeAlias

from bench.harness.progress import ProgressLine

Row: TypeAlias = dict[str, object]

_NAME_WIDTH, _CELL_WIDTH = 24, 7


class TablePrinter:
    """Prints each row when it is known, and keeps it. `steps` is the total of `progress`."""

    def __init__(self, steps: int) -> None:
        self.progress = ProgressLine(steps)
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
