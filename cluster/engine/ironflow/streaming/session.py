"""One stream of a worker, from its registration to its end."""

import asyncio
import secrets
from collections.abc import AsyncGenerator, AsyncIterator, Coroutine
from contextlib import suppress
from typing import Any

from cluster.engine.ironflow.calls import ApiError, Call, Message, invalid
from cluster.engine.ironflow.runs import presence
from cluster.engine.ironflow.runs.feeds import WorkerTaskFeed
from cluster.engine.ironflow.runs.job_tokens import job_named, ticket_of
from cluster.engine.ironflow.streaming import conversions as forms
from cluster.engine.ironflow.streaming import leases as slots
from flo.exceptions import FloError
from flo.functions._store.arguments import name_of
from flo.wire.messages import worker as wire
from flo.wire.messages.labels import offered_labels
from flo.wire.run_terms import TAKE_MAX

HEARTBEAT_MS = 3_000
"""Python's SDK follows it from its second heartbeat on, and JavaScript's keeps its own."""
SILENCE_MS_MIN = 30_000
_SLOTS = 10
_POLL_S = 25
_PAUSE_S = 0.5
"""After a refused job, or an outage."""
_LISTED_MS = 20_000
"""How often the list of workers hears of one whose load stays the same."""
_UNSENT_MAX = 16


