"""Detects an LMDB page format that Flo does not know, which must not be mistaken for damage.

Nothing here writes a file, so the check also works on a full disk and without a temporary
directory.
"""

import sys
from pathlib import Path
from typing import Final

import lmdb

_PAGE_SIZES: Final = (4096, 8192, 16384, 32768, 65536)
_MAGIC: Final = bytes.fromhex("dec0efbe")
_HEAD_BYTES: Final = 64
_FORMAT_0_9: Final = (16, _MAGIC + b"\x01\x00\x00\x00")
"""The offset and the bytes of the magic number and data version in a meta page of LMDB 0.9."""
_FORMAT_1_0: Final = (24, _MAGIC + b"\x03\x00\x00\x00")
_FIRST_UNKNOWN_VERSION: Final = (0, 9, 90)
"""Prereleases of LMDB 1.0 report this version, and have another format than 0.9."""
_STATE_FILES: Final = ("state/*/data.mdb", "snapshots/*/*.snapshot")


def engine_version(major: int) -> tuple[int, ...]:
    """The version of LMDB that `lib_version=major` selects; empty if the `lmdb` package has no such
    version, or offers no choice."""
    try:
        return tuple(lmdb.version(lib_version=major))
    except (TypeError, lmdb.Error):
        return ()


def format_problem(path: Path | None = None) -> str:
    """Cause and remedy if the installed LMDB writes an unknown page format, or if `path`, a data
    directory or a state file, has one. Empty otherwise."""
    if sys.byteorder != "little" or sys.maxsize < 1 << 32:
        return (
            "unknown LMDB page format: Flo reads LMDB's pages itself, and knows only those of "
            "64-bit little-endian machines. Use a 64-bit Python on x86-64 or ARM64, and move "
            "existing data there with `flo export` of the release that wrote it"
        )
    version = engine_version(0) or tuple(lmdb.version())
    if version >= _FIRST_UNKNOWN_VERSION:
        return (
            "unknown LMDB page format: Flo reads LMDB's pages itself, and knows those of LMDB 0.9, "
            f"but the lmdb package was built with LMDB {'.'.join(map(str, version))}. Install its "
            "wheel, which includes 0.9: pip install --force-reinstall --only-binary lmdb 'lmdb<4'"
        )
    for file in [] if path is None else _state_files(path):
        if _has_unknown_format(file):
            return (
                f"unknown LMDB page format in {file}: another version of LMDB or another kind of "
                "machine wrote it. Do not delete it: use the lmdb package and the kind of machine "
                "that wrote it, and move the data with `flo export` and `flo import`"
            )
    return ""


def _state_files(path: Path) -> list[Path]:
    try:
        if path.is_file():
            return [path]
        return sorted([file for pattern in _STATE_FILES for file in path.glob(pattern)])
    except OSError:
        return []  # Opening the directory reports the error.


def _has_unknown_format(file: Path) -> bool:
    """Whether both meta pages name the same unknown format. If they differ, the file is damaged."""
    try:
        with file.open("rb") as opened:
            data = opened.read(max(_PAGE_SIZES) + _HEAD_BYTES)
    except OSError:
        return False  # Opening the state reports the error.
    found = _format_at(data, 0)
    # Releases before 0.4.0 could create files of LMDB 1.0, which must still open.
    if found[0] < 0 or found == _FORMAT_0_9 or (found == _FORMAT_1_0 and engine_version(1)):
        return False
    return found in [_format_at(data, size) for size in _PAGE_SIZES]


def _format_at(data: bytes, start: int) -> tuple[int, bytes]:
    """The format of the meta page at `start`; its offset is -1 without a magic number."""
    head = data[start : start + _HEAD_BYTES]
    offset = max(head.find(_MAGIC), head.find(_MAGIC[::-1]))
    return offset, head[offset : offset + 8]
