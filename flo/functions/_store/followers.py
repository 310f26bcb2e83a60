"""What followers and their clients share: positions in streams, and the registry of a partition.

An entry of the registry says that the partition follows the events of a namespace or the stream
trigger of a function, or that it serves the endpoint of a function. The entries of all namespaces
are system keys of `ENGINE`, without a home. A key of one namespace may read and write that
namespace's entries (`cluster/gate/permissions.py`).
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from flo.wire.limits import U64_MAX
from flo.wire.messages.engine import (
    SystemKeyChange,
    SystemKeyPage,
    SystemKeyRow,
    SystemKeysCommit,
    SystemKeysRead,
)
from flo.wire.messages.engine_terms import ENDPOINT_END, ENGINE, REGISTRY
from flo.wire.messages.run import ExpectedVersion
from flo.wire.messages.stream import StreamId, StreamInfo, StreamInfoResult
from flo.wire.routing import slot_of, stream_home

if TYPE_CHECKING:
    from flo.functions._store.gateway import Gateway


def position_of(record: StreamId) -> bytes:
    return b"%016x%016x" % record


def id_at(position: bytes) -> StreamId:
    return StreamId(int(position[:16], 16), int(position[16:32], 16))


def id_after(position: bytes) -> StreamId:
    ms, sequence = id_at(position)
    return StreamId(ms + 1, 0) if sequence == U64_MAX else StreamId(ms, sequence + 1)


def stream_slot(gateway: Gateway, namespace: bytes, stream: bytes) -> int:
    return slot_of(namespace, stream_home(stream), gateway.partition_count)


async def end_of(gateway: Gateway, namespace: bytes, stream: bytes) -> bytes:
    """A position behind all records of a stream, and before all later ones."""
    slot = stream_slot(gateway, namespace, stream)
    info: StreamInfoResult = await gateway.ask(StreamInfo(namespace, stream), slot)
    return position_of(info.last)


class TriggerRegistryEntry(NamedTuple):
    """An entry of the registry. Without a function it stands for the namespace's events."""

    namespace: bytes
    function: bytes = b""
    is_endpoint: bool = False

    @property
    def key(self) -> bytes:
        # In digits, since a name may contain a slash.
        key = REGISTRY + f"{self.namespace.hex()}.{self.function.hex()}".encode()
        return key + ENDPOINT_END if self.is_endpoint else key


def followed_by(key: bytes) -> TriggerRegistryEntry | None:
    """None for a key that is no entry."""
    try:
        names = key.removeprefix(REGISTRY).removesuffix(ENDPOINT_END).decode().split(".")
        namespace, function = map(bytes.fromhex, names)
        return TriggerRegistryEntry(namespace, function, key.endswith(ENDPOINT_END))
    except ValueError:
        return None


async def entry_of(
    gateway: Gateway, slot: int, followed: TriggerRegistryEntry
) -> SystemKeyRow | None:
    page: SystemKeyPage = await gateway.ask(SystemKeysRead(ENGINE, slot, followed.key), slot)
    return page.rows[0] if page.rows and page.rows[0].key == followed.key else None


async def set_entry(
    gateway: Gateway, slot: int, followed: TriggerRegistryEntry, value: bytes | None, version: int
) -> None:
    """Starts the follower anew, or ends it with None. Raises ConflictError."""
    writes = (SystemKeyChange(followed.key, value), SystemKeyChange(REGISTRY, b""))
    await gateway.write(
        SystemKeysCommit(ENGINE, slot, (ExpectedVersion(followed.key, version),), writes), slot
    )
