"""Stream triggers: a function gets a run for each record of a stream, or for each batch.

The trigger and its cursor are system keys in the function's home, where the engine follows.
"""

import json
from contextlib import suppress
from typing import NamedTuple

from flo._validation.checks import within
from flo._validation.names import decode_key, encode_key
from flo.exceptions import ConflictError, ValidationError
from flo.functions._store import system_keys as system
from flo.functions._store.followers import TriggerRegistryEntry, end_of, entry_of, set_entry
from flo.functions._store.gateway import Gateway
from flo.wire.limits import NAMESPACE_BYTES_MAX, TTL_MS_MAX
from flo.wire.messages.engine import SystemKeyChange
from flo.wire.messages.engine_terms import system_key

BATCH_SIZE_MAX = 10_000


class StreamTrigger(NamedTuple):
    stream: bytes
    namespace: bytes = b""
    """That of the stream; empty for the function's."""
    group: bytes = b""
    """Only kept: the trigger has a cursor of its own, and joins no consumer group."""
    batch_size: int = 1
    """Above 1, the input of a run is a JSON array of up to so many payloads."""
    batch_timeout_ms: int = 5000
    """How long the first record of a batch waits for the others."""
    paused: bool = False
    """Records wait meanwhile, for as long as their stream keeps them."""


def trigger_key(function: bytes) -> bytes:
    return system_key(function, b"trigger")


def cursor_key(function: bytes) -> bytes:
    """Holds the position of the last record that has started a run."""
    return system_key(function, b"followed")


def decode_trigger(data: bytes) -> StreamTrigger:
    fields = json.loads(data)
    names = [each.encode(errors="surrogateescape") for each in fields[:3]]
    return StreamTrigger._make([*names, *fields[3:6]])


def _encode(trigger: StreamTrigger) -> bytes:
    return json.dumps([*map(decode_key, trigger[:3]), *trigger[3:]]).encode()


async def set_stream_trigger(
    gateway: Gateway, function: bytes, trigger: StreamTrigger | None
) -> None:
    """Sets the trigger of a function, or removes it with None; may be repeated.

    A trigger begins at the end of its stream, and keeps its place while the stream is the same.
    Raises ValidationError.
    """
    if trigger is not None:
        trigger = trigger._replace(namespace=trigger.namespace or gateway.namespace)
        _check(trigger)
    while True:
        with suppress(ConflictError):
            return await _set(gateway, function, trigger)


async def may_follow(gateway: Gateway, function: bytes, trigger: StreamTrigger) -> bool:
    """Whoever writes in a namespace can store any trigger. So a stream of another namespace counts
    only if the registry names it too, for which the writer needs the permission to read there."""
    if trigger.namespace == gateway.namespace:
        return True
    entry = await entry_of(
        gateway, gateway.home(function), TriggerRegistryEntry(gateway.namespace, function)
    )
    return entry is not None and decode_trigger(entry.value)[:2] == trigger[:2]


def _check(trigger: StreamTrigger) -> None:
    if len(trigger.namespace) > NAMESPACE_BYTES_MAX or 0 in trigger.namespace:
        raise ValidationError(
            f"the namespace of a trigger must have at most {NAMESPACE_BYTES_MAX} bytes, and no "
            "NUL byte"
        )
    encode_key(trigger.namespace, trigger.stream, "stream of a trigger")
    within("batch_size", trigger.batch_size, 1, BATCH_SIZE_MAX)
    within("batch_timeout_ms", trigger.batch_timeout_ms, 0, TTL_MS_MAX)


async def _set(gateway: Gateway, function: bytes, trigger: StreamTrigger | None) -> None:
    slot, key = gateway.home(function), trigger_key(function)
    followed = TriggerRegistryEntry(gateway.namespace, function)
    # The entry is read first and written last, so that of two callers one begins again.
    entry = await entry_of(gateway, slot, followed)
    row = await system.get(gateway, slot, key)
    value = None if trigger is None else _encode(trigger)
    is_changed = value != (None if row is None else row.value)
    if is_changed:
        writes = [SystemKeyChange(key, value)]
        if trigger is None:
            writes.append(SystemKeyChange(cursor_key(function), None))
        elif row is None or decode_trigger(row.value)[:2] != trigger[:2]:
            end = await end_of(gateway, trigger.namespace, trigger.stream)
            writes.append(SystemKeyChange(cursor_key(function), end))
        await system.commit(gateway, slot, {key: 0 if row is None else row.version}, tuple(writes))
    if is_changed or value != (None if entry is None else entry.value):
        await set_entry(gateway, slot, followed, value, 0 if entry is None else entry.version)
