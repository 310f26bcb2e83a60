"""The system keys of the engine. Each lives in the partition that its writer names."""

from __future__ import annotations

from hashlib import blake2b
from typing import TYPE_CHECKING, Any, Final

from cluster.primitives.kv import commands as kv
from cluster.primitives.kv import keyspace
from cluster.primitives.kv.system import system_namespace
from cluster.primitives.runs.layouts import ARG_SYSTEM_READ_PREFIX_AT
from cluster.state.checksum import seal
from cluster.state.commands import ARG_NAMESPACE_AT, ARGUMENTS_AT, EMPTY
from cluster.state.packing import pack
from cluster.state.store import Table
from flo.wire.messages.engine_terms import ANNOUNCE, name_key
from flo.wire.status import Reason

if TYPE_CHECKING:
    from collections.abc import Sequence

    from cluster.primitives.context import Context
    from cluster.primitives.operation import Topics
    from cluster.primitives.runs.layouts import Fields
    from cluster.primitives.view import ReadView, Result
    from cluster.state import commands
    from cluster.state.store import ReadTransaction, WriteTransaction

_PAGE_BYTES: Final = 256 << 10
_CALLED: Final = b"engine"


def call_engine(txn: WriteTransaction) -> None:
    """Records for good that this partition has work for an engine."""
    if not needs_engine(txn):
        txn.put(Table.META, _CALLED, seal(_CALLED, b""))


def needs_engine(txn: ReadTransaction) -> bool:
    return txn.get(Table.META, _CALLED) is not None


def check(context: Context, namespace: bytes, expected: Sequence[Any]) -> commands.Result | None:
    """The refusal if a key has another version than expected."""
    for key, version in expected:
        record = kv.kv_get(context.txn, context.stamp_ms, system_namespace(namespace), key)
        found = 0 if record is None else record.version
        if found != version:
            return int(Reason.CAS_MISMATCH), found
    return None


def write(context: Context, namespace: bytes, writes: Sequence[Any]) -> None:
    """Sets and deletes keys under one revision."""
    with context.as_one(context.txn):
        for key, value, ttl_ms in writes:
            full = system_namespace(namespace) + b"\x00" + key
            stored = keyspace.get(context.txn, full)
            if value is not None:
                kv.store(context, full, stored, ttl_ms and context.stamp_ms + ttl_ms, value)
            elif stored is not None:
                kv.remove(context, full, stored)
            if key == ANNOUNCE:
                context.quiet.discard(namespace)
            if context.listening:
                context.touch(_topic(namespace, key), 1)
                context.touch(_topic(namespace, key[: key.rfind(b"/") + 1]), 1)
    call_engine(context.txn)


def forget(context: Context, command: Fields) -> None:
    """Frees the name of a removed run, unless another run has it by now."""
    namespace, name, run_id = command[ARGUMENTS_AT:]
    key = name_key(name)
    record = kv.kv_get(context.txn, context.stamp_ms, system_namespace(namespace), key)
    if record is not None and record.value.startswith(run_id):
        write(context, namespace, ((key, None, 0),))


def _topic(namespace: bytes, prefix: bytes) -> bytes:
    return b"y" + namespace + b"\x00" + prefix


def topics(args: Sequence[Any]) -> Topics:
    return (_topic(args[ARG_NAMESPACE_AT], args[ARG_SYSTEM_READ_PREFIX_AT]),)


def read(view: ReadView, args: Sequence[Any]) -> Result:
    namespace, prefix, after, limit, seen = args
    page = kv.kv_scan(
        view.txn,
        view.stamp_ms,
        system_namespace(namespace),
        prefix,
        after,
        limit=limit,
        max_bytes=_PAGE_BYTES,
        keys_only=False,
    )
    for _, record in page.entries:
        view.check_time(record.expires_at_ms)
    versions = pack([(key, record.version) for key, record in page.entries])
    digest = int.from_bytes(blake2b(versions, digest_size=8).digest(), "big")
    if digest == seen:
        return (EMPTY,)
    return 0, digest, [(key, each.value, each.version) for key, each in page.entries], page.more
