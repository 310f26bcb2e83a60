"""Reads the files of a running process, which may rename or delete one after it was listed."""

from contextlib import suppress


def read_each(paths, read):
    """The result of `read`, such as `Path.stat`, by path, for the files that still exist."""
    found = {}
    for path in paths:
        with suppress(FileNotFoundError):
            found[path] = read(path)
    return found
