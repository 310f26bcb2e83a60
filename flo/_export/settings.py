"""The settings of namespaces and the limits of queues, as exports have them.

They are no objects, because importers refuse a type that they do not know. They are a field of a
file's header, where importers ignore what they do not know.
"""

import asyncio
from collections.abc import Sequence
from typing import NamedTuple, cast

from flo._export.fields import Document, Number, Text
from flo._export.runs import ListField
from flo._rpc.caller import RpcCaller
from flo._validation.names import decode_key
from flo.exceptions import ServerError
from flo.wire.limits import (
    KEY_WITH_NAMESPACE_BYTES_MAX,
    NAMESPACE_BYTES_MAX,
    NAMESPACES_MAX,
    QUOTA_MAX,
    U32_MAX,
)
from flo.wire.messages import usage
from flo.wire.messages.kv import NamespaceList, NamespacePage, NamespaceSet
from flo.wire.messages.queue import QueueList, QueueListing
from flo.wire.status import Reason

_HISTORY_BYTES_MAX = 1 << 40
_LIST = ListField(
    "settings",
    U32_MAX,
    Text("namespace", NAMESPACE_BYTES_MAX, is_name=True),
    Text("queue", KEY_WITH_NAMESPACE_BYTES_MAX, optional=True),
    Number("history_bytes", most=_HISTORY_BYTES_MAX, without=None),
    *(Number(name, most=QUOTA_MAX, without=0) for name in ("max_messages", "max_bytes")),
)


class StoredSettings(NamedTuple):
    """Those of a queue or, without one, of a namespace. A limit of 0 is none."""

    namespace: bytes
    queue: bytes = b""
    history_bytes: int | None = None
    max_messages: int = 0
    max_bytes: int = 0


def write_settings(header: Document, settings: Sequence[StoredSettings]) -> None:
    _LIST.write(header, settings)


def settings_in(header: Document) -> list[StoredSettings]:
    """Raises Malformed."""
    return [StoredSettings._make(row) for row in _LIST.read(header)]


def of_namespaces(histories: dict[bytes, int], limits: dict[bytes, int]) -> list[StoredSettings]:
    names = sorted({*histories, *limits})
    return [StoredSettings(it, b"", histories.get(it), 0, limits.get(it, 0)) for it in names]


def selected(
    settings: list[StoredSettings], namespace: bytes | None, prefix: bytes
) -> list[StoredSettings]:
    """A prefix selects only queues, since the settings of a namespace affect all its names."""
    found = [it for it in settings if namespace in (None, it.namespace)]
    return sorted([it for it in found if it.queue.startswith(prefix)], key=lambda it: it[:2])


async def read_settings(
    caller: RpcCaller, namespace: bytes | None, prefix: bytes
) -> list[StoredSettings]:
    """Those that differ from the defaults. Raises FloError."""
    names, histories = await _read_histories(caller)
    limits = await _read_limits(caller)
    found = of_namespaces(histories, limits or {})
    for name in names if limits is not None else ():
        if namespace in (None, name) and len(name + prefix) <= KEY_WITH_NAMESPACE_BYTES_MAX:
            found += await _read_queues(caller, name, prefix)
    return selected(found, namespace, prefix)


async def _read_histories(caller: RpcCaller) -> tuple[set[bytes], dict[bytes, int]]:
    """All namespaces, and their bounds. Where partitions differ, the highest counts."""
    names: set[bytes] = set()
    bounds: dict[bytes, int] = {}
    for partition in range(caller.partition_count):
        after: bytes | None = b""
        while after is not None:
            asked = NamespaceList(partition, NAMESPACES_MAX, after)
            page = cast(NamespacePage | None, await _ask_if_known(caller, asked))
            if page is None:
                break
            for name, nbytes in page.entries:
                names.add(name)
                if nbytes is not None and nbytes != page.default:
                    bounds[name] = max(nbytes, bounds.get(name, 0))
            after = page.entries[-1][0] if page.more else None
    return names, bounds


