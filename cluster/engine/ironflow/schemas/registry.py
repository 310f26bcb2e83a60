"""Stores the schemas of events.

A schema is the system key `schema/<name> <rank>` with the home `@schemas`. The rank falls as the
version rises, so the first key of a name is its latest version. The value is a line of JSON, and
then the document as it was given. The key `usage` has the number and the bytes of all, as JSON.
"""

import json
from typing import NamedTuple

from cluster.engine.ironflow.calls import ApiError, not_found
from cluster.engine.ironflow.values import dump
from flo.exceptions import ConflictError
from flo.functions._store import system_keys as system
from flo.functions._store.gateway import Gateway
from flo.wire.messages.engine import SystemKeyChange, SystemKeyPage, SystemKeyRow, SystemKeysRead
from flo.wire.messages.engine_terms import system_key
from flo.wire.status import Reason

VERSION_MAX = 2**31 - 1
SCHEMAS_MAX = 5000
BYTES_MAX = 8 << 20
"""Of all schemas of an environment, which a listing reads."""

_HOME = b"@schemas"
_PREFIX = system_key(_HOME, b"schema/")
_USAGE = system_key(_HOME, b"usage")


class Schema(NamedTuple):
    """With the names that its fields have in messages."""

    event_name: str
    version: int
    description: str
    created_at: int
    schema_json: str

    @classmethod
    def of(cls, row: SystemKeyRow) -> "Schema":
        head, _, document = row.value.partition(b"\n")
        return cls(**json.loads(head), schema_json=document.decode())

    def encode(self) -> bytes:
        head = self._asdict()
        document: str = head.pop("schema_json")
        return dump(head) + b"\n" + document.encode()


async def find(gateway: Gateway, name: str, version: int) -> Schema | None:
    """The version 0 stands for the latest."""
    slot = gateway.home(_HOME)
    prefix = _key(name, version) if version else _prefix(name)
    page: SystemKeyPage = await gateway.ask(SystemKeysRead(gateway.namespace, slot, prefix), slot)
    return Schema.of(page.rows[0]) if page.rows else None


async def listing(gateway: Gateway, name: str = "") -> list[Schema]:
    """By name and version."""
    rows = await system.scan(gateway, gateway.home(_HOME), _prefix(name) if name else _PREFIX)
    return sorted(map(Schema.of, rows))


async def put(gateway: Gateway, schema: Schema) -> tuple[Schema, bool]:
    """What is stored now, and whether it is new. Raises ApiError."""
    key = _key(schema.event_name, schema.version)
    while True:
        row = await system.get(gateway, gateway.home(_HOME), key)
        new = schema._replace(created_at=Schema.of(row).created_at) if row else schema
        if (row and row.value == new.encode()) or await _replace(gateway, key, row, new.encode()):
            return new, row is None


async def remove(gateway: Gateway, name: str, version: int) -> None:
    """Raises ApiError."""
    while row := await system.get(gateway, gateway.home(_HOME), _key(name, version)):
        if await _replace(gateway, row.key, row, None):
            return
    raise no_schema(name, version)


def no_schema(name: str, version: int) -> ApiError:
    which = f" in version {version}" if version else ""
    return not_found(f"the event {name!r} has no schema{which}: ListSchemas shows those that exist")


def _prefix(name: str) -> bytes:
    return _PREFIX + name.encode() + b" "


def _key(name: str, version: int) -> bytes:
    return _prefix(name) + b"%010d" % (VERSION_MAX - version)


async def _replace(
    gateway: Gateway, key: bytes, old: SystemKeyRow | None, new: bytes | None
) -> bool:
    """False if another change came between."""
    slot = gateway.home(_HOME)
    usage = await system.get(gateway, slot, _USAGE)
    count, size = json.loads(usage.value) if usage else (0, 0)
    count += (new is not None) - (old is not None)
    size += len(new or b"") - len(old.value if old else b"")
    if new is not None and (count > SCHEMAS_MAX or size > BYTES_MAX):
        raise ApiError(
            "failed_precondition",
            f"{count} schemas totalling {size} bytes exceed the environment's limit of "
            f"{SCHEMAS_MAX} schemas or {BYTES_MAX} bytes. Delete old versions",
        )
    expected = {key: old.version if old else 0, _USAGE: usage.version if usage else 0}
    writes = SystemKeyChange(key, new), SystemKeyChange(_USAGE, dump([count, size]))
    try:
        await system.commit(gateway, slot, expected, writes)
    except ConflictError as error:
        if error.reason is not Reason.CAS_MISMATCH:
            raise
        return False
    return True
