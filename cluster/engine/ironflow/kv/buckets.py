"""The calls about KV buckets and their keys."""

import re
from base64 import b64encode
from collections.abc import AsyncIterator
from contextlib import suppress
from functools import partial
from os import urandom

from cluster.engine.ironflow.calls import (
    ApiError,
    Call,
    Message,
    RestReply,
    RestRoute,
    Route,
    WatchRoute,
    invalid,
    not_found,
)
from cluster.engine.ironflow.kv import rows
from cluster.engine.ironflow.kv import sweep as kv_sweep
from cluster.engine.ironflow.kv.rows import BucketEntry, BucketSettings
from cluster.engine.ironflow.kv.store import BucketStore, condition_of, key_of, no_bucket
from cluster.engine.ironflow.kv.watch import BucketWatcher, refusal
from cluster.engine.ironflow.large_replies import reply_grows_to
from cluster.engine.ironflow.values import field, load_object, time_text
from flo.exceptions import ConflictError
from flo.functions._sourcing.wildcards import WildcardPattern
from flo.functions._store import system_keys as system
from flo.wire.limits import I64_MAX
from flo.wire.messages.engine import SystemKeyChange, SystemKeyRow
from flo.wire.messages.engine_terms import system_key

_NAME_MAX = 128
_DESCRIPTION_MAX = 4096
_HISTORY_MAX = 64
_TTL_S_MAX = 100 * 365 * 86_400
_LISTED_BYTES_MAX = 16 << 20
"""For keys or a history. The Python SDK refuses a reply of twice that size."""
_is_name = re.compile(f"[A-Za-z0-9_-]{{1,{_NAME_MAX}}}").fullmatch


async def create_bucket(call: Call) -> RestReply:
    fields = load_object(call.body)
    name, description = field(fields, "name", ""), field(fields, "description", "")
    if len(description) > _DESCRIPTION_MAX:
        raise invalid(
            f"description has {len(description)} characters: at most {_DESCRIPTION_MAX} are allowed"
        )
    home, gateway = _home_of(name), call.gateway
    settings = BucketSettings(
        urandom(8).hex(),
        gateway.now_ms(),
        description,
        _limit(fields, "ttl_seconds", _TTL_S_MAX),
        _limit(fields, "max_value_size", I64_MAX),
        _limit(fields, "max_bytes", I64_MAX),
        _limit(fields, "history", _HISTORY_MAX) or 1,
    )
    kv_sweep.resume(call)
    key = system_key(home, rows.SETTINGS)
    write = SystemKeyChange(key, rows.encode(settings))
    try:
        await system.commit(gateway, gateway.home(home), {key: 0}, (write,))
    except ConflictError:
        message = f"the bucket {name!r} exists already: use it, or delete it first"
        raise ApiError("already_exists", message) from None
    return RestReply(_info(home, settings, 0, 0), 201)


async def list_buckets(call: Call) -> RestReply:
    kv_sweep.resume(call)
    found = sorted([(home, row) async for home, row in kv_sweep.homes(call.gateway) if row])
    infos = [await _counted(BucketStore(call, *each)) for each in found]
    return RestReply({"buckets": infos, "count": len(infos)})


async def get_bucket(call: Call) -> RestReply:
    return RestReply(await _counted(await _store(call)))


async def delete_bucket(call: Call) -> RestReply:
    home = _home_of(call.path["bucket"])
    if row := await _settings(call, home):
        with suppress(ApiError):  # Somebody else was faster.
            await BucketStore(call, home, row).end()
    call.site.spawn(kv_sweep.sweep(call.gateway, home))
    return RestReply(status=204)


async def list_keys(call: Call) -> RestReply:
    pattern, keys, size = WildcardPattern(call.query.get("filter") or ">"), [], 0
    async for key, head in (await _store(call)).heads(pattern.prefix):
        if head.is_live and pattern.fits(key):
            keys.append(key)
            size += len(key.encode()) + 3
            await reply_grows_to(size)
            if size > _LISTED_BYTES_MAX:
                raise invalid(
                    f"the key listing exceeds {_LISTED_BYTES_MAX >> 20} MiB: narrow the filter"
                )
    return RestReply({"keys": keys, "count": len(keys)})