async def _read_limits(caller: RpcCaller) -> dict[bytes, int] | None:
    """Those of namespaces. None if a node is too old for limits, so that the cluster has none."""
    limits: dict[bytes, int] = {}
    for partition in range(caller.partition_count):
        found = await _ask_if_known(caller, usage.NamespaceUsageRead(partition, b"", 0))
        if found is None:
            return None
        for each in cast(usage.PartitionUsage, found).namespaces:
            if each.max_bytes > limits.get(each.name, 0):
                limits[each.name] = each.max_bytes
    return limits


async def _ask_if_known(
    caller: RpcCaller, body: NamespaceList | usage.NamespaceUsageRead
) -> object:
    try:
        return await caller.call(body, partition=body.partition)
    except ServerError as error:
        if error.reason in (Reason.MALFORMED, Reason.UNKNOWN_OP):
            return None
        raise


async def _read_queues(caller: RpcCaller, namespace: bytes, prefix: bytes) -> list[StoredSettings]:
    found: list[StoredSettings] = []
    cursor: bytes | None = b""
    while cursor is not None:
        page = cast(QueueListing, await caller.call(QueueList(namespace, prefix, None, cursor)))
        read = await asyncio.gather(*(_of_queue(caller, namespace, it.name) for it in page.queues))
        found += [each for each in read if each.max_messages or each.max_bytes]
        cursor = page.cursor
    return found


async def _of_queue(caller: RpcCaller, namespace: bytes, queue: bytes) -> StoredSettings:
    body = usage.QueueUsageRead(namespace, queue)
    answer = await caller.call(body, partition=caller.partition_of(namespace, queue))
    used = cast(usage.QueueUsageResult, answer)
    return StoredSettings(namespace, queue, None, used.max_messages, used.max_bytes)


class SettingsImport:
    """Sets what the cluster lacks. Its methods raise FloError."""

    def __init__(
        self, caller: RpcCaller, settings: list[StoredSettings], *, overwrite: bool
    ) -> None:
        self._caller = caller
        self._settings = settings
        self._overwrite = overwrite
        self.dry_run = False
        self.changed = 0
        self.kept: list[str] = []
        """Describes each setting that the cluster has with another value."""

    async def set_histories(self) -> None:
        """Comes before the keys, which otherwise lose the versions beyond the default."""
        wanted = [it for it in self._settings if it.history_bytes is not None and not it.queue]
        present = (await _read_histories(self._caller))[1] if wanted else {}
        for each in wanted:
            nbytes = cast(int, each.history_bytes)
            if self._takes(each, "history size", present.get(each.namespace), nbytes):
                for it in range(self._caller.partition_count):
                    await self._caller.call(NamespaceSet(it, each.namespace, nbytes), partition=it)

    async def set_limits(self) -> None:
        """Comes after the data, which may exceed a limit."""
        caller = self._caller
        wanted = [it for it in self._settings if it.max_bytes or (it.queue and it.max_messages)]
        present = (await _read_limits(caller) if wanted else None) or {}
        for each in wanted:
            namespace, queue, _, messages, nbytes = each
            if queue:
                old = (await _of_queue(caller, namespace, queue))[3:]
                if self._takes(each, "limit", old if any(old) else None, (messages, nbytes)):
                    body = usage.QueueSetLimits(namespace, queue, messages, nbytes)
                    home = caller.partition_of(namespace, queue)
                    await caller.call(body, partition=home, is_write=True)
            elif self._takes(each, "limit", present.get(namespace), nbytes):
                for it in range(caller.partition_count):
                    await caller.call(usage.NamespaceSetLimit(namespace, it, nbytes), partition=it)

    def _takes(self, settings: StoredSettings, what: str, old: object, new: object) -> bool:
        """An equal value is set again: an interrupted import may have missed some partitions."""
        if old is None or old == new or self._overwrite:
            self.changed += old != new
            return not self.dry_run
        queue = f"queue {decode_key(settings.queue)!r} in " if settings.queue else ""
        self.kept.append(f"{queue}namespace {decode_key(settings.namespace)!r} has another {what}")
        return False
