"""All that a client reads of what a cluster holds, as JSON can say it.

It runs with the code of a release, when its data is made, and with the present code.
"""

import asyncio
from dataclasses import fields, is_dataclass
from enum import Enum
from hashlib import blake2b

from flo import FloClient, HistoryOptions, QueueListOptions, ScanOptions, StreamListOptions
from flo.stream_types import StreamID, StreamReadOptions
from flo.types import DlqListOptions

_BYTES_SHOWN = 64
_CHARACTERS_SHOWN = 1000


async def seen(
    client: FloClient, namespaces: list[str], groups: list[list[str]]
) -> dict[str, object]:
    """Every key, queue and stream of some namespaces, and some consumer groups, by their place."""
    found: dict[str, object] = {}
    for space in namespaces:
        found |= await _namespace(space, client.with_namespace(space))
    if "runs" in namespaces:  # Since 0.5.0.
        async for each in client.export("runs"):
            if "function" in each:
                found[f"runs {each['type']} {each.get('run', each['function'])}"] = each
    if "spread" in namespaces:  # Since 0.6.0.
        for space in ("redis0", "redis1", "redis2"):
            found[f"{space} database"] = [each async for each in client.export(space)]
    if "engine" in namespaces:  # Since 0.7.0.
        found["engine export"] = [each async for each in client.export("engine")]
        found["engine workflow"] = plain(
            await client.with_namespace("engine").workflow.status("waiting")
        )
    if "two" in namespaces:  # Since 0.8.0.
        for space in ("one", "two"):
            found[f"{space} export"] = [each async for each in client.export(space)]
        keys = map(plain, (await client.keys.list()).keys)
        found["control keys"] = [
            {name: key[name] for name in key if "used" not in name} for key in keys
        ]
        found["control audit"] = [plain(each) for each in (await client.keys.audit()).records]
    if "history" in namespaces:  # Since 0.9.0.
        found["history export"] = [each async for each in client.export("history")]
    if "scripted" in namespaces:  # Since 0.10.0.
        for space in ("redis4", "redis5", "redis6", "types"):
            found[f"{space} database"] = [each async for each in client.export(space)]
    if "deploys" in namespaces:  # Since 0.13.0.
        found["deploys export"] = [it async for it in client.export("deploys") if "function" in it]
    if "origins" in namespaces:  # Since 0.14.0.
        origins = client.with_namespace("origins")
        found["origins export"] = [it async for it in client.export("origins") if "function" in it]
        found["origins list"] = plain(await origins.runs.list("charge"))
    if "ranked" in namespaces:  # Since 0.17.0.
        for space in ("redis7", "redis8"):
            found[f"{space} database"] = [each async for each in client.export(space)]
    if "limits" in namespaces:  # Since 0.18.0.
        found |= await _of_level_20(client)
    if "once" in namespaces:  # Since 0.19.0.
        found |= await _of_level_21(client)
    for space, stream, group in groups:
        place = f"{space} group {stream} {group}"
        found[place] = await _group(client.with_namespace(space), stream, group)
    return found


def lacking(expected: object, found: object, place: str = "") -> list[str]:
    """Where `found` is not what is expected. Later releases may tell more of a thing."""
    if isinstance(expected, dict) and isinstance(found, dict):
        return [
            each
            for name, value in expected.items()
            for each in lacking(value, found.get(name, "nothing"), f"{place}/{name}")
        ]
    if isinstance(expected, list) and isinstance(found, list) and len(expected) == len(found):
        return [
            each
            for number, (value, other) in enumerate(zip(expected, found, strict=True))
            for each in lacking(value, other, f"{place}/{number}")
        ]
    return [] if expected == found else [f"{place}: {found!r} instead of {expected!r}"]


async def _of_level_20(client: FloClient) -> dict[str, object]:
    found: dict[str, object] = {}
    for space in ("limits", "limits-last", "limits-imported"):
        own = client.with_namespace(space)
        found[f"{space} export"] = [_shortened(each) async for each in client.export(space)]
        found[f"{space} usage"] = plain(await own.queue.usage("bounded"))
        found[f"{space} search"] = plain(await own.runs.list("tagged", tags=["red"]))
    for space in ("limits", "limits-last-full"):
        (usage,) = (await client.namespaces.usage(space, stale=True)).namespaces
        found[f"{space} limit"] = usage.max_bytes
    for space in ("redis9", "redis10", "redis11", "redis12"):
        found[f"{space} database"] = [_shortened(each) async for each in client.export(space)]
    found["patterns export"] = [each async for each in client.export("patterns")]
    found["patterns schedules"] = plain(await client.with_namespace("patterns").schedules.list())
    return found


