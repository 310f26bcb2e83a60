"""Reads and changes the system keys of a namespace, named in `flo.wire.messages.engine_terms`."""

from __future__ import annotations

from typing import TYPE_CHECKING, cast

from flo.wire.messages.engine import (
    SystemKeyChange,
    SystemKeyPage,
    SystemKeyRow,
    SystemKeysCommit,
    SystemKeysRead,
)
from flo.wire.messages.kv import TxnCommitted
from flo.wire.messages.run import ExpectedVersion, Post
from flo.wire.run_terms import ITEMS_MAX

if TYPE_CHECKING:
    from flo.functions._store.gateway import Gateway

WRITES_MAX = 256
"""Of one commit, which also expects at most so many versions."""


async def get(gateway: Gateway, slot: int, key: bytes) -> SystemKeyRow | None:
    page: SystemKeyPage = await gateway.ask(SystemKeysRead(gateway.namespace, slot, key), slot)
    return page.rows[0] if page.rows and page.rows[0].key == key else None


async def scan(gateway: Gateway, slot: int, prefix: bytes) -> list[SystemKeyRow]:
    found: list[SystemKeyRow] = []
    while True:
        body = SystemKeysRead(
            gateway.namespace, slot, prefix, found[-1].key if found else b"", ITEMS_MAX
        )
        page: SystemKeyPage = await gateway.ask(body, slot)
        found += page.rows
        if not page.more or not page.rows:
            return found


async def commit(
    gateway: Gateway,
    slot: int,
    expected: dict[bytes, int],
    writes: tuple[SystemKeyChange, ...],
    posts: tuple[Post, ...] = (),
) -> int:
    """Returns the new version of the keys. Raises ConflictError if one has another version than
    expected; 0 expects that it is absent."""
    versions = tuple([ExpectedVersion(*each) for each in expected.items()])
    body = SystemKeysCommit(gateway.namespace, slot, versions, writes, posts)
    return cast(TxnCommitted, await gateway.write(body, slot)).commit_index
