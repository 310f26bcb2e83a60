"""The jobs of one stream: their leases, and the storing of their reports, each job by itself."""

import asyncio
import logging
from collections.abc import Callable
from contextlib import suppress

from cluster.engine.ironflow.calls import ApiError, Call, Message, invalid
from cluster.engine.ironflow.runs.definitions import TAKE_LEASE_MS
from cluster.engine.ironflow.runs.feeds import WorkerTaskFeed
from cluster.engine.ironflow.runs.job_tokens import JobToken, ParsedJobId, job_named, ticket_of
from cluster.engine.ironflow.streaming.job import LeasedJob
from flo.exceptions import FloError

TICK_S = 2.0
LEASE_MS = 15_000
"""Enough for an election, or for a worker to connect again with the SDKs' pause of 5 s."""
SLOTS_MAX = 10_000
UNSTORED_BYTES_MAX = 32 << 20
"""Above it the stream is not read, and gets no jobs."""
_ENDED_MAX = 256
"""Jobs whose concurrency slot is free, and whose report is not stored yet."""
_LAPSE_MS = 1
"""Unlike a release, a lease that ends counts: so a job that always breaks its stream fails."""
_DROPPED = (
    "the worker has dropped this run: createStreamingWorker of @ironflow/node cannot sleep, wait"
    " for an event or invoke a function. Serve the function with createWorker"
)

_logger = logging.getLogger("flo.engine")


