"""Lets the writers of a contended entity take turns.

Without turns, each commit would refuse those of all other writers, and the writer nearest to the
leader would always win. The line only saves work: an append is safe by the version of its head.
"""

from contextlib import suppress
from os import urandom

from flo.exceptions import FloError
from flo.functions._sourcing.entity_rows import EntityKeys, page
from flo.functions._store import system_keys as system
from flo.wire.limits import U64_MAX
from flo.wire.messages.engine import SystemKeyChange, SystemKeysRead

PLACE_MS = 3000
"""So long at most does a writer that has died hold up the others."""

_LOOK_MS = 500
"""A place that expires wakes nobody."""


class WriterQueueTicket:
    """Of one append. Later places sort first, so the next key is that of the writer ahead."""

    def __init__(self, entity: EntityKeys) -> None:
        self._entity = entity
        self._key = b""
        self._renewed_ms = 0

    @property
    def leaving(self) -> tuple[SystemKeyChange, ...]:
        """For the append's commit."""
        return (SystemKeyChange(self._key, None),) if self._key else ()

    async def is_needed(self) -> bool:
        """Whether others wait, and this writer does not yet."""
        entity = self._entity
        return not self._key and bool((await page(entity.gateway, entity.line, b"", 1)).rows)

    async def wait(self) -> None:
        """Returns when nobody is ahead."""
        entity, gateway = self._entity, self._entity.gateway
        if not self._key:
            self._key = entity.line + b"%016x" % (U64_MAX - gateway.now_ms())
            self._key += urandom(6).hex().encode()
        while True:
            if not 0 <= gateway.now_ms() - self._renewed_ms < PLACE_MS // 2:
                await system.commit(
                    gateway, entity.slot, {}, (SystemKeyChange(self._key, b"", PLACE_MS),)
                )
                self._renewed_ms = gateway.now_ms()
            ahead = await page(gateway, entity.line, self._key, 1)
            if not ahead.rows:
                return
            body = SystemKeysRead(gateway.namespace, entity.slot, ahead.rows[0].key)
            body = body._replace(seen=ahead.digest, wait_ms=_LOOK_MS)
            await gateway.ask(body, entity.slot, _LOOK_MS)

    async def leave(self) -> None:
        """For a writer that appends nothing."""
        if self._key:
            with suppress(FloError):
                await system.commit(self._entity.gateway, self._entity.slot, {}, self.leaving)
