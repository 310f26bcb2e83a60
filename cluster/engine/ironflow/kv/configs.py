"""The calls about config documents: JSON objects, which are the values of one store."""

from collections.abc import AsyncIterator

from cluster.engine.ironflow.calls import (
    Call,
    Message,
    Reply,
    RestRoute,
    Route,
    WatchRoute,
    not_found,
)
from cluster.engine.ironflow.kv.rows import CONFIG, PUT, Entry
from cluster.engine.ironflow.kv.store import READS_MAX, Store, condition_of, key_of
from cluster.engine.ironflow.kv.watch import Watcher
from cluster.engine.ironflow.large_replies import reply_grows_to
from cluster.engine.ironflow.values import dump, load_object, stored, time_text

_LISTED_BYTES_MAX = 16 << 20
"""A listing has no `data` for the documents beyond this."""


async def list_configs(call: Call) -> Reply:
    store, listed, size = Store(call, CONFIG), [], 0
    heads = [each async for each in store.heads() if each[1].is_live]
    for at in range(0, len(heads), READS_MAX):
        for entry in await store.get_all(heads[at : at + READS_MAX]):
            size += len(entry.value)
            await reply_grows_to(size)
            if entry.operation == PUT:
                listed.append(_shown(entry) if size <= _LISTED_BYTES_MAX else _summary(entry))
    return Reply({"configs": listed, "count": len(listed)})


async def get_config(call: Call) -> Reply:
    name = _name(call)
    entry = await Store(call, CONFIG).get(name)
    if entry is None or entry.operation != PUT:
        raise not_found(f"config not found: {name!r:.80}. Check the name and environment")
    return Reply(_shown(entry), headers=(("etag", f'"{entry.revision}"'),))


async def set_config(call: Call) -> Reply:
    name, value = _name(call), dump(load_object(call.body))
    revision = await Store(call, CONFIG).put(name, value, condition_of(call.headers))
    return Reply({"name": name, "revision": revision})


async def patch_config(call: Call) -> Reply:
    name, fields = _name(call), load_object(call.body)

    def merged(present: bytes | None) -> bytes:
        return dump({**stored(present or b"{}"), **fields})

    revision = await Store(call, CONFIG).put(name, merged, condition_of(call.headers))
    return Reply({"name": name, "revision": revision})


async def delete_config(call: Call) -> Reply:
    await Store(call, CONFIG).delete(_name(call), condition_of(call.headers))
    return Reply(status=204)


async def watch_config(call: Call) -> AsyncIterator[object]:
    name = _name(call)
    watcher = Watcher(Store(call, CONFIG), name, name.__eq__)
    return await watcher.open(lambda entry: {"type": "config_update", **_shown(entry)})


def _name(call: Call) -> str:
    return key_of("the config name", call.path["name"])


def _summary(entry: Entry) -> Message:
    return {"name": entry.key, "revision": entry.revision, "updatedAt": time_text(entry.time_ms)}


def _shown(entry: Entry) -> Message:
    """The data of a deleted document is null."""
    return {**_summary(entry), "data": stored(entry.value)}


_CONFIG = "/api/v1/config/{name}"

ROUTES: tuple[Route, ...] = (
    RestRoute("GET", "/api/v1/config", list_configs),
    RestRoute("GET", _CONFIG, get_config),
    RestRoute("POST", _CONFIG, set_config),
    RestRoute("PATCH", _CONFIG, patch_config),
    RestRoute("DELETE", _CONFIG, delete_config),
    WatchRoute(_CONFIG + "/watch", watch_config),
)
