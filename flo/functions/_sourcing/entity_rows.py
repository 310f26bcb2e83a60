"""How entities are stored: system keys in the home of `@events`. The forms never change.

| key | value |
|---|---|
| `entities/ID` | the *head*: JSON of `EntityInfo`, without the id |
| `entity/NAME/event/VERSION` | the event's record, as in `@events` |
| `entity/NAME/key/KEY` | the version that an idempotency key has got |
| `entity/NAME/snapshot/FALLING` | JSON of `EntitySnapshot` |
| `entity/NAME/line/PLACE` | nothing: a writer that waits for its turn (`entity_contention`) |
| `entity/NAME/deleted` | nothing: it fences snapshots, which appends must not disturb |
| `run-entities/RUN/ID` | nothing: the run has appended to the entity |

NAME is the id behind its length, so no prefix reaches into another entity. Numbers are hexadecimal
digits of a fixed width. FALLING is a version's complement: the newest at or below one is the next.
"""

import json
from dataclasses import asdict

from flo.exceptions import ConflictError, NotFoundError
from flo.functions._store import system_keys as system
from flo.functions._store.arguments import name_of
from flo.functions._store.gateway import Gateway
from flo.functions.entity_types import EntityInfo
from flo.wire.messages.engine import SystemKeyChange, SystemKeyPage, SystemKeyRow, SystemKeysRead
from flo.wire.messages.engine_terms import EVENTS, system_key
from flo.wire.status import Ran, Reason

HEADS = system_key(EVENTS, b"entities/")
VERSION_MAX = (1 << 53) - 1
TOMBSTONE = "$stream.deleted"
"""The name of a deleted entity's last event."""


class EntityDeletedError(ConflictError):
    """The entity takes no more events or snapshots."""


class EntityKeys:
    """The keys of one entity. Raises ValidationError."""

    def __init__(self, gateway: Gateway, entity_id: str) -> None:
        self.gateway = gateway
        self.id = entity_id
        self.slot = gateway.home(EVENTS)
        encoded = name_of("entity id", entity_id)
        own = system_key(EVENTS, b"entity/%02x%b/" % (len(encoded), encoded))
        self.head = HEADS + encoded
        self.events = own + b"event/"
        self.keys = own + b"key/"
        self.snapshots = own + b"snapshot/"
        self.line = own + b"line/"
        self.fence = own + b"deleted"

    def event_key(self, version: int) -> bytes:
        return self.events + b"%014x" % version

    def snapshot_key(self, version: int) -> bytes:
        return self.snapshots + b"%014x" % (VERSION_MAX + 1 - version)

    def head_of(self, info: EntityInfo) -> SystemKeyChange:
        fields = asdict(info)
        del fields["id"]
        return SystemKeyChange(self.head, json.dumps(fields, ensure_ascii=False).encode())

    async def get(self, key: bytes) -> SystemKeyRow | None:
        return await system.get(self.gateway, self.slot, key)

    async def info(self) -> EntityInfo | None:
        row = await self.get(self.head)
        return None if row is None else info_of(row)

    def missing(self) -> NotFoundError:
        return NotFoundError(
            f"the entity {self.id!r} has no events in namespace"
            f" {self.gateway.namespace.decode()!r}: check the id",
            reason=Reason.NOT_FOUND,
            ran=Ran.NO,
        )

    def deleted(self) -> EntityDeletedError:
        return EntityDeletedError(
            f"the entity {self.id!r} is deleted, and accepts no more writes: use another id",
            reason=Reason.CAS_MISMATCH,
            ran=Ran.NO,
        )


def info_of(head: SystemKeyRow) -> EntityInfo:
    return EntityInfo(head.key.removeprefix(HEADS).decode(), **json.loads(head.value))


def links_of(run_id: str) -> bytes:
    return system_key(EVENTS, f"run-entities/{run_id}/".encode())


async def page(gateway: Gateway, prefix: bytes, after: bytes, limit: int) -> SystemKeyPage:
    slot = gateway.home(EVENTS)
    body = SystemKeysRead(gateway.namespace, slot, prefix, after, limit)
    found: SystemKeyPage = await gateway.ask(body, slot)
    return found