async def _of_level_21(client: FloClient) -> dict[str, object]:
    found: dict[str, object] = {}
    for space in ("once", "once-last", "once-imported"):
        runs = client.with_namespace(space).runs
        found[f"{space} export"] = exported = [each async for each in client.export(space)]
        for name in ("undone", "unfinished", "continued", "retrying", "retried", "forced"):
            found[f"{space} list {name}"] = plain(await runs.list(name))
        for it in exported:
            if "run" in it and it["function"] == "publishing":  # It is kept for a day.
                chunks = runs.get(it["run"]).output()
                found[f"{space} output"] = [plain(each) async for each in chunks]
    return found


def _shortened(value: object) -> object:
    """An exported object, with digests for its long texts."""
    if isinstance(value, dict):
        return {name: _shortened(each) for name, each in value.items()}
    if isinstance(value, str) and len(value) > _CHARACTERS_SHOWN:
        return plain(value.encode())
    return value


async def _namespace(space: str, client: FloClient) -> dict[str, object]:
    keys = await _pages(client.kv.scan, "", ScanOptions, "names")
    queues = await _pages(client.queue.list, QueueListOptions, "queues")
    streams = await _pages(client.stream.list, StreamListOptions, "streams")
    kinds = {
        "key": (_key, keys),
        "gone": (_key, ["deleted", "expired"]),
        "queue": (_queue, [queue.name for queue in queues]),
        "stream": (_stream, [stream.name for stream in streams]),
    }
    found: dict[str, object] = {}
    for kind, (look, names) in kinds.items():
        values = await asyncio.gather(*(look(client, name) for name in names))
        found |= {f"{space} {kind} {name}": each for name, each in zip(names, values, strict=True)}
    return found


async def _pages(read, *arguments):
    """All items of a listing: the arguments are those of `read`, the options as their class."""
    *before, options, items = arguments
    page = await read(*before, options())
    found = list(getattr(page, items))
    while page.cursor is not None:
        page = await read(*before, options(cursor=page.cursor))
        found += getattr(page, items)
    return found


async def _key(client: FloClient, name: str) -> object:
    history = await client.kv.history(name, HistoryOptions(limit=65))
    return {"now": plain(await client.kv.get(name)), "history": plain(history)}


async def _queue(client: FloClient, name: str) -> object:
    return {
        "info": plain(await client.queue.info(name)),
        "next": plain((await client.queue.peek(name, 100)).messages),
        "dead": plain((await client.queue.dlq_list(name, DlqListOptions(limit=1000))).messages),
    }


async def _stream(client: FloClient, name: str) -> object:
    records = (await client.stream.read(name, StreamReadOptions(count=1000))).records
    return {"info": plain(await client.stream.info(name)), "records": plain(records)}


async def _group(client: FloClient, stream: str, group: str) -> object:
    found = {
        "info": plain(await client.stream.group_info(stream, group)),
        "pending": plain(await client.stream.group_pending(stream, group)),
    }
    if hasattr(client.stream, "group_dlq_list"):  # Since 0.3.0.
        found["dead"] = plain((await client.stream.group_dlq_list(stream, group)).records)
    return found


def plain(value: object) -> object:
    """A result as JSON has it; of long bytes their digest."""
    if isinstance(value, StreamID):
        return str(value)
    if is_dataclass(value):
        return {each.name: plain(getattr(value, each.name)) for each in fields(value)}
    if isinstance(value, dict):
        return {name: plain(each) for name, each in value.items()}
    if isinstance(value, list | tuple):
        return [plain(each) for each in value]
    if isinstance(value, Enum):
        return value.value
    if isinstance(value, bytes):
        if len(value) <= _BYTES_SHOWN:
            return repr(value)[2:-1]
        return f"{len(value)} bytes, {blake2b(value, digest_size=8).hexdigest()}"
    return value
