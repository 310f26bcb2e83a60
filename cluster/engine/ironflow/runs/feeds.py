"""Takes the runs of one worker, in all partitions that have its functions."""

import asyncio
import logging
from collections import deque
from collections.abc import Sequence
from contextlib import suppress
from itertools import pairwise
from weakref import WeakSet

from cluster.engine.ironflow.calls import ApiContext, Message
from cluster.engine.ironflow.dialects import STANDARD, Dialect
from cluster.engine.ironflow.runs.definitions import TAKE_LEASE_MS
from cluster.engine.ironflow.runs.job_tokens import ParsedJobId
from cluster.engine.ironflow.runs.jobs import job_of
from flo.exceptions import FloError
from flo.functions._store.gateway import Gateway
from flo.functions._store.leases import touch
from flo.wire.messages.run import Lease, RunTaskPoll, ServedFunction, Task
from flo.wire.messages.run_ids import slot_of_id
from flo.wire.routing import partition_of_slot

LEASE_MS_MAX = 120_000
"""Four heartbeats of the SDKs' default. A worker does not say how often it sends one."""
_BEATS_PER_LEASE = 4
_TAKE_S = 5.0
"""The longest wait of a take, which continues when its poll has ended."""
_SURPLUS_S = 2.0
"""How long tasks wait for the worker's next poll before other workers may have them."""
_OUTAGE_PAUSE_S = 0.25

_logger = logging.getLogger("flo.engine")


class TaskFeedRegistry:
    """A part of the site. A stopping engine closes them while its connections are still open, so
    that no job is sent in their last moment."""

    def __init__(self, _site: ApiContext) -> None:
        self._feeds = WeakSet["WorkerTaskFeed"]()
        self._are_closed = False

    def add(self, feed: "WorkerTaskFeed") -> None:
        self._feeds.add(feed)
        if self._are_closed:
            feed.close()

    def close(self) -> None:
        self._are_closed = True
        for feed in list(self._feeds):
            feed.close()


