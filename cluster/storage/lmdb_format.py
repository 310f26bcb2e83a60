"""Detects an LMDB page format that Flo does not know, which must not be mistaken for damage.

Nothing here writes a file, so the check also works on a full disk and without a temporary
directory.
"""

import struct
from pathlib import Path
from typing import Final

import lmdb

_PAGE_SIZES: Final = (4096, 8192, 16384, 32768, 65536)
_MAGIC: Final = struct.pack("=I", 0xBEEFC0DE)
_HEAD_BYTES: Final = 64
_WORD_BYTES: Final = struct.calcsize("N")
_FORMAT_0_9: Final = (_WORD_BYTES + 8, _MAGIC + struct.pack("=I", 1))
"""The offset and the bytes of the magic number and data version in a meta page of LMDB 0.9, with
this machine's word size and byte order."""
_FORMAT_1_0: Final = (2 * _WORD_BYTES + 8, _MAGIC + struct.pack("=I", 3))
_PRERELEASE: Final = (0, 9, 90)
"""Prereleases of LMDB 1.0 report this version, and have a format of their own."""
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
    version = engine_version(0) or tuple(lmdb.version())
    known = [_FORMAT_0_9] if version < _PRERELEASE else []
    if (engine_version(1) or version)[:2] == (1, 0):
        known.append(_FORMAT_1_0)
    if not known:
        return (
            "unknown LMDB page format: Flo reads LMDB's pages itself, and knows LMDB 0.9 and 1.0, "
            f"but the lmdb package was built with LMDB {'.'.join(map(str, version))}. Install its "
            "wheel, which includes 0.9: pip install --force-reinstall --only-binary lmdb 'lmdb<4'"
            ". If the present library has written data, first run `flo export` with Flo 0.18"
        )
    for file in [] if path is None else _state_files(path):
        if _has_unknown_format(file, known):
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


def _has_unknown_format(file: Path, known: list[tuple[int, bytes]]) -> bool:
    """Whether both meta pages name the same unknown format. If they differ, the file is damaged."""
    try:
        with file.open("rb") as opened:
            data = opened.read(max(_PAGE_SIZES) + _HEAD_BYTES)
    except OSError:
        return False  # Opening the state reports the error.
    found = _format_at(data, 0)
    if found[0] < 0 or found in known:
        return False
    return found in [_format_at(data, size) for size in _PAGE_SIZES]


def _format_at(data: bytes, start: int) -> tuple[int, bytes]:
    """The format of the meta page at `start`; its offset is -1 without a magic number."""
    head = data[start : start + _HEAD_BYTES]
    offset = max(head.find(_MAGIC), head.find(_MAGIC[::-1]))
    return offset, head[offset : offset + 8]
