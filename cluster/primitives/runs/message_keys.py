"""The idempotency keys of a run's latest messages: digests of name and key, in one row."""

from __future__ import annotations

from hashlib import blake2b
from typing import TYPE_CHECKING, Final

from cluster.primitives.runs import rows
from flo.wire.run_terms import MESSAGE_KEY_DIGEST_BYTES, MESSAGE_KEYS_MAX

if TYPE_CHECKING:
    from cluster.primitives.runs.record import Run
    from cluster.state.store import ReadTransaction, WriteTransaction

_SIZE: Final[int] = MESSAGE_KEY_DIGEST_BYTES


def digest_of(name: bytes, key: bytes) -> bytes:
    return blake2b(b"%d %b%b" % (len(name), name, key), digest_size=_SIZE).digest()


def read(txn: ReadTransaction, run: Run) -> bytes:
    """The oldest comes first."""
    digests: bytes = (rows.get(txn, run, rows.MESSAGE_KEYS) or (b"",))[0]
    return digests


def has(digests: bytes, digest: bytes) -> bool:
    at = digests.find(digest)
    while at > 0 and at % _SIZE:
        at = digests.find(digest, at + 1)
    return at >= 0


def write(txn: WriteTransaction, run: Run, digests: bytes) -> None:
    rows.put(txn, run, rows.MESSAGE_KEYS, (digests[-_SIZE * MESSAGE_KEYS_MAX :],))
