"""The calls of polling workers. They stand in Flo's list of workers, like any other."""

import asyncio
from collections import OrderedDict

from cluster.engine.ironflow.calls import (
    ApiContext,
    ApiError,
    Call,
    Message,
    RestReply,
    RestRoute,
    Route,
    not_found,
)
from cluster.engine.ironflow.runs import presence, reports
from cluster.engine.ironflow.runs.feeds import WorkerTaskFeed
from cluster.engine.ironflow.runs.job_tokens import ParsedJobId, job_named, stale, ticket_of
from cluster.engine.ironflow.values import field, load_object, number_in
from flo._validation.checks import within
from flo.exceptions import NotFoundError
from flo.functions._store.arguments import name_of
from flo.functions._store.gateway import Gateway
from flo.wire.messages import worker as wire
from flo.wire.messages.labels import offered_labels
from flo.wire.run_terms import RUN_BYTES_MAX, TAKE_MAX

POLL_S_MAX = 25
JOBS_MAX = 10_000
"""Of one heartbeat."""
REPORT_BYTES_MAX = 2 * RUN_BYTES_MAX
_FEEDS_MAX = 10_000
_FEED_IDLE_S = 600.0
"""As long as the list of workers keeps a silent one."""
_CONFIRM_S = 2.0
_OK = RestReply({"status": "ok"})


class _WorkerTaskFeedCache:
    """The feeds of the workers that have called this engine last."""

    def __init__(self, site: ApiContext) -> None:
        self._site = site
        self._feeds = OrderedDict[tuple[bytes, bytes], tuple[WorkerTaskFeed, float]]()
        """Each with the time of its last use, the oldest first."""

    def use(self, gateway: Gateway, worker: bytes, now_s: float, *, is_new: bool) -> WorkerTaskFeed:
        feeds, key = self._feeds, (gateway.namespace, worker)
        known = feeds.pop(key, None)
        feed = WorkerTaskFeed(self._site, gateway, worker) if is_new or not known else known[0]
        feeds[key] = feed, now_s
        while len(feeds) > _FEEDS_MAX or next(iter(feeds.values()))[1] < now_s - _FEED_IDLE_S:
            feeds.popitem(last=False)
        return feed


def _worker(call: Call) -> bytes:
    return name_of("the worker's id", call.path["worker"])


def _feed(call: Call, *, is_new: bool = False) -> WorkerTaskFeed:
    feeds, now_s = call.site.part(_WorkerTaskFeedCache), asyncio.get_running_loop().time()
    return feeds.use(call.gateway, _worker(call), now_s, is_new=is_new)


def _unknown(call: Call) -> ApiError:
    return not_found(f"the worker {call.path['worker']!r} is not registered: register it")


async def register(call: Call) -> RestReply:
    who = presence.registration(call.gateway, _worker(call), load_object(call.body))
    await presence.ask(call.gateway, who)
    _feed(call, is_new=True)
    call.site.spawn(presence.announce(call, who, "connected"))
    call.site.part(presence.WorkerTimeouts).watch(call)
    return RestReply({"status": "registered"})


async def heartbeat(call: Call) -> RestReply:
    body, feed = load_object(call.body), _feed(call)
    jobs = field(body, "jobs", list[object]())
    within("the number of jobs", len(jobs), 0, JOBS_MAX)
    found = [job_named(each.get("job_id")) for each in jobs if isinstance(each, dict)]
    feed.beat()
    call.site.part(presence.WorkerTimeouts).watch(call)
    beat = wire.WorkerHeartbeat(call.gateway.namespace, _worker(call), len(jobs))
    # Side by side, so that a partition without a majority ends no lease in another one.
    known, renewed = await asyncio.gather(
        presence.ask(call.gateway, beat),
        feed.touch(list(filter(None, found))),
        return_exceptions=True,
    )
    for outcome in (known, renewed):
        if isinstance(outcome, BaseException):
            raise _unknown(call) if isinstance(outcome, NotFoundError) else outcome
    return _OK


async def poll(call: Call) -> RestReply:
    count = min(number_in(call.query, "available", 1), TAKE_MAX)
    wait_s = min(number_in(call.query, "wait", 0), POLL_S_MAX)
    feed, worker = _feed(call), _worker(call)
    if asyncio.get_running_loop().time() - feed.confirmed_at > _CONFIRM_S:
        if (entry := await presence.entry_of(call.gateway, worker)) is None:
            raise _unknown(call)
        functions = () if entry.state == wire.DRAINING else entry.processes
        feed.serve(functions, offered_labels(entry.metadata), presence.dialect_of(entry))
    dialect = feed.dialect
    jobs = await feed.poll(count if dialect.takes_job_lists else 1, wait_s) if count else []
    if jobs and not dialect.sends_tokens:
        jobs = await _acknowledged(feed, jobs)
    held = (("ironflow-poll-wait", str(wait_s)),) if wait_s and count else ()
    if not jobs:
        return RestReply(None, 204, held)
    return RestReply({"jobs": jobs} if dialect.takes_job_lists else jobs[0], headers=held)


async def _acknowledged(feed: WorkerTaskFeed, jobs: list[Message]) -> list[Message]:
    """For a worker that acknowledges none: the take's lease would end before its next heartbeat."""
    by_name = {name: each for each in jobs if (name := job_named(each["job_id"]))}
    try:
        lost = await feed.touch(list(by_name))
    except BaseException:
        feed.give_back(list(by_name))
        raise
    return [each for name, each in by_name.items() if name not in lost]


async def acknowledge(call: Call) -> RestReply:
    """Makes the short lease of the take one that lasts until the next heartbeat."""
    ticket = ticket_of(call.path["job"], field(load_object(call.body), "lease_token", ""))
    if await _feed(call).touch([ParsedJobId(*ticket[:3])]):
        raise stale()
    return _OK


async def report(call: Call) -> RestReply:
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
    return [each for each in await presence.entries(gateway) if each.state != wire.UNHEALTHY]


async def list_workers(call: Call) -> RestReply:
    found = list(map(presence.described, await connected(call.gateway)))
    return RestReply({"workers": found, "count": len(found)})


_WORKER = "/api/v1/workers/{worker}"
ROUTES: tuple[Route, ...] = (
    RestRoute("GET", "/api/v1/workers", list_workers),
    *[RestRoute(verb, _WORKER + "/register", register) for verb in ("POST", "PUT")],
    *[RestRoute(verb, _WORKER + "/heartbeat", heartbeat) for verb in ("POST", "PUT")],
    RestRoute("GET", _WORKER + "/jobs", poll),
    RestRoute("PUT", _WORKER + "/jobs/{job}", report, REPORT_BYTES_MAX, _unread),
    RestRoute("PUT", _WORKER + "/jobs/{job}/ack", acknowledge),
)
