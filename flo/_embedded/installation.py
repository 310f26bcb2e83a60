"""Tells installations of Flo apart, also if they have the same version number."""

import os
from contextlib import suppress
from functools import cache
from pathlib import Path
from zlib import crc32


def current_fingerprint() -> int:
    """A checksum of the paths, sizes and times of the installed modules."""
    found = []
    for package in ("flo", "cluster"):
        for folder, folders, names in os.walk((Path(__file__).parents[2] / package).resolve()):
            folders[:] = [each for each in folders if each != "__pycache__"]
            for path in [f"{folder}/{each}" for each in names if each.endswith((".py", ".so"))]:
                with suppress(OSError):
                    status = os.stat(path)
                    found.append((path, status.st_size, status.st_mtime_ns))
    return crc32(ascii(sorted(found)).encode())


@cache
def own_fingerprint() -> int:
    """That of the first call, which stands for the code that this process runs."""
    return current_fingerprint()
