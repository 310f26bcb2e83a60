"""The calls of polling workers. They stand in Flo's list of workers, like any other."""

import asyncio
from collections import OrderedDict
from collections.abc import Awaitable
from typing import Any

from flo._checks import within
from flo.engine.ironflow import reports
from flo.engine.ironflow.calls import (
    ApiError,
    Call,
    Message,
    Reply,
    Rest,
    Route,
    Site,
    invalid,
    not_found,
)
from flo.engine.ironflow.feeds import Feed
from flo.engine.ironflow.tickets import Job, job_named, stale, ticket_of
from flo.engine.ironflow.values import dump, field, load_object, number_in, stored, time_text
from flo.exceptions import NotFoundError
from flo.functions._arguments import name_of
from flo.functions._gateway import Gateway
from flo.functions._values import text_of
from flo.wire import worker_messages as wire
from flo.wire.labels import offered_labels
from flo.wire.limits import U32_MAX
from flo.wire.run_terms import RUN_BYTES_MAX, TAKE_MAX, TEXT_BYTES_MAX

POLL_S_MAX = 25
JOBS_MAX = 10_000
"""Of one heartbeat."""
REPORT_BYTES_MAX = 2 * RUN_BYTES_MAX
_FEEDS_MAX = 10_000
_CONFIRM_S = 2.0
_SDK = "ironflow"
"""The field of a worker's metadata with the version of its SDK. The others are its labels."""
_OK = Reply({"status": "ok"})


class _Feeds:
    """The feeds of the workers that have called this engine last."""

    def __init__(self, site: Site) -> None:
        self.by_worker = OrderedDict[tuple[bytes, bytes], Feed]()


def _worker(call: Call) -> bytes:
    return name_of("the worker's id", call.path["worker"])


def _feed(call: Call, *, is_new: bool = False) -> Feed:
    feeds, key = call.site.part(_Feeds).by_worker, (call.gateway.namespace, _worker(call))
    if is_new or key not in feeds:
        feeds[key] = Feed(call.site, call.gateway, key[1])
    feeds.move_to_end(key)
    if len(feeds) > _FEEDS_MAX:
        feeds.popitem(last=False)
    return feeds[key]


def _ask(gateway: Gateway, body: wire.WorkerBody) -> Awaitable[Any]:
    return gateway.ask(body, gateway.home(b"{workers}"))


def _unknown(call: Call) -> ApiError:
    return not_found(f"the worker {call.path['worker']!r} is not registered: register it")


async def register(call: Call) -> Reply:
    body, gateway = load_object(call.body), call.gateway
    names = field(body, "function_ids", list[str]())
    if not 1 <= len(names) <= TAKE_MAX:
        raise invalid(f"{len(names)} function_ids: a worker serves 1 to {TAKE_MAX} functions")
    served = [wire.WorkerProcess(name_of("a function's id", each), 0) for each in names]
    metadata = dump({**field(body, "labels", Message()), _SDK: field(body, "version", Message())})
    if len(metadata) > TEXT_BYTES_MAX:
        raise invalid(f"the labels have {len(metadata)} bytes: at most {TEXT_BYTES_MAX}")
    seats = within("max_concurrent_jobs", field(body, "max_concurrent_jobs", 10), 0, U32_MAX)
    host = field(body, "hostname", "").encode(errors="replace")[:255]
    who = gateway.namespace, _worker(call)
    await _ask(gateway, wire.WorkerRegister(*who, 0, seats, (*{*served},), metadata, host))
    _feed(call, is_new=True)
    return Reply({"status": "registered"})


async def heartbeat(call: Call) -> Reply:
    body, feed = load_object(call.body), _feed(call)
    jobs = field(body, "jobs", list[object]())
    within("the number of jobs", len(jobs), 0, JOBS_MAX)
    found = [job_named(each.get("job_id")) for each in jobs if isinstance(each, dict)]
    feed.beat()
    beat = wire.WorkerHeartbeat(call.gateway.namespace, _worker(call), len(jobs))
    # Side by side, so that a partition without a majority ends no lease in another one.
    known, renewed = await asyncio.gather(
        _ask(call.gateway, beat), feed.touch(list(filter(None, found))), return_exceptions=True
    )
    for outcome in (known, renewed):
        if isinstance(outcome, BaseException):
            raise _unknown(call) if isinstance(outcome, NotFoundError) else outcome
    return _OK


