"""The report of a run: a page, a picture, JSON, and a summary for the terminal."""

import json
from pathlib import Path

from bench.chaos.report.page import page_of
from bench.chaos.report.picture import alone
from bench.chaos.report.stored import JSON_FILE, document, read
from bench.chaos.report.terminal import summary
from bench.chaos.result import ChaosResult

__all__ = ["JSON_FILE", "PAGE_FILE", "PICTURE_FILE", "document", "read", "summary", "write"]

PAGE_FILE = "report.html"
PICTURE_FILE = "timeline.svg"


def write(result: ChaosResult, folder: Path) -> None:
    """The JSON comes first, as the other two can be drawn again from it."""
    folder.mkdir(parents=True, exist_ok=True)
    (folder / JSON_FILE).write_text(json.dumps(document(result)) + "\n", encoding="utf-8")
    (folder / PAGE_FILE).write_text(page_of(result), encoding="utf-8")
    (folder / PICTURE_FILE).write_text(alone(result), encoding="utf-8")
