"""What the namespaces of environments hold."""

import asyncio

from flo.functions._store.gateway import Gateway
from flo.wire.limits import NAMESPACE_BYTES_MAX, NAMESPACES_MAX
from flo.wire.messages.engine import SystemKeysRead
from flo.wire.messages.kv import NamespaceList
from flo.wire.messages.run import FunctionList

LISTED_MAX = 10_000

_KINDS = (
    "keys, queues, streams, events or settings",
    "functions or runs",
    "secrets, buckets or other records of the engine",
)


async def namespaces(gateway: Gateway) -> list[bytes]:
    """The first `LISTED_MAX` of those that `flo namespace list` shows."""
    found: list[bytes] = []
    while len(found) < LISTED_MAX:
        after = found[-1] if found else b""
        pages = await asyncio.gather(
            *(
                gateway.ask(NamespaceList(partition, NAMESPACES_MAX, after), partition)
                for partition in range(gateway.partition_count)
            )
        )
        names = sorted({entry.name for page in pages for entry in page.entries})
        found += names[:NAMESPACES_MAX]
        if len(names) <= NAMESPACES_MAX and not any(page.more for page in pages):
            break
    return found


async def held(gateway: Gateway) -> list[str]:
    """The kinds of things that the namespace has, in words."""
    found = await asyncio.gather(*(_has(gateway, p) for p in range(gateway.partition_count)))
    return [kind for at, kind in enumerate(_KINDS) if any(each[at] for each in found)]


async def _has(gateway: Gateway, partition: int) -> tuple[bool, bool, bool]:
    name = gateway.namespace
    before = (name[:-1] + bytes([name[-1] - 1])).ljust(NAMESPACE_BYTES_MAX, b"\xff")
    listed, defined, system = await asyncio.gather(
        gateway.ask(NamespaceList(partition, 1, before), partition),
        gateway.ask(FunctionList(name, partition, b"", limit=1), partition),
        gateway.ask(SystemKeysRead(name, partition, b""), partition),
    )
    is_listed = any(entry.name == name for entry in listed.entries)
    return is_listed, bool(defined.functions), bool(system.rows)
