"""Finds the buckets of an environment, and removes the rows of deleted ones in small commits.

A deletion removes only the settings. The rows are under the name of that life, which no later
bucket has. So a sweep may stop at any moment, and several may run at once.
"""

import logging
from collections.abc import AsyncIterator
from contextlib import suppress

from cluster.engine.ironflow.calls import Call
from cluster.engine.ironflow.kv import rows
from cluster.engine.ironflow.shared_state import SharedReadsAndLocks
from flo.exceptions import ConflictError, FloError
from flo.functions._store import system_keys as system
from flo.functions._store.gateway import Gateway
from flo.wire.messages.core import KvDelete
from flo.wire.messages.engine import SystemKeyChange, SystemKeyRow
from flo.wire.messages.engine_terms import home_of, system_key
from flo.wire.messages.stream import StreamDelete

ROWS_MAX = 256
"""For one commit."""

_PERIOD_MS = 1000 * rows.FEED_KEEP_S
_BEHIND = b"\xff"

_logger = logging.getLogger("flo")


async def homes(gateway: Gateway) -> AsyncIterator[tuple[bytes, SystemKeyRow | None]]:
    """The homes that have rows, with their settings unless they are deleted."""
    for partition in range(gateway.partition_count):
        after = b""
        while found := (await rows.read_page(gateway, partition, rows.BUCKETS, after, 1)).rows:
            home = home_of(found[0].key) or found[0].key
            yield home, found[0] if found[0].key == system_key(home, rows.SETTINGS) else None
            after = system_key(home, _BEHIND)


def resume(call: Call) -> None:
    """Sweeps the environment now and then, for what a stopped engine has left."""
    sharing, now_ms = call.site.part(SharedReadsAndLocks), call.gateway.now_ms()
    chore = call.gateway.namespace, rows.BUCKETS
    if sharing.is_due(chore, now_ms, _PERIOD_MS):
        sharing.done(chore, now_ms)
        call.site.spawn(sweep(call.gateway))


async def sweep(gateway: Gateway, only: bytes | None = None) -> None:
    async def work() -> None:
        for home in [only] if only else [home async for home, _ in homes(gateway)]:
            await _remove_lives(gateway, home)
            await _remove_feed(gateway, home)

    try:
        await gateway.persist(work)
    except FloError as error:
        _logger.warning(
            "cannot remove the keys of deleted buckets; a later cleanup will retry: %s", error
        )


async def _remove_lives(gateway: Gateway, home: bytes) -> None:
    slot, prefix, after = gateway.home(home), system_key(home, rows.LIVES), b""
    while first := (await rows.read_page(gateway, slot, prefix, after, 1)).rows:
        life = first[0].key[len(prefix) :].partition(b"/")[0]
        inside = prefix + life + b"/"
        # Only now: a life that has a row, and is not the present one after that, has ended.
        row = await system.get(gateway, slot, system_key(home, rows.SETTINGS))
        if row is None or rows.settings_of(row).life.encode() != life:
            while found := (await rows.read_page(gateway, slot, inside, limit=ROWS_MAX)).rows:
                writes = tuple([SystemKeyChange(each.key, None) for each in found])
                await system.commit(gateway, slot, {}, writes)
        after = inside + _BEHIND


async def _remove_feed(gateway: Gateway, home: bytes) -> None:
    """Not while it has records, which watches may still need."""
    slot, settings = gateway.home(home), system_key(home, rows.SETTINGS)
    note = await system.get(gateway, slot, system_key(home, rows.DELETED))
    if note is None or await system.get(gateway, slot, settings):
        return
    with suppress(ConflictError):
        await gateway.write(StreamDelete(gateway.namespace, home), slot)
        expected, anchor = {note.key: note.version, settings: 0}, KvDelete(gateway.namespace, home)
        await system.commit(gateway, slot, expected, (SystemKeyChange(note.key, None),), (anchor,))
