"""Reads `guarantees.toml`, the table from each published guarantee to its tests."""

import re
import tomllib
from fnmatch import fnmatchcase
from functools import cache
from pathlib import Path

from tests.support.file_tables import TESTS

TABLE = tomllib.loads(Path(__file__).with_suffix(".toml").read_text())
PATTERNS = sorted({each for row in TABLE["guarantee"] for each in row["tests"]})


def file_of(pattern):
    return TESTS / pattern.partition("::")[0]


@cache
def patterns_in(path):
    return [each for each in PATTERNS if file_of(each) == path]


def matches(pattern, node_id):
    """Whether a pattern names this test case, or its function, class or file."""
    glob = "tests/" + pattern.replace("[", "[[]")
    return any(fnmatchcase(node_id, glob + rest) for rest in ("", "::*", "[[]*"))


def is_in_table(item):
    return any(matches(each, item.nodeid) for each in patterns_in(item.path))


def sentences_of(markdown):
    """The sentences and table rows of a text, without emphasis, link targets and headings."""
    text = re.sub(r"(?ms)^```.*?^```", "", markdown)
    text = re.sub(r"(?m)^#.*|^\|.*\n\|[-:|]+$|\*\*", "", text)
    text = re.sub(r"\[([^]]*)\]\([^)]*\)", r"\1", text)
    for block in re.split(r"\n\n|\n- |\n(?=\|)", text):
        if line := " ".join(block.split()).removeprefix("- "):
            yield from [line] if line.startswith("|") else re.split(r"(?<=\.) ", line)
