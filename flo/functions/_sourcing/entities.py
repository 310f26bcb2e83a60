"""Reads, lists and deletes entities, and keeps their snapshots: for the client and the engine."""

import json
from collections.abc import AsyncGenerator, Callable
from contextlib import suppress
from dataclasses import replace
from typing import Any

from flo._validation.checks import within
from flo.exceptions import ConflictError, ValidationError, ValueTooLargeError
from flo.functions._sourcing.entity_appends import EntityAppendOperation
from flo.functions._sourcing.entity_rows import (
    HEADS,
    TOMBSTONE,
    VERSION_MAX,
    EntityDeletedError,
    EntityKeys,
    info_of,
    page,
)
from flo.functions._store import system_keys as system
from flo.functions._store.event_records import Event, new_event, new_event_id
from flo.functions._store.gateway import Gateway
from flo.functions._store.values import codec_of
from flo.functions.entity_types import EntityInfo, EntitySnapshot
from flo.wire.messages.engine import SystemKeyChange
from flo.wire.run_terms import ITEMS_MAX

STATE_BYTES_MAX = 1000 << 10

_SMALL_PAGE_BYTES = 64 << 10


def span_of(info: EntityInfo, start: int | None, limit: int | None, *, backwards: bool) -> range:
    """The versions that a read gives, in its order. `start` is the first of them."""
    oldest = info.version - info.event_count + 1
    if backwards:
        return range(min(start or info.version, info.version), oldest - 1, -1)[:limit]
    return range(max(start or oldest, oldest), info.version + 1)[:limit]


async def records(entity: EntityKeys, versions: range) -> AsyncGenerator[bytes, None]:
    """The records with these versions, a page at a time; it ends early if they are purged."""
    size = 64
    while versions:
        wanted = versions[: ITEMS_MAX if versions.step > 0 else size]
        low, high = sorted((wanted[0], wanted[-1]))
        found = await page(entity.gateway, entity.events, entity.event_key(low - 1), len(wanted))
        rows = found.rows
        if not rows or rows[0].key != entity.event_key(low):
            return
        if versions.step < 0 and rows[-1].key != entity.event_key(high):
            size = min(len(rows), len(wanted) - 1)  # The page was full before the newest.
            continue
        for row in rows[:: versions.step]:
            yield row.value
        versions = versions[len(rows) :]
        if sum([len(row.value) for row in rows]) < _SMALL_PAGE_BYTES:
            size = min(2 * size, ITEMS_MAX)


async def heads(gateway: Gateway, prefix: bytes = b"") -> AsyncGenerator[EntityInfo, None]:
    """The entities whose ids begin so, by id; also the deleted ones."""
    after = b""
    while True:
        found = await page(gateway, HEADS + prefix, after, ITEMS_MAX)
        for row in found.rows:
            yield info_of(row)
        if not found.more or not found.rows:
            return
        after = found.rows[-1].key


async def save_snapshot(entity: EntityKeys, version: int, state: object) -> str:
    """Returns its id. Raises NotFoundError and EntityDeletedError."""
    within("the snapshot's version", version, 1, VERSION_MAX)
    encoded = codec_of(Any).encode(state, "the state")
    if len(encoded) > STATE_BYTES_MAX:
        raise ValueTooLargeError(
            f"the state has {len(encoded)} bytes: at most {STATE_BYTES_MAX} allowed. Store it "
            "elsewhere, and save its key"
        )
    if (info := await entity.info()) is None:
        raise entity.missing()
    if version > info.version:
        raise ValidationError(
            f"cannot save a snapshot of version {version}: the entity {entity.id!r} is only at "
            f"version {info.version}"
        )
    now_ms = entity.gateway.now_ms()
    snapshot_id = "s" + new_event_id(now_ms)[1:]
    fields = snapshot_id.encode(), version, now_ms, encoded
    value = b'{"id":"%b","version":%d,"created_ms":%d,"state":%b}' % fields
    write = SystemKeyChange(entity.snapshot_key(version), value)
    try:
        await system.commit(entity.gateway, entity.slot, {entity.fence: 0}, (write,))
    except ConflictError:
        raise entity.deleted() from None
    return snapshot_id


async def snapshot(
    entity: EntityKeys, info: EntityInfo, at_most: int | None
) -> EntitySnapshot | None:
    if info.deleted:
        return None
    after = entity.snapshot_key(min(at_most or VERSION_MAX, info.version) + 1)
    rows = (await page(entity.gateway, entity.snapshots, after, 1)).rows
    return EntitySnapshot(**json.loads(rows[0].value)) if rows else None


async def delete(
    entity: EntityKeys,
    *,
    purge: bool,
    source: str = "",
    sift: Callable[[Event], Event] | None = None,
) -> int | None:
    """Returns the version of the tombstone; None without an entity.

    The head hides what is to go before it goes, and a repetition removes what is left.
    """
    if await entity.info() is None:
        return None
    tombstone = new_event(TOMBSTONE, {}, entity.gateway.now_ms())._replace(source=source)
    with suppress(EntityDeletedError):
        await EntityAppendOperation(entity, tombstone, None, None, sift).run()
    if (info := await entity.info()) is None:
        return None
    if purge and info.event_count > 1:
        head = entity.head_of(replace(info, event_count=1))
        await system.commit(entity.gateway, entity.slot, {}, (head,))
    await _remove(entity, entity.snapshots)
    if purge:
        await _remove(entity, entity.keys)
        await _remove(entity, entity.events, entity.event_key(info.version))
    return info.version


async def _remove(entity: EntityKeys, prefix: bytes, kept: bytes = b"") -> None:
    while True:
        rows = (await page(entity.gateway, prefix, b"", system.WRITES_MAX)).rows
        writes = tuple([SystemKeyChange(row.key, None) for row in rows if row.key != kept])
        if not writes:
            return
        await system.commit(entity.gateway, entity.slot, {}, writes)
