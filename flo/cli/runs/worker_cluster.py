"""What the supervisor of `flo worker` tells the cluster for its processes."""

import asyncio
from collections.abc import Callable, Coroutine, Iterator, Sequence
from contextlib import suppress
from time import monotonic

from flo._worker.loop import LEAVE_S
from flo.cli.runs.worker_child import ChildProcess
from flo.cli.runs.worker_leases import LeaseRenewer
from flo.cli.runs.worker_state import TICK_S, AppRegistrationInfo, LeaseRow, SharedMemoryField
from flo.client import FloClient
from flo.exceptions import FloError
from flo.functions._runtime.worker.presence import WorkerRegistration

_CONNECT_EVERY_S = 0.25
_UNSERVED_S = 10.0
"""Without a serving process for so long, the worker sends no more heartbeats."""


class SupervisorClusterClient:
    """All processes are one worker to the cluster, with one id and one heartbeat."""

    def __init__(
        self,
        client: FloClient,
        worker: str,
        children: Sequence[ChildProcess],
        drain: Callable[[], None],
    ) -> None:
        self._client = client
        self._gateway = client.runs._gateway
        self._children = children
        self._drain = drain
        self._renewer = LeaseRenewer(self._gateway, worker.encode(errors="replace"))
        self._profile: AppRegistrationInfo | None = None
        self._listing: WorkerRegistration | None = None
        self._serving: list[asyncio.Task[None]] = []
        self._endings: set[asyncio.Task[None]] = set()
        self.is_stopping = False

    @property
    def has_served(self) -> bool:
        return self._listing is not None

    async def run(self) -> None:
        """Until it is cancelled."""
        while not self._client.is_connected:
            try:
                await self._client.connect()
            except FloError:  # The processes get the same error, and tell of it.
                await asyncio.sleep(_CONNECT_EVERY_S)
        async with asyncio.TaskGroup() as tasks:
            for partition in range(self._gateway.partition_count):
                tasks.create_task(self._renewer.keep(partition, self._held))
                tasks.create_task(self._renewer.keep_markers(partition, self._held))
            served_at = monotonic()
            while True:
                if profiles := [each.profile for each in self._children if each.profile]:
                    served_at = monotonic()
                    if profiles[-1] != self._profile:
                        self._serve(tasks, profiles[-1])
                elif monotonic() - served_at > _UNSERVED_S:
                    self._stop_serving()
                if self._listing is not None and self._listing.listed.is_set():
                    for each in self._children:
                        each.state.fields[SharedMemoryField.IS_LISTED] = each.profile is not None
                await asyncio.sleep(TICK_S)

    def end(self, held: Sequence[LeaseRow], *, counts: bool) -> None:
        """Lets others take the runs of a process that has ended."""
        if held and self._client.is_connected:
            self._spawn_ending(self._renewer.end(held, counts=counts))

    def release_unread(self, killed: ChildProcess, rows: Sequence[LeaseRow]) -> None:
        """Gives back the runs that a process got while it was blocked. `rows` were its own."""

        def known() -> set[bytes] | None:
            return None if self._blocked_s() else {each.run for each in (*rows, *self._held())}

        if (profile := killed.profile) is not None and self._client.is_connected:
            for partition in profile.partitions:
                self._spawn_ending(self._renewer.release_unread(partition, profile, known))

    def _spawn_ending(self, work: Coroutine[None, None, None]) -> None:
        ending = asyncio.create_task(work)
        self._endings.add(ending)
        ending.add_done_callback(self._endings.discard)

    async def leave(self) -> None:
        self._stop_serving()
        with suppress(FloError, TimeoutError):
            async with asyncio.timeout(LEAVE_S):
                await asyncio.gather(*self._endings)
                if self._listing is not None:
                    await self._listing.leave()

    def _serve(self, tasks: asyncio.TaskGroup, profile: AppRegistrationInfo) -> None:
        self._stop_serving()
        self._profile = profile
        self._listing = WorkerRegistration(
            self._gateway, profile.registration, self._load, lambda: self.is_stopping
        )
        work = [
            self._renewer.keep_unread(it, profile, self._blocked_s) for it in profile.partitions
        ]
        self._serving = [tasks.create_task(it) for it in (self._listing.keep(self._drain), *work)]

    def _stop_serving(self) -> None:
        self._profile = None
        while self._serving:
            self._serving.pop().cancel()

    def _held(self) -> Iterator[LeaseRow]:
        for each in self._children:
            yield from each.state.held()

    def _blocked_s(self) -> list[float]:
        return [each.blocked_s for each in self._children if each.is_blocked]

    def _load(self) -> int:
        return sum(each.state.fields[SharedMemoryField.LOAD] for each in self._children)