async def poll(call: Call) -> Reply:
    count = min(number_in(call.query, "available", 1), TAKE_MAX)
    wait_s = min(number_in(call.query, "wait", 0), POLL_S_MAX)
    feed, worker = _feed(call), _worker(call)
    if asyncio.get_running_loop().time() - feed.confirmed_at > _CONFIRM_S:
        # No id is between this cursor and the worker's, as ids are UTF-8.
        before = worker[:-1] + bytes((worker[-1] - 1, 0xFF))
        page = await _ask(call.gateway, wire.WorkerList(call.gateway.namespace, 1, before))
        if not page.workers or page.workers[0].worker != worker:
            raise _unknown(call)
        entry: wire.WorkerEntry = page.workers[0]
        functions = () if entry.state == wire.DRAINING else entry.processes
        feed.serve(functions, offered_labels(entry.metadata))
    jobs = await feed.poll(count, wait_s) if count else []
    held = (("ironflow-poll-wait", str(wait_s)),) if wait_s and count else ()
    return Reply({"jobs": jobs}, headers=held) if jobs else Reply(None, 204, held)


async def acknowledge(call: Call) -> Reply:
    """Makes the short lease of the take one that lasts until the next heartbeat."""
    ticket = ticket_of(call.path["job"], field(load_object(call.body), "lease_token", ""))
    if not await _feed(call).touch([Job(*ticket[:3])]):
        raise stale()
    return _OK


async def report(call: Call) -> Reply:
    try:
        body = load_object(call.body)
    except ApiError as error:
        await _unread(call, error)
        raise
    await reports.report(call.gateway, _worker(call), call.path["job"], body)
    return _OK


async def _unread(call: Call, error: ApiError) -> None:
    """The SDKs drop a report after any 4xx, and its steps would run again in each later job."""
    if error.code == "resource_exhausted":
        raise ApiError("unavailable", error.message)
    await reports.give_up(call.gateway, _worker(call), call.path["job"], error.message)


async def connected(gateway: Gateway) -> list[wire.WorkerEntry]:
    found: list[wire.WorkerEntry] = []
    cursor: bytes | None = b""
    while cursor is not None:
        workers, cursor = await _ask(gateway, wire.WorkerList(gateway.namespace, 1000, cursor))
        found += [each for each in workers if each.state != wire.UNHEALTHY and not each.kind]
    return found


async def list_workers(call: Call) -> Reply:
    found = list(map(_described, await connected(call.gateway)))
    return Reply({"workers": found, "count": len(found)})


def _described(entry: wire.WorkerEntry) -> Message:
    metadata = stored(entry.metadata or b"")
    labels = metadata if isinstance(metadata, dict) else {}
    version = labels.pop(_SDK, None)
    return {
        "id": text_of(entry.worker),
        "hostname": text_of(entry.machine or b""),
        "function_ids": sorted(map(text_of, entry.processes)),
        "labels": labels,
        "max_concurrent": entry.max_concurrency,
        "active_jobs": entry.load,
        "registered_at": time_text(entry.registered_ms),
        "last_heartbeat": time_text(entry.heartbeat_ms),
        "transport": "flo" if version is None else "polling",
        "version": version or {"sdk": "", "runtime": ""},
    }


_WORKER = "/api/v1/workers/{worker}"
ROUTES: tuple[Route, ...] = (
    Rest("GET", "/api/v1/workers", list_workers),
    *[Rest(verb, _WORKER + "/register", register) for verb in ("POST", "PUT")],
    *[Rest(verb, _WORKER + "/heartbeat", heartbeat) for verb in ("POST", "PUT")],
    Rest("GET", _WORKER + "/jobs", poll),
    Rest("PUT", _WORKER + "/jobs/{job}", report, REPORT_BYTES_MAX, _unread),
    Rest("PUT", _WORKER + "/jobs/{job}/ack", acknowledge),
)
