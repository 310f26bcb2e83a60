"""The calls about config documents: JSON objects, which are the values of one store."""

from collections.abc import AsyncIterator

from cluster.engine.ironflow.calls import (
    Call,
    Message,
    RestReply,
    RestRoute,
    Route,
    WatchRoute,
    not_found,
)
from cluster.engine.ironflow.kv.rows import CONFIG, PUT, BucketEntry
from cluster.engine.ironflow.kv.store import READS_MAX, BucketStore, condition_of, key_of
from cluster.engine.ironflow.kv.watch import BucketWatcher
from cluster.engine.ironflow.large_replies import reply_grows_to
from cluster.engine.ironflow.values import dump, load_object, stored, time_text

_LISTED_BYTES_MAX = 16 << 20
"""A listing has no `data` for the documents beyond this."""


async def list_configs(call: Call) -> RestReply:
    store, listed, size = BucketStore(call, CONFIG), [], 0
    heads = [each async for each in store.heads() if each[1].is_live]
    for at in range(0, len(heads), READS_MAX):
        for entry in await store.get_all(heads[at : at + READS_MAX]):
            size += len(entry.value)
            await reply_grows_to(size)
            if entry.operation == PUT:
                listed.append(document_of(entry) if size <= _LISTED_BYTES_MAX else _summary(entry))
    return RestReply({"configs": listed, "count": len(listed)})


async def get_config(call: Call) -> RestReply:
    name = _name(call)
    entry = await BucketStore(call, CONFIG).get(name)
    if entry is None or entry.operation != PUT:
        raise not_found(f"config not found: {name!r:.80}. Check the name and environment")
    return RestReply(document_of(entry), headers=(("etag", f'"{entry.revision}"'),))


async def set_config(call: Call) -> RestReply:
    name, value = _name(call), dump(load_object(call.body))
    revision = await BucketStore(call, CONFIG).put(name, value, condition_of(call.headers))
    return RestReply({"name": name, "revision": revision})


async def patch_config(call: Call) -> RestReply:
    name, fields = _name(call), load_object(call.body)

    def merged(present: bytes | None) -> bytes:
        return dump({**stored(present or b"{}"), **fields})

    revision = await BucketStore(call, CONFIG).put(name, merged, condition_of(call.headers))
    return RestReply({"name": name, "revision": revision})


async def delete_config(call: Call) -> RestReply:
    await BucketStore(call, CONFIG).delete(_name(call), condition_of(call.headers))
    return RestReply(status=204)


async def watch_config(call: Call) -> AsyncIterator[object]:
    name = _name(call)
    watcher = BucketWatcher(BucketStore(call, CONFIG), name, name.__eq__)
    return await watcher.open(lambda entry: {"type": "config_update", **document_of(entry)})


def _name(call: Call) -> str:
    return key_of("the config name", call.path["name"])


def _summary(entry: BucketEntry) -> Message:
    return {"name": entry.key, "revision": entry.revision, "updatedAt": time_text(entry.time_ms)}


def document_of(entry: BucketEntry) -> Message:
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
