"""The index of runs by tag and state.

Its rows stand in LISTED, behind those of all functions: `0xFF + function's number + digest of the
tag + state + inverted number -> key of the run`. `Run.tags` is the state under which a run is
indexed, followed by the digests of its tags.
"""

from __future__ import annotations

from hashlib import blake2b
from typing import TYPE_CHECKING, Final

from cluster.levels import TAGS
from cluster.state.checksum import seal
from cluster.state.store import Table
from flo.wire.messages.run_tags import tags_in

if TYPE_CHECKING:
    from cluster.primitives.runs.functions import Function
    from cluster.primitives.runs.record import Run
    from cluster.state.store import WriteTransaction

DIGEST_BYTES: Final = 12
_PREFIX: Final = b"\xff"
_NOT_INDEXED: Final = b"\xff"
"""In place of the state, until a new run is saved."""
_LISTED: Final = Table.LISTED


def digest_of(tag: bytes) -> bytes:
    return blake2b(tag, digest_size=DIGEST_BYTES).digest()


def list_of(function: Function, digest: bytes, state: int) -> bytes:
    """Begins the keys of the function's runs with this tag and state."""
    return _PREFIX + function.number + digest + bytes((state,))


def attach(run: Run, headers: tuple[tuple[bytes, bytes], ...], level: int) -> None:
    """Gives a new run the tags in its headers. `save` then indexes it."""
    found = tags_in(headers) if level >= TAGS else ()
    if found:
        run.tags = _NOT_INDEXED + b"".join([digest_of(each) for each in found])


def keys_of(function: Function, run: Run) -> list[bytes]:
    """The rows that a run has in the index."""
    tags = run.tags
    if not tags or tags.startswith(_NOT_INDEXED):
        return []
    inverted = function.listed_key(run.number)[8:]
    return [
        list_of(function, tags[at : at + DIGEST_BYTES], tags[0]) + inverted
        for at in range(1, len(tags), DIGEST_BYTES)
    ]


def reindex(txn: WriteTransaction, function: Function, run: Run) -> None:
    """Moves the rows of a run with tags to its present state."""
    unindex(txn, function, run)
    run.tags = bytes((run.state,)) + run.tags[1:]
    for key in keys_of(function, run):
        txn.insert(_LISTED, key, seal(key, run.key))


def unindex(txn: WriteTransaction, function: Function, run: Run) -> None:
    for key in keys_of(function, run):
        txn.delete(_LISTED, key)
