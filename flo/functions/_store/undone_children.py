"""The system keys that tell other sagas that a keyed child's result was undone.

A marker is `undone/<run>` at the home of the child's function. Its value is its time to live, the
`keep` of that function. Workers of 0.19.0 know it only without a home, which exports leave out, so
both forms are written and read.
"""

from flo.functions._store import system_keys
from flo.functions._store.gateway import Gateway
from flo.wire.messages.engine import SystemKeyChange
from flo.wire.messages.engine_terms import system_key
from flo.wire.messages.run_ids import slot_of_id


async def mark(gateway: Gateway, function: bytes, run: bytes) -> None:
    for each in await gateway.functions(slot_of_id(run), function):
        if each.name == function:
            await _put(gateway, function, run, each.settings.keep_ms)


async def renew(gateway: Gateway, function: bytes, run: bytes) -> bool:
    """Returns whether it has a marker, which must then last as long as the child's replacement."""
    for key in _keys_of(function, run):
        if (row := await system_keys.get(gateway, slot_of_id(run), key)) is not None:
            await _put(gateway, function, run, int(row.value))
            return True
    return False


async def _put(gateway: Gateway, function: bytes, run: bytes, ttl_ms: int) -> None:
    changes = [SystemKeyChange(key, b"%d" % ttl_ms, ttl_ms) for key in _keys_of(function, run)]
    await system_keys.commit(gateway, slot_of_id(run), {}, tuple(changes))


def _keys_of(function: bytes, run: bytes) -> tuple[bytes, bytes]:
    name = b"undone/" + run.hex().encode()
    return system_key(function, name), name
