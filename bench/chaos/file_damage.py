"""Damages one file in the data directory of a stopped node, as a bad disk would."""

import re
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from random import Random
from typing import NamedTuple

from bench.chaos.live_pages import live_offsets
from cluster.storage import wal_format

FLIPPED, ZEROED, STALE = "flipped bit", "zeroed block", "stale block"
TRUNCATED, DELETED = "truncated file", "deleted file"
KINDS = (FLIPPED, ZEROED, STALE, TRUNCATED, DELETED)
STATE, LOG, SNAPSHOT, OTHER = "state", "log", "snapshot", "other"

_WEIGHTS = {STATE: 8, LOG: 5, SNAPSHOT: 1, OTHER: 4}
_LIVE_SHARE = 0.9
_BLOCK_BYTES = 4096
_PAGE_HEADER_BYTES = 32
_OWN_FILE = re.compile(r"((wal|state|snapshots)/.*|[^/]*)")
"""Not what a node has moved aside."""

Files = Mapping[str, bytes]
"""By their paths in the data directory."""


class FileDamage(NamedTuple):
    kind: str
    path: str
    offset: int = 0
    is_torn_tail: bool = False
    """Whether the log now looks as it could after a power cut."""

    @property
    def is_stale_page(self) -> bool:
        """Such a page has valid checksums."""
        return self.kind == STALE and role_of(self.path) == STATE


def role_of(path: str) -> str:
    if path.endswith("data.mdb"):
        return STATE
    if path.endswith(".segment"):
        return LOG
    return SNAPSHOT if "snapshots/" in path else OTHER


def read_files(directory: Path) -> dict[str, bytes]:
    """The node may run meanwhile."""
    files: dict[str, bytes] = {}
    for path in sorted(directory.rglob("*")):
        name = path.relative_to(directory).as_posix()
        if _OWN_FILE.fullmatch(name) and path.is_file():
            with suppress(FileNotFoundError):
                files[name] = path.read_bytes()
    return files


def damage_file(directory: Path, kind: str, earlier: Files, rng: Random) -> FileDamage | None:
    """Always changes something, or returns None. Stale blocks come from `earlier`."""
    files = read_files(directory)
    blocks = {name: _blocks(data, kind, earlier.get(name, data)) for name, data in files.items()}
    roles = sorted({role_of(name) for name in files if blocks[name]})
    if not roles:
        return None
    (role,) = rng.choices(roles, [_WEIGHTS[each] for each in roles])
    names = [name for name in files if role_of(name) == role and blocks[name]]
    (name,) = rng.choices(names, [len(blocks[each]) for each in names])
    if kind == DELETED:
        (directory / name).unlink()
        return FileDamage(kind, name)
    if role == STATE and rng.random() < _LIVE_SHARE:
        live = live_offsets(files[name], files.get(name.replace("data.mdb", "checkpoint"), b""))
        blocks[name] = sorted(live.intersection(blocks[name])) or blocks[name]
    offset, data = _changed(
        files[name], kind, rng.choice(blocks[name]), earlier.get(name, b""), rng
    )
    (directory / name).write_bytes(data)
    is_torn = role == LOG and kind != TRUNCATED and _is_torn_tail(files, name, data)
    return FileDamage(kind, name, offset, is_torn)


def _blocks(data: bytes, kind: str, earlier: bytes) -> list[int]:
    """The offsets of the blocks that have content, or for STALE another content than before."""
    other = earlier.ljust(len(data), b"\0")[: len(data)] if kind == STALE else bytes(len(data))
    starts = range(0, min(len(data), len(earlier)) if kind == STALE else len(data), _BLOCK_BYTES)
    found = [at for at in starts if data[at : at + _BLOCK_BYTES] != other[at : at + _BLOCK_BYTES]]
    return found or ([0] if kind == DELETED or (kind == TRUNCATED and data) else [])


def _changed(data: bytes, kind: str, start: int, earlier: bytes, rng: Random) -> tuple[int, bytes]:
    end = min(start + _BLOCK_BYTES, len(data))
    if kind in (ZEROED, STALE):
        block = earlier[start:end] if kind == STALE else b""
        return start, data[:start] + block.ljust(end - start, b"\0") + data[end:]
    anywhere = range(start, end)
    if kind == TRUNCATED:
        offset = rng.choice((0, start, rng.choice(anywhere), rng.choice(anywhere)))
        return offset, data[:offset]
    # Uniform flips would mostly hit unused bytes, and rarely the structure of a page.
    used = [at for at in anywhere if data[at]]
    offset = rng.choice(rng.choice((anywhere, used, used, anywhere[:_PAGE_HEADER_BYTES])))
    flipped = data[offset] ^ 1 << rng.randrange(8)
    return offset, data[:offset] + bytes([flipped]) + data[offset + 1 :]


def _is_torn_tail(files: Files, name: str, damaged: bytes) -> bool:
    """Whether a batch was lost, and no header of a later one is left to prove it."""
    before = _batches(name, files[name])
    after = _batches(name, damaged)
    lost = [number for number, is_whole in before.items() if is_whole and not after.get(number)]
    others = [each for each in files if each != name and Path(each).parent == Path(name).parent]
    left = [*after, *(number for each in others for number in _batches(each, files[each]))]
    return bool(lost) and max(left, default=0) <= min(lost)


def _batches(name: str, data: bytes) -> dict[int, bool]:
    """For each intact batch header of a segment, whether its payload is intact too."""
    sequence = wal_format.segment_sequence(Path(name).name)
    found: dict[int, bool] = {}
    for match in re.finditer(wal_format.BATCH_MAGIC, data):
        header = wal_format.unpack_batch_header(data, match.start())
        if header is not None and header.sequence == sequence:
            start = match.start() + wal_format.BATCH_HEADER.size
            found[header.number] = wal_format.batch_payload(data, start, header) is not None
    return found
