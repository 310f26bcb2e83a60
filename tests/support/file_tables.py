"""Tables that choose test files, for tiers and shards.

A table has, by folder, patterns for the names of files without `test_` and `.py`. A pattern that
begins with `-` leaves files out. A subfolder without a row has that of its parent only if that
row is `**`.
"""

from fnmatch import fnmatchcase
from pathlib import Path

TESTS = Path(__file__).parents[1]


def has_file(table, path):
    folder, *above = (each.as_posix() for each in path.relative_to(TESTS).parents)
    if folder not in table:
        return any(table.get(each) == "**" for each in above)
    name = path.stem.removeprefix("test_")
    matches = [each for each in table[folder].split() if fnmatchcase(name, each.lstrip("-"))]
    return bool(matches) and not any(each.startswith("-") for each in matches)