class JobLeases:
    """`cancel` tells the worker to drop a job, and why. Call `tick` every `TICK_S`."""

    def __init__(
        self, call: Call, feed: WorkerTaskFeed, count: int, cancel: Callable[[str, str], None]
    ) -> None:
        self._call = call
        self._feed = feed
        self._count = min(count, SLOTS_MAX)
        self._cancel = cancel
        self._held: dict[str, LeasedJob] = {}
        self._unstored_bytes = 0
        self._renewing: set[int] = set()
        self._changed = asyncio.Event()
        self.load = 0
        """The jobs that have not ended."""

    @property
    def is_behind(self) -> bool:
        return self._unstored_bytes > UNSTORED_BYTES_MAX

    @property
    def room(self) -> int:
        is_full = self.is_behind or len(self._held) - self.load >= _ENDED_MAX
        return 0 if is_full else max(0, self._count - self.load)

    @property
    def is_storing(self) -> bool:
        return any(each.is_storing for each in self._held.values())

    async def until(self, condition: Callable[[], object]) -> None:
        while not condition():
            self._changed.clear()
            await self._changed.wait()

    def give(self, job_id: str) -> None:
        self._find(job_id, is_whole=True)

    def hear(self, kind: str, message: Message) -> None:
        """Any message about one job. Raises ApiError."""
        job_id = message.get("job_id", "")
        # Nothing comes before the acknowledgement, so nothing was lost.
        held = self._find(job_id, is_whole=kind == "job_ack")
        try:
            ticket = ticket_of(job_id, message.get("lease_token", ""))
        except ApiError as error:
            raise invalid(f"{kind} of {job_id}: send the job's lease_token with it") from error
        if message.get("execution_seq", ticket.task) != ticket.task:
            raise invalid(f"{kind} of {job_id}: send the job's execution_seq with it")
        if kind == "job_nack":
            self._drop(job_id)
            self._call.site.finish(self._let_go([held.job], release=True))
            return
        had_ended, size = held.has_ended, held.unstored_bytes
        held.hear(kind, message, ticket)
        self._unstored_bytes += held.unstored_bytes - size
        if held.has_ended and not had_ended:
            self.load -= 1
            self._changed.set()
            if kind.startswith("step_") and kind != "step_yielded":
                self._cancel(job_id, "a step cannot be stored, so the run has failed")
        if held.has_news and not held.is_storing:
            held.is_storing = True
            self._call.site.spawn(self._store(job_id, held))
        elif held.has_ended and not held.is_storing:
            self._lapse([job_id])

    def fail(self, job_id: str, why: str, ticket: JobToken | None = None) -> None:
        """Fails the run of a job that this kind of worker cannot finish."""
        held = self._find(job_id, is_whole=True)
        held.fail(why, "UNSUPPORTED_BY_WORKER", ticket)
        held.is_storing = True
        self.load -= 1
        self._changed.set()
        self._call.site.spawn(self._store(job_id, held))

    def compare(self, running: list[str]) -> None:
        """With the list of a heartbeat, which comes in order with the other messages. A job that
        it lacks has ended without a word. Raises ApiError."""
        for job_id in running:
            self._find(job_id, is_whole=False).is_accepted = True
        gone = [
            job_id
            for job_id in self._held.keys() - set(running)
            if (held := self._held[job_id]).is_accepted and not held.is_storing
        ]
        if self._feed.dialect.streams_steps:
            self._lapse(gone)
            return
        for job_id in gone:  # Another job would repeat all its steps, and be dropped too.
            self.fail(job_id, _DROPPED)

    def is_held(self, job_id: str) -> bool:
        return job_id in self._held and self._held[job_id].is_whole

    def tick(self) -> None:
        groups: dict[int, dict[ParsedJobId, str]] = {}
        over = []
        for job_id, held in self._held.items():
            held.ticks += 1
            if held.is_storing or (held.is_whole and held.is_accepted):
                groups.setdefault(self._feed.partition_of(held.job), {})[held.job] = job_id
            # What the worker has kept for a new stream comes at once, so one tick is enough.
            elif held.ticks > (TAKE_LEASE_MS / 1000 / TICK_S if held.is_whole else 1):
                over.append(job_id)
        for job_id in over:
            self._cancel(
                job_id,
                "some of the worker's messages for this job may be lost, so the job will be "
                "restarted",
            )
        self._lapse(over)
        # Each partition by itself, so that one without a majority ends no lease in another.
        for partition in groups.keys() - self._renewing:
            self._renewing.add(partition)
            self._call.site.spawn(self._renew(partition, groups[partition]))

    def _find(self, job_id: str, *, is_whole: bool) -> LeasedJob:
        if job_id not in self._held:
            if (job := job_named(job_id)) is None:
                raise invalid(
                    f"{job_id!r:.80} is not a valid job id: send the id from the job assignment"
                )
            if len(self._held) >= 2 * SLOTS_MAX:
                raise invalid(f"a worker runs at most {SLOTS_MAX} jobs at once")
            self._held[job_id] = LeasedJob(self._call.gateway, self._feed, job, is_whole=is_whole)
            self.load += 1
        return self._held[job_id]

    def _drop(self, job_id: str) -> None:
        if (held := self._held.pop(job_id, None)) is not None:
            self.load -= not held.has_ended
            self._unstored_bytes -= held.unstored_bytes
            self._changed.set()

    def _lapse(self, job_ids: list[str]) -> None:
        if job_ids:
            self._call.site.spawn(self._let_go([self._held[each].job for each in job_ids]))
        for job_id in job_ids:
            self._drop(job_id)

    async def _let_go(self, jobs: list[ParsedJobId], *, release: bool = False) -> None:
        with suppress(FloError):  # Then their leases end later.
            await self._feed.touch(jobs, lease_ms=_LAPSE_MS, release=release)

    async def _renew(self, partition: int, jobs: dict[ParsedJobId, str]) -> None:
        try:
            for job in await self._feed.touch(list(jobs), lease_ms=LEASE_MS):
                held = self._held.get(jobs[job])
                if held is not None and not held.has_ended:
                    self._lose(jobs[job], held)
        except FloError as error:
            _logger.debug("cannot renew job leases in partition %d: %s", partition, error)
        finally:
            self._renewing.discard(partition)

    async def _store(self, job_id: str, held: LeasedJob) -> None:
        try:
            while held.has_news and self._held.get(job_id) is held:
                size = await held.store()
                if self._held.get(job_id) is held:
                    self._unstored_bytes -= size
                    self._changed.set()
        except (ApiError, FloError, TimeoutError) as error:
            _logger.debug("cannot store a worker's report for job %s: %s", job_id, error)
        else:
            held.is_storing = False
        finally:
            # After an error no later step may be stored, as it would follow a gap.
            if held.has_ended or held.is_storing:
                self._lose(job_id, held)
            self._changed.set()

    def _lose(self, job_id: str, held: LeasedJob) -> None:
        if self._held.get(job_id) is held:
            if not held.has_ended:
                self._cancel(
                    job_id, "the run has ended, was paused, or was reassigned to another worker"
                )
            self._drop(job_id)
