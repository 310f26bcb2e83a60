"""One file to which all processes append. A line outlasts a kill, and the order is that of time."""

import json
import os
import time
from pathlib import Path

from tests.histories.ironflow import Line


class Ledger:
    def __init__(self, directory: Path, process: str = "") -> None:
        self.path = directory / "ledger.jsonl"
        self.path.touch()
        self._process = process
        self._lines: list[Line] = []
        self._offset = 0

    def write(self, line: Line) -> None:
        text = json.dumps(line._replace(process=self._process, at=time.monotonic()))
        file = os.open(self.path, os.O_WRONLY | os.O_APPEND)
        try:
            # A kill may cut a write at the border of a page: the next line begins anew.
            os.write(file, f"\n{text}\t\n".encode())
        finally:
            os.close(file)

    def read(self) -> list[Line]:
        """All whole lines so far."""
        with self.path.open("rb") as file:
            file.seek(self._offset)
            whole, end, _ = file.read().rpartition(b"\t\n")
        self._offset += len(whole + end)
        texts = (whole + end).split(b"\n")
        self._lines += [Line(*json.loads(each)) for each in texts if each.endswith(b"\t")]
        return self._lines
