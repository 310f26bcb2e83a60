"""The rows of unconfirmed pops, all in META.

A *holder* is a random id under which a node's process pops. It numbers its pops, and keeps them by
renewing a lease. Holders and numbers are 8 bytes each.
"""

from __future__ import annotations

from struct import Struct
from typing import TYPE_CHECKING, Any, Final, TypeAlias

from cluster.state.checksum import corrupt, seal, unseal
from cluster.state.packing import pack, unpack
from cluster.state.store import Table

if TYPE_CHECKING:
    from collections.abc import Iterator

    from cluster.primitives.context import Context
    from cluster.state.store import ReadTransaction, WriteTransaction

StoredPop: TypeAlias = tuple[bytes, bytes, int, bytes, bytes, int]
"""number, namespace, flags, the packed command, its reply, and when the key was to expire"""

ID_BYTES: Final = 8
TICKET_BYTES: Final = 16
"""A holder and a number, which name a pop."""
HOLDER_TIMER: Final = 9

_ALL: Final = b"pops\x00"
_LEASE: Final = b"pops\x00h"
_TICKET: Final = b"pops\x00n"
_POP: Final = b"pops\x00p"
_FLUSH: Final = b"pops\x00x"
_LAST_ID: Final = b"\xff" * 8
_LEASE_FIELDS: Final = Struct("<Q?")
_META: Final = Table.META


def lease_of(txn: ReadTransaction, holder: bytes) -> tuple[int, bool] | None:
    """When it ends, and whether that is the end of its grace period."""
    body = _get(txn, _LEASE + holder)
    if body is None:
        return None
    lease: tuple[int, bool] = _LEASE_FIELDS.unpack(body)
    return lease


def put_lease(txn: WriteTransaction, holder: bytes, until_ms: int, *, is_late: bool) -> None:
    key = _LEASE + holder
    txn.put(_META, key, seal(key, _LEASE_FIELDS.pack(until_ms, is_late)))


def delete_lease(txn: WriteTransaction, holder: bytes) -> None:
    txn.delete(_META, _LEASE + holder)


def first_holder(txn: ReadTransaction) -> bytes | None:
    for key, _ in txn.scan(_META, _LEASE):
        return key[len(_LEASE) :] if key.startswith(_LEASE) else None
    return None


def add(context: Context, holder: bytes, pop: StoredPop) -> None:
    """A pop gets an id of the partition too: numbers are not in the order in which pops ran."""
    pop_id = context.new_id().to_bytes(ID_BYTES, "big")
    by_ticket, by_id = _TICKET + holder + pop[0], _POP + holder + pop_id
    context.txn.put(_META, by_ticket, seal(by_ticket, pop_id))
    context.txn.insert(_META, by_id, seal(by_id, pack(pop)))


def id_of(txn: ReadTransaction, holder: bytes, number: bytes) -> bytes | None:
    return _get(txn, _TICKET + holder + number)


def newest_id(txn: ReadTransaction, holder: bytes) -> bytes | None:
    prefix = _POP + holder
    for key, _ in txn.scan_back(_META, prefix + _LAST_ID):
        return key[len(prefix) :] if key.startswith(prefix) else None
    return None


def read(txn: ReadTransaction, holder: bytes, pop_id: bytes) -> StoredPop:
    key = _POP + holder + pop_id
    body = _get(txn, key)
    if body is None:
        raise corrupt(_META, key, "the row of an unconfirmed pop is missing")
    return _decode(body)


def scan(txn: ReadTransaction) -> Iterator[tuple[bytes, bytes, StoredPop]]:
    """All pops, each after its holder and its id."""
    for key, row in txn.scan(_META, _POP):
        if not key.startswith(_POP):
            break
        yield key[len(_POP) : -ID_BYTES], key[-ID_BYTES:], _decode(unseal(_META, key, row))


def delete(txn: WriteTransaction, holder: bytes, number: bytes, pop_id: bytes) -> None:
    txn.delete(_META, _TICKET + holder + number)
    txn.delete(_META, _POP + holder + pop_id)


def note_flush(context: Context, namespace: bytes) -> None:
    """What was popped from this database so far will not return."""
    if first_holder(context.txn) is not None:
        key = _FLUSH + namespace
        context.txn.put(_META, key, seal(key, context.last_id.to_bytes(ID_BYTES, "big")))


def is_flushed(txn: ReadTransaction, namespace: bytes, pop_id: bytes) -> bool:
    last_id = _get(txn, _FLUSH + namespace)
    return last_id is not None and pop_id <= last_id


def copy_all(source: ReadTransaction, context: Context) -> None:
    """Copies the rows of a salvaged state. Leases, which may be lost, are made anew."""
    for key, row in source.scan(_META, _ALL):
        if not key.startswith(_ALL):
            break
        if not key.startswith(_LEASE):
            context.txn.put(_META, key, row)
        if key.startswith(_POP):
            holder = key[len(_POP) : -ID_BYTES]
            put_lease(context.txn, holder, 0, is_late=True)
            context.timers.add(context.txn, context.stamp_ms, HOLDER_TIMER, holder)


def _decode(body: bytes) -> StoredPop:
    pop: Any = unpack(body)
    return pop[0], pop[1], pop[2], pop[3], pop[4], pop[5]


def _get(txn: ReadTransaction, key: bytes) -> bytes | None:
    row = txn.get(_META, key)
    return None if row is None else unseal(_META, key, row)