class WorkerSession:
    def __init__(self, call: Call, register: Message) -> None:
        """Raises ApiError and ValidationError."""
        worker = name_of("the worker's id", register.get("worker_id", ""))
        count = register.get("max_concurrent_jobs") or _SLOTS
        register = {**register, "max_concurrent_jobs": count}
        self._call = call
        self._who = presence.registration(call.gateway, worker, register, secrets.token_hex(8))
        if not (self._who.processes or presence.dialect_of(self._who).streams_with_projections):
            raise invalid(
                "this worker has no functions, and createStreamingWorker of this @ironflow/node"
                " runs no projections: use createWorker, or version 0.40 or later"
            )
        self._feed = WorkerTaskFeed(call.site, call.gateway, worker)
        self._slots = slots.JobLeases(call, self._feed, self._who.max_concurrency, self._cancel)
        self._outbox = asyncio.Queue[Message | asyncio.Task[None]]()
        """A task in it has ended, and the stream ends with it."""
        self._is_draining = False
        self._has_refused = False
        self._silent_ticks = 0

    async def run(self, requests: AsyncIterator[Message]) -> AsyncGenerator[Message, None]:
        call, who = self._call, self._who
        await presence.ask(call.gateway, who)
        functions = tuple(each.name for each in who.processes)
        self._feed.serve(functions, offered_labels(who.metadata), presence.dialect_of(who))
        hello = {"worker_id": who.worker.decode(), "heartbeat_interval_ms": HEARTBEAT_MS}
        self._outbox.put_nowait({"registered": hello})
        has_ended = asyncio.Event()
        call.site.spawn(self._announce(has_ended))
        works = self._listen(requests), self._hand_out(), self._tick(), self._stay_listed()
        tasks = [self._start(each) for each in works]
        try:
            while not isinstance(item := await self._outbox.get(), asyncio.Task):
                yield item
                self._outbox.task_done()
            item.result()
        finally:
            for task in tasks:
                task.cancel()
            self._feed.close()
            has_ended.set()

    def _start(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        def ended(task: asyncio.Task[None]) -> None:
            if not task.cancelled():
                task.exception()  # Nobody else asks for it if the call has ended.
                self._outbox.put_nowait(task)

        task = asyncio.create_task(work)
        task.add_done_callback(ended)
        return task

    def _cancel(self, job_id: str, reason: str) -> None:
        self._outbox.put_nowait({"cancel": {"job_id": job_id, "reason": reason}})

    def _drain(self) -> None:
        self._is_draining = True
        self._feed.close()

    async def _listen(self, requests: AsyncIterator[Message]) -> None:
        async for request in requests:
            self._silent_ticks = 0
            for kind, message in request.items():
                self._hear(kind, message)
            await self._slots.until(lambda: not self._slots.is_behind)
        self._drain()
        await self._slots.until(lambda: not self._slots.is_storing)

    def _hear(self, kind: str, message: Message) -> None:
        if kind == "register":
            raise invalid(
                "the worker has registered already on this stream: open a separate stream for "
                "each worker"
            )
        if kind == "heartbeat":
            self._beat(message.get("jobs", []))
            return
        self._slots.hear(kind, message)
        if kind == "job_nack":
            self._has_refused = True
            if message.get("reason") == "draining":
                self._drain()

    def _beat(self, jobs: list[Message]) -> None:
        self._feed.beat()
        self._slots.compare([each.get("job_id", "") for each in jobs])
        # JavaScript's SDK names no runs, and warns of this response.
        states = [
            {**each, "state": "refreshed" if self._slots.is_held(each["job_id"]) else "stale"}
            for each in jobs
            if each.get("run_id")
        ]
        if states and self._outbox.qsize() < _UNSENT_MAX:
            self._outbox.put_nowait({"lease_refresh": {"segments": states}})

    async def _hand_out(self) -> None:
        while True:
            await self._outbox.join()
            await self._slots.until(lambda: self._slots.room and not self._is_draining)
            if self._has_refused:
                self._has_refused = False
                await asyncio.sleep(_PAUSE_S)
                continue
            try:
                await self._offer(await self._feed.poll(min(self._slots.room, TAKE_MAX), _POLL_S))
            except FloError:
                await asyncio.sleep(_PAUSE_S)

    async def _offer(self, jobs: list[Message]) -> None:
        room = 0 if self._is_draining else self._slots.room
        for job in jobs[:room]:
            self._give(job)
        if rest := [found for each in jobs[room:] if (found := job_named(each["job_id"]))]:
            await self._feed.touch(rest, release=True)

    def _give(self, job: Message) -> None:
        if what := forms.lost_value_in(job, self._feed.dialect):
            why = (
                f"{what} is not a JSON object, so createStreamingWorker of @ironflow/node would "
                "lose it. Serve the function with createWorker"
            )
            self._slots.fail(job["job_id"], why, ticket_of(job["job_id"], job["lease_token"]))
            return
        self._slots.give(job["job_id"])
        self._outbox.put_nowait({"job": forms.assignment(job)})

    async def _tick(self) -> None:
        """Time counts in ticks, so an engine that stalls blames no worker."""
        while True:
            await asyncio.sleep(slots.TICK_S)
            self._silent_ticks = 0 if self._slots.is_behind else self._silent_ticks + 1
            most_s = max(SILENCE_MS_MIN, self._feed.lease_ms) / 1000
            if self._silent_ticks * slots.TICK_S > most_s:
                message = f"the worker has sent no heartbeat for {most_s:g} s: connect again"
                raise ApiError("deadline_exceeded", message)
            self._slots.tick()

    async def _stay_listed(self) -> None:
        gateway, who, is_told = self._call.gateway, self._who, False
        while True:
            await asyncio.sleep(slots.TICK_S)
            self._call.site.part(presence.WorkerTimeouts).watch(self._call)
            with suppress(FloError):
                entry, load = await presence.entry_of(gateway, who.worker), self._slots.load
                if entry is None:  # An earlier stream of this worker has ended late.
                    await presence.ask(gateway, who)
                    continue
                if entry.state == wire.DRAINING and not is_told:
                    is_told = True
                    self._drain()
                    self._outbox.put_nowait({"shutdown": {"reason": "flo worker drain"}})
                if entry.load != load or gateway.now_ms() - entry.heartbeat_ms > _LISTED_MS:
                    await presence.ask(gateway, wire.WorkerHeartbeat(*who[:2], load))

    async def _announce(self, has_ended: asyncio.Event) -> None:
        call, who = self._call, self._who
        await presence.announce(call, who, "connected")
        await has_ended.wait()
        with suppress(FloError):  # Then the list finds it silent.
            entry = await presence.entry_of(call.gateway, who.worker)
            if entry is not None and entry.metadata == who.metadata:
                await presence.ask(call.gateway, wire.WorkerDeregister(*who[:2]))
                await presence.announce(call, who, "disconnected")