async def get_key(call: Call) -> RestReply:
    key, store = key_of("the key", call.path["key"]), await _store(call)
    if _flag(call, "history"):
        entries = await store.history(key, _LISTED_BYTES_MAX)
        return RestReply({"entries": list(map(_shown, entries)), "count": len(entries)})
    entry = await store.get(key)
    if entry is None or entry.operation != rows.PUT:
        raise not_found(f"key not found: {key!r:.80} was never written, is deleted or has expired")
    return RestReply(_shown(entry), headers=(("etag", f'"{entry.revision}"'),))


async def put_key(call: Call) -> RestReply:
    key, condition = key_of("the key", call.path["key"]), condition_of(call.headers)
    return RestReply({"revision": await (await _store(call)).put(key, call.body, condition)})


async def delete_key(call: Call) -> RestReply:
    key, condition = key_of("the key", call.path["key"]), condition_of(call.headers)
    await (await _store(call)).delete(key, condition, purge=_flag(call, "purge"))
    return RestReply(status=204)


async def watch_bucket(call: Call) -> AsyncIterator[object]:
    try:
        pattern = WildcardPattern(call.query.get("key") or ">")
        watcher = BucketWatcher(await _store(call), pattern.prefix, pattern.fits)
        return await watcher.open(partial(_frame, call.path["bucket"]))
    except ApiError as error:
        return refusal(error)


def _frame(bucket: str, entry: BucketEntry) -> object:
    return {"type": "kv_update", "bucket": bucket, **_shown(entry)}


def _shown(entry: BucketEntry) -> Message:
    return {
        "key": entry.key,
        "value": b64encode(entry.value).decode(),
        "revision": entry.revision,
        "created_at": time_text(entry.time_ms),
        "operation": entry.operation,
    }


async def _counted(store: BucketStore) -> Message:
    return _info(store.home, store.settings, *await store.count())


def _info(home: bytes, settings: BucketSettings, keys: int, size: int) -> Message:
    given = {name: value for name, value in settings._asdict().items() if value}
    return {
        "name": home.removeprefix(rows.BUCKETS).decode(),
        "values": keys,
        "bytes": size,
        "created_at": time_text(settings.created_ms),
        **{name: value for name, value in given.items() if name not in ("life", "created_ms")},
    }


async def _store(call: Call) -> BucketStore:
    home = _home_of(call.path["bucket"])
    row = await _settings(call, home)
    if row is None:
        raise no_bucket(home)
    return BucketStore(call, home, row)


async def _settings(call: Call, home: bytes) -> SystemKeyRow | None:
    kv_sweep.resume(call)
    return await system.get(call.gateway, call.gateway.home(home), system_key(home, rows.SETTINGS))


def _home_of(name: str) -> bytes:
    if not _is_name(name):
        raise invalid(
            f"invalid bucket name {name!r:.80}: use 1 to {_NAME_MAX} letters, digits, - or _"
        )
    return rows.BUCKETS + name.encode()


def _limit(fields: Message, name: str, most: int) -> int:
    """Clients say "no limit" with 0 or -1."""
    number = field(fields, name, 0)
    if not -1 <= number <= most:
        raise invalid(f"invalid {name} {number!r:.80}: expected 0 to {most}")
    return max(number, 0)


def _flag(call: Call, name: str) -> bool:
    text = call.query.get(name, "false").lower()
    if text not in ("true", "false"):
        raise invalid(f"invalid {name} {text!r:.80}: expected true or false")
    return text == "true"


_BUCKETS = "/api/v1/kv/buckets"
_KEY = _BUCKETS + "/{bucket}/keys/{key*}"

ROUTES: tuple[Route, ...] = (
    RestRoute("POST", _BUCKETS, create_bucket),
    RestRoute("GET", _BUCKETS, list_buckets),
    RestRoute("GET", _BUCKETS + "/{bucket}", get_bucket),
    RestRoute("DELETE", _BUCKETS + "/{bucket}", delete_bucket),
    RestRoute("GET", _BUCKETS + "/{bucket}/keys", list_keys),
    RestRoute("GET", _KEY, get_key),
    RestRoute("PUT", _KEY, put_key),
    RestRoute("DELETE", _KEY, delete_key),
    WatchRoute(_BUCKETS + "/{bucket}/watch", watch_bucket),
)
