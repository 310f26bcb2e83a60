"""The system keys that tell other sagas that a keyed child's result was undone.

A marker is `undone/<run>` in the child's partition. Its value is its time to live, the `keep` of
the child's function. It has no home, so exports leave it out.
"""

from flo.functions._store import system_keys
from flo.functions._store.gateway import Gateway
from flo.wire.messages.engine import SystemKeyChange
from flo.wire.messages.run_ids import slot_of_id


async def mark(gateway: Gateway, function: bytes, run: bytes) -> None:
    for each in await gateway.functions(slot_of_id(run), function):
        if each.name == function:
            await _put(gateway, run, each.settings.keep_ms)


async def renew(gateway: Gateway, run: bytes) -> bool:
    """Returns whether it has a marker, which must then last as long as the child's replacement."""
    row = await system_keys.get(gateway, slot_of_id(run), _key_of(run))
    if row is not None:
        await _put(gateway, run, int(row.value))
    return row is not None


async def _put(gateway: Gateway, run: bytes, ttl_ms: int) -> None:
    change = SystemKeyChange(_key_of(run), b"%d" % ttl_ms, ttl_ms)
    await system_keys.commit(gateway, slot_of_id(run), {}, (change,))


def _key_of(run: bytes) -> bytes:
    return b"undone/" + run.hex().encode()
