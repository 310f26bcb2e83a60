"""The directory of one measurement: its origin, and a result file for each finished part."""

import json
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import cast

from bench.performance.origin import Origin, RefusedError
from bench.performance.parts import Part, Row
from bench.scenarios.results import load


class Store:
    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self._origin = directory / "origin.json"

    def origin(self) -> Origin:
        return cast(Origin, json.loads(self._origin.read_text()))

    def claim(self, origin: Origin) -> None:
        """Raises RefusedError if the directory has results of another origin."""
        if not self._origin.exists():
            self.directory.mkdir(parents=True, exist_ok=True)
            if any(self.directory.iterdir()):
                raise RefusedError(f"{self.directory} has other files: pass another --results")
            self._origin.write_text(json.dumps(origin, indent=1) + "\n")
        stored = dict(self.origin())
        for name, value in origin.items():
            if stored[name] != value:
                raise RefusedError(
                    f"the results in {self.directory} have {name} {stored[name]}, but this run has "
                    f"{value}: delete that directory, or pass another --results"
                )

    def pending(self, parts: Sequence[Part]) -> list[Part]:
        return [part for part in parts if not self._file(part).exists()]

    def add(self, part: Part, measure: Callable[[Path], bool]) -> bool:
        """Keeps the file that `measure` writes, if it succeeds and no row is missing."""
        # Benchmarks write their file after each row.
        unfinished = self._file(part).with_suffix(".unfinished")
        if not measure(unfinished) or not part.is_whole(_rows(unfinished)):
            return False
        unfinished.rename(self._file(part))
        return True

    def rows(self, part: Part) -> Sequence[Row]:
        """Raises ResultsError."""
        return _rows(self._file(part))

    def settings(self, part: Part) -> Row:
        return load(self._file(part))["header"]["settings"]

    def _file(self, part: Part) -> Path:
        return self.directory / f"{part.name}.json"


def _rows(path: Path) -> Sequence[Row]:
    return cast("Sequence[Row]", load(path)["rows"])