class WorkerTaskFeed:
    """Nothing is lost with it: the short lease of a task that it holds ends."""

    def __init__(self, site: ApiContext, gateway: Gateway, worker: bytes) -> None:
        self._site = site
        self._gateway = gateway
        self.worker = worker
        self._loop = asyncio.get_running_loop()
        self._served: dict[int, list[ServedFunction]] = {}
        self._labels: tuple[bytes, ...] = ()
        self._taking: set[int] = set()
        self._ready = deque[tuple[float, Task]]()
        self._changed = asyncio.Event()
        self._beats = deque[float](maxlen=3)
        self._is_releasing = False
        self._is_closed = False
        self.dialect = STANDARD
        self.lease_ms = LEASE_MS_MAX
        self.confirmed_at = -float("inf")
        """When the worker's registration was last read."""

    def serve(
        self, functions: tuple[bytes, ...], labels: tuple[bytes, ...], dialect: Dialect
    ) -> None:
        self.dialect = dialect
        self._served, self._labels, self.confirmed_at = {}, labels, self._loop.time()
        for name in functions:
            self._served.setdefault(self._partition(self._gateway.home(name)), []).append(
                ServedFunction(name)
            )
        self._site.part(TaskFeedRegistry).add(self)

    def close(self) -> None:
        """Takes no more, and gives back at once what it has or gets."""
        self._served, self._is_closed = {}, True
        if self._ready:
            self.give_back([task for _, task in self._ready])
            self._ready.clear()

    def give_back(self, unsent: Sequence[Task | ParsedJobId]) -> None:
        """Releases what the worker has not been sent."""
        self._site.finish(self._release(unsent))

    def partition_of(self, job: ParsedJobId) -> int:
        return self._partition(slot_of_id(job.run))

    def beat(self) -> None:
        """Fits the lease to the longer of the last two gaps: after a stall two may come at once."""
        self._beats.append(self._loop.time())
        if len(self._beats) == self._beats.maxlen:
            gap_s = max([later - earlier for earlier, later in pairwise(self._beats)])
            ms = int(_BEATS_PER_LEASE * 1000 * gap_s)
            self.lease_ms = min(max(ms, TAKE_LEASE_MS), LEASE_MS_MAX)

    async def poll(self, count: int, wait_s: float) -> list[Message]:
        """Up to `count` jobs. Without `wait_s` it asks each partition once."""
        until, is_first = self._loop.time() + (wait_s or _TAKE_S), True
        while True:
            if jobs := await self._jobs(count):
                return jobs
            left_s = until - self._loop.time()
            if left_s <= 0 or not (wait_s or is_first or self._taking):
                return []
            if self._ready:
                continue
            if wait_s or is_first:
                self._ask(count, min(left_s, wait_s, _TAKE_S))
            is_first = False
            self._changed.clear()
            with suppress(TimeoutError):
                async with asyncio.timeout(left_s if wait_s or self._taking else 0):
                    await self._changed.wait()

    async def touch(
        self, jobs: list[ParsedJobId], *, lease_ms: int = 0, release: bool = False
    ) -> list[ParsedJobId]:
        """Renews or releases leases, and returns the jobs that are no longer the worker's."""
        groups: dict[tuple[int, int], list[ParsedJobId]] = {}
        for job in jobs:
            group = self.partition_of(job), min(lease_ms or self.lease_ms, 1000 * job.lease_s)
            groups.setdefault(group, []).append(job)

        async def write(at: int, ms: int, group: list[ParsedJobId]) -> list[ParsedJobId]:
            leases = [Lease(each.run, each.task) for each in group]
            over = set(await touch(self._gateway, at, self.worker, leases, ms=ms, release=release))
            return [job for job, lease in zip(group, leases, strict=True) if lease in over]

        writes = [write(at, ms, group) for (at, ms), group in groups.items()]
        lost = [await writes[0]] if len(writes) == 1 else await asyncio.gather(*writes)
        return [job for each in lost for job in each]

    def _partition(self, slot: int) -> int:
        return partition_of_slot(slot, self._gateway.partition_count)

    async def _jobs(self, count: int) -> list[Message]:
        tasks = [self._ready.popleft()[1] for _ in range(min(count, len(self._ready)))]
        try:
            jobs = [await job_of(self._gateway, each, self.worker, self.dialect) for each in tasks]
        except BaseException:
            self.give_back(tasks)
            raise
        return [each for each in jobs if each is not None]

    def _ask(self, count: int, wait_s: float) -> None:
        for partition in self._served.keys() - self._taking:
            self._taking.add(partition)
            served = tuple(self._served[partition])
            body = RunTaskPoll(self._gateway.namespace, partition, served, self.worker, count)
            # A take that may wait writes nothing to the log if it finds nothing.
            wait_ms = max(1, int(wait_s * 1000))
            self._site.spawn(self._take(body._replace(labels=self._labels, wait_ms=wait_ms)))

    async def _take(self, body: RunTaskPoll) -> None:
        try:
            found = await self._gateway.ask(body, body.slot, body.wait_ms)
        except FloError as error:
            _logger.debug("cannot fetch ready runs from partition %d: %s", body.slot, error)
            await asyncio.sleep(_OUTAGE_PAUSE_S)
        else:
            self._ready.extend([(self._loop.time() + _SURPLUS_S, each) for each in found.tasks])
            if self._is_closed:
                self.close()
            elif self._ready and not self._is_releasing:
                self._is_releasing = True
                self._site.spawn(self._release_surplus())
        finally:
            self._taking.discard(body.slot)
            self._changed.set()

    async def _release_surplus(self) -> None:
        while self._ready:
            await asyncio.sleep(self._ready[0][0] - self._loop.time())
            old: list[Task] = []
            while self._ready and self._ready[0][0] <= self._loop.time():
                old.append(self._ready.popleft()[1])
            self.give_back(old)
        self._is_releasing = False

    async def _release(self, tasks: Sequence[Task | ParsedJobId]) -> None:
        with suppress(FloError):  # Then their leases end.
            await self.touch([ParsedJobId(each.run, each.task) for each in tasks], release=True)
