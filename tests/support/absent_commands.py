"""The Redis commands that the manual lists as absent."""

import re
from pathlib import Path

_PAGE = Path(__file__).parents[2] / "docs" / "compatibility" / "redis.md"


def _named() -> list[tuple[str, str]]:
    section = _PAGE.read_text().partition("## What is absent")[2].partition("\n## ")[0]
    rows = "".join(line for line in section.splitlines() if line.startswith("|"))
    return re.findall(r"(except )?`(.+?)`", rows)


ABSENT = {name.lower().replace(" ", "|") for is_served, name in _named() if not is_served}
EXCEPTIONS = {name.lower().replace(" ", "|") for is_served, name in _named() if is_served}
"""Served subcommands of those."""


def is_absent(name: str) -> bool:
    return name not in EXCEPTIONS and not ABSENT.isdisjoint((name, name.partition("|")[0]))
