"""Ironflow's workers in Flo's list of workers, and the topics `system.worker.<id>.<change>`.

A worker's metadata are its labels and the field `ironflow`: the version of its SDK and, for a
streaming worker, a random name of its `stream`. The system key `silent/<heartbeat's time>/<id>`,
which is empty and expires, says that some engine has announced that silence.
"""

import asyncio
import logging
from collections.abc import Awaitable
from contextlib import suppress
from typing import Any

from cluster.engine.ironflow import dialects
from cluster.engine.ironflow.calls import ApiContext, Call, Message, invalid
from cluster.engine.ironflow.topic_log import TopicEventLog
from cluster.engine.ironflow.values import dump, field, stored, time_text
from flo._validation.checks import within
from flo.exceptions import ConflictError, FloError
from flo.functions._store import system_keys as _system
from flo.functions._store.arguments import name_of
from flo.functions._store.gateway import Gateway
from flo.functions._store.topics import TOPICS, announcement
from flo.functions._store.values import text_of
from flo.wire.limits import U32_MAX
from flo.wire.messages import worker as wire
from flo.wire.messages.engine import SystemKeyChange
from flo.wire.messages.engine_terms import system_key
from flo.wire.messages.stream import StreamAppend
from flo.wire.messages.worker_apps import without_app
from flo.wire.run_terms import TAKE_MAX, TEXT_BYTES_MAX

SILENT_MS = 90_000
"""After so long without a heartbeat Flo's list has a worker as unhealthy."""
LOOK_S = 15.0
_MARK_MS = 900_000
"""Longer than the list keeps a silent worker."""
_SDK, _STREAM = "ironflow", "stream"

_logger = logging.getLogger("flo.engine")


def ask(gateway: Gateway, body: wire.WorkerBody) -> Awaitable[Any]:
    return gateway.ask(body, gateway.home(b"{workers}"))


def registration(
    gateway: Gateway, worker: bytes, body: Message, stream: str = ""
) -> wire.WorkerRegister:
    """Raises ApiError and ValidationError."""
    names = field(body, "function_ids", list[str]())
    # A worker that has only projections lists none. Protobuf omits that list, but not the version.
    if body.keys().isdisjoint(("function_ids", "version")) or len(names) > TAKE_MAX:
        raise invalid(
            f"function_ids has {len(names)} entries: list the worker's functions, at most "
            f"{TAKE_MAX}"
        )
    served = [wire.WorkerProcess(name_of("a function's id", each), 0) for each in names]
    version = {k: v for k, v in field(body, "version", Message()).items() if k != _STREAM}
    own = {**version, _STREAM: stream} if stream else version
    metadata = dump({**field(body, "labels", Message()), _SDK: own})
    if len(metadata) > TEXT_BYTES_MAX:
        raise invalid(f"the labels have {len(metadata)} bytes: at most {TEXT_BYTES_MAX}")
    slots = within("max_concurrent_jobs", field(body, "max_concurrent_jobs", 10), 0, U32_MAX)
    host = field(body, "hostname", "").encode(errors="replace")[:255]
    return wire.WorkerRegister(gateway.namespace, worker, 0, slots, (*{*served},), metadata, host)


async def entry_of(gateway: Gateway, worker: bytes) -> wire.WorkerEntry | None:
    # No id is between this cursor and the worker's, as ids are UTF-8.
    before = worker[:-1] + bytes((worker[-1] - 1, 0xFF))
    page: wire.WorkerPage = await ask(gateway, wire.WorkerList(gateway.namespace, 1, before))
    return page.workers[0] if page.workers and page.workers[0].worker == worker else None


async def entries(gateway: Gateway) -> list[wire.WorkerEntry]:
    """Of all workers of functions, also silent ones and those of Flo's own client."""
    found: list[wire.WorkerEntry] = []
    cursor: bytes | None = b""
    while cursor is not None:
        workers, cursor = await ask(gateway, wire.WorkerList(gateway.namespace, 1000, cursor))
        found += [each for each in workers if not each.kind]
    return found


def described(entry: wire.WorkerEntry) -> Message:
    labels, version, transport = _parts(entry.metadata)
    return {
        "id": text_of(entry.worker),
        "hostname": text_of(entry.machine or b""),
        "function_ids": sorted(map(text_of, entry.processes)),
        "labels": labels,
        "max_concurrent": entry.max_concurrency,
        "active_jobs": entry.load,
        "registered_at": time_text(entry.registered_ms),
        "last_heartbeat": time_text(entry.heartbeat_ms),
        "transport": transport,
        "version": version or {"sdk": "", "runtime": ""},
    }


def dialect_of(who: wire.WorkerRegister | wire.WorkerEntry) -> dialects.Dialect:
    return dialects.of_worker(_parts(who.metadata)[1])


def _parts(metadata: bytes | None) -> tuple[Message, object, str]:
    """The labels, the version and the transport."""
    found = stored(without_app(metadata) or b"")
    labels = found if isinstance(found, dict) else {}
    version = labels.pop(_SDK, None)
    if isinstance(version, dict) and version.pop(_STREAM, None):
        return labels, version, "streaming"
    return labels, version, "flo" if version is None else "polling"


async def announce(call: Call, who: wire.WorkerRegister, change: str) -> None:
    """It is lost if the partition of the topics is down, which must not stop a worker."""
    try:
        log = TopicEventLog(call)
        await log.keep()
        await call.gateway.write(_news(call.gateway, who, change), log.slot)
    except FloError as error:
        _logger.debug("cannot publish a worker status event: %s", error)


def _news(
    gateway: Gateway, who: wire.WorkerRegister | wire.WorkerEntry, change: str
) -> StreamAppend:
    name = text_of(who.worker)
    data = {
        "id": name,
        "hostname": text_of(who.machine or b""),
        "transport": _parts(who.metadata)[2],
    }
    return announcement(gateway.namespace, f"system.worker.{name}.{change}", data, gateway.now_ms())


class WorkerTimeouts:
    """A polling worker takes no leave, nor does a streaming one whose engine dies. So an engine
    that has heard a worker watches that environment's list, until all in it are silent."""

    def __init__(self, site: ApiContext) -> None:
        self._site = site
        self._watched: set[bytes] = set()

    def watch(self, call: Call) -> None:
        if call.gateway.namespace not in self._watched:
            self._watched.add(call.gateway.namespace)
            self._site.spawn(self._watch(call))

    async def _watch(self, call: Call) -> None:
        told: set[bytes] = set()
        try:
            while True:
                await asyncio.sleep(LOOK_S)
                with suppress(FloError):
                    if not await _look(call, told):
                        return
        finally:
            self._watched.discard(call.gateway.namespace)


async def _look(call: Call, told: set[bytes]) -> bool:
    """Returns whether any worker is still heard."""
    gateway = call.gateway
    ours = [each for each in await entries(gateway) if _parts(each.metadata)[2] != "flo"]
    silent = {
        system_key(TOPICS, b"silent/%d/%b" % (each.heartbeat_ms, each.worker)): each
        for each in ours
        if gateway.now_ms() - each.heartbeat_ms > SILENT_MS
    }
    told.intersection_update(silent)
    for key in silent.keys() - told:
        log, news = TopicEventLog(call), _news(gateway, silent[key], "disconnected")
        await log.keep()
        with suppress(ConflictError):
            mark = SystemKeyChange(key, b"", _MARK_MS)
            await _system.commit(gateway, log.slot, {key: 0}, (mark,), (news,))
        told.add(key)
    return len(ours) > len(silent)
