"""The limits that an operator has set, as rows of META. 0 stands for no limit."""

from __future__ import annotations

from hashlib import blake2b
from struct import Struct
from typing import TYPE_CHECKING, Final

from cluster.state.checksum import seal, unseal
from cluster.state.store import Table

if TYPE_CHECKING:
    from cluster.state.store import ReadTransaction, WriteTransaction

_HEAD: Final = b"quota\x00"
_NAMESPACE: Final = _HEAD + b"n"
_QUEUE: Final = _HEAD + b"q"
_ROW: Final = Struct("<QQ")


class Quotas:
    __slots__ = ("changes", "full", "namespaces", "queues")

    def __init__(self) -> None:
        self.queues: dict[bytes, tuple[int, int]] = {}
        """Maximum messages and bytes, by the full key of a queue of this partition."""
        self.namespaces: dict[bytes, int] = {}
        """Maximum bytes in all partitions together."""
        self.full: set[bytes] = set()
        """Namespaces that were last found at their limit."""
        self.changes = 0
        """Grows with each change. It is not stored."""

    def load(self, txn: ReadTransaction) -> None:
        """Raises `CorruptState`."""
        self.queues, self.namespaces, self.full = {}, {}, set()
        self.changes += 1
        for key, row in txn.scan(Table.META, _HEAD):
            if not key.startswith(_HEAD):
                return
            body = unseal(Table.META, key, row)
            first, second = _ROW.unpack_from(body)
            if key.startswith(_QUEUE):
                self.queues[body[_ROW.size :]] = (first, second)
            else:
                self.namespaces[key[len(_NAMESPACE) :]] = first
                if second:
                    self.full.add(key[len(_NAMESPACE) :])

    def set_queue(self, txn: WriteTransaction, full: bytes, messages: int, nbytes: int) -> None:
        key = _QUEUE + blake2b(full, digest_size=16).digest()
        if messages or nbytes:
            self.queues[full] = (messages, nbytes)
            txn.put(Table.META, key, seal(key, _ROW.pack(messages, nbytes) + full))
        elif full in self.queues:
            del self.queues[full]
            txn.delete(Table.META, key)
        self.changes += 1

    def set_namespace(
        self, txn: WriteTransaction, namespace: bytes, nbytes: int, *, is_full: bool
    ) -> None:
        key = _NAMESPACE + namespace
        self.full.discard(namespace)
        if nbytes:
            self.namespaces[namespace] = nbytes
            txn.put(Table.META, key, seal(key, _ROW.pack(nbytes, is_full)))
            if is_full:
                self.full.add(namespace)
        elif namespace in self.namespaces:
            del self.namespaces[namespace]
            txn.delete(Table.META, key)
        self.changes += 1
