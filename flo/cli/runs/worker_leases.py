"""Renews the leases of a worker's processes from the supervisor, where no user code runs."""

import asyncio
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from functools import partial
from math import inf
from time import monotonic

from flo._rpc.retry_loop import EAGER_PAUSES, insist
from flo.cli.runs.worker_state import AppRegistrationInfo, LeaseRow
from flo.exceptions import FloError
from flo.functions._store import timeout_markers as markers
from flo.functions._store.gateway import BLOCK_MS, Gateway
from flo.functions._store.leases import touch
from flo.wire.messages.run import Lease, RunList
from flo.wire.messages.run_ids import slot_of_id
from flo.wire.routing import partition_of_slot
from flo.wire.run_terms import ITEMS_MAX, STOPPED_LEASE_MS_MAX, RunState

_LOOK_EVERY_S = 0.5
_TOUCHES_PER_LEASE = 4
_LAST_LEASE_MS = 100
"""What remains of the leases of a process that has died."""
_SEARCH_EVERY_S = 1.5
_SEARCH_FOR_S = BLOCK_MS / 1000 + 3 * _SEARCH_EVERY_S
"""Later than this after a process was blocked, none of its takes can get a run."""
_PAGES_MAX = 50
_ENDED_FOR_S = 30.0


class LeaseRenewer:
    """A process renews its leases too, since the response tells it of a cancelled run."""

    def __init__(self, gateway: Gateway, worker: bytes) -> None:
        self._gateway = gateway
        self._worker = worker
        self._ended_at: dict[bytes, float] = {}
        """The runs of processes that have died."""

    async def keep(self, partition: int, held: Callable[[], Iterable[LeaseRow]]) -> None:
        """Renews the leases of one partition until it is cancelled. Short tasks cost no request."""
        renewed_at: dict[Lease, float] = {}
        while True:
            await asyncio.sleep(_LOOK_EVERY_S)
            now, rows = monotonic(), self._by_partition(held()).get(partition, [])
            renewed_at = {each.lease: renewed_at.get(each.lease, each.taken_at) for each in rows}
            due = [
                each.lease
                for each in rows
                if 0
                < min(each.lease_ms, STOPPED_LEASE_MS_MAX)
                <= (now - renewed_at[each.lease]) * 1000 * _TOUCHES_PER_LEASE
                and now < each.overdue_at
            ]
            with suppress(FloError):  # The next look tries again, and the process logs outages.
                await touch(self._gateway, partition, self._worker, due)
                renewed_at |= dict.fromkeys(due, now)

    async def keep_markers(self, partition: int, held: Callable[[], Iterable[LeaseRow]]) -> None:
        """Marks timed-out code, which a blocked process cannot do, until it is cancelled. The
        cluster takes a run back a quarter of its lease after the timeout, so there is time."""
        gateway = self._gateway
        marked: dict[Lease, tuple[bytes, float]] = {}
        while True:
            await asyncio.sleep(_LOOK_EVERY_S / 2)
            now = monotonic()
            late = (each for each in held() if each.scope and each.overdue_at <= now)
            rows = {each.lease: each for each in self._by_partition(late).get(partition, ())}
            with suppress(FloError):
                for lease, row in rows.items():
                    marker, put_at = marked.get(lease) or (markers.new_marker(row.scope), -inf)
                    if (now - put_at) * 1000 * _TOUCHES_PER_LEASE >= row.lease_ms:
                        await markers.put(gateway, partition, marker, row.lease_ms)
                        marked[lease] = marker, now
                for lease in marked.keys() - rows.keys():
                    await markers.delete(gateway, partition, marked.pop(lease)[0])

    async def keep_unread(
        self, partition: int, profile: AppRegistrationInfo, blocked_s: Callable[[], Sequence[float]]
    ) -> None:
        """A take that was on its way when a process was blocked may have brought runs, which that
        process has not entered in its table. This asks the cluster for them until it is cancelled.

        `blocked_s` tells for how long each blocked process has been so.
        """
        leases: set[Lease] = set()
        while True:
            await asyncio.sleep(_SEARCH_EVERY_S if leases else _LOOK_EVERY_S)
            if not (blocked := blocked_s()):
                leases.clear()
                continue
            with suppress(FloError):
                if min(blocked) < _SEARCH_FOR_S:
                    leases = {Lease(run, 0) for run, _ in await self._search(partition, profile)}
                living = [each for each in leases if each.run not in self._ended_at]
                leases -= set(await touch(self._gateway, partition, self._worker, living))

    async def release_unread(
        self, partition: int, profile: AppRegistrationInfo, known: Callable[[], set[bytes] | None]
    ) -> None:
        """Gives back such runs after their process was killed, so that they keep their attempts.

        `known` returns the runs in all tables, or None while a living process may have unread ones.
        """
        with suppress(FloError):  # Then their leases expire.
            if not (before := await self._search(partition, profile)):
                return
            # By then a living process has entered its new runs, or counts as blocked.
            await asyncio.sleep(_SEARCH_EVERY_S)
            runs = known()
            lasting = before & await self._search(partition, profile)
            if runs is not None:
                unread = [Lease(run, 0) for run, _ in lasting if run not in runs]
                await touch(self._gateway, partition, self._worker, unread, release=True)

    async def end(self, held: Sequence[LeaseRow], *, counts: bool) -> None:
        """Lets others take the runs of a process that has ended. If it `counts`, the leases expire,
        so that the cluster treats it as any crash."""
        now = monotonic()
        self._ended_at = {run: at for run, at in self._ended_at.items() if now - at < _ENDED_FOR_S}
        self._ended_at |= {each.run: now for each in held}

        async def end_in(partition: int, rows: list[LeaseRow]) -> None:
            given = (self._gateway, partition, self._worker, [each.lease for each in rows])
            request = partial(touch, *given, ms=_LAST_LEASE_MS, release=not counts)
            with suppress(FloError):  # Then the leases take their time.
                await insist(request, pauses=EAGER_PAUSES, gives_up=lambda: monotonic() > now + 5)

        await asyncio.gather(*(end_in(*each) for each in self._by_partition(held).items()))

    def _by_partition(self, held: Iterable[LeaseRow]) -> dict[int, list[LeaseRow]]:
        found: dict[int, list[LeaseRow]] = {}
        count = self._gateway.partition_count
        for each in held:
            found.setdefault(partition_of_slot(slot_of_id(each.run), count), []).append(each)
        return found

    async def _search(self, partition: int, profile: AppRegistrationInfo) -> set[tuple[bytes, int]]:
        """The runs that the worker holds, with the times of their takes."""
        gateway = self._gateway
        found: set[tuple[bytes, int]] = set()
        for function in await gateway.functions(partition):
            left = function.counts[RunState.HELD] if function.name in profile.functions else 0
            states = 1 << RunState.HELD
            body = RunList(gateway.namespace, partition, function.name, states, limit=ITEMS_MAX)
            for _ in range(_PAGES_MAX if left else 0):
                page = await gateway.ask(body, partition)
                found |= {(it.run, it.taken_ms) for it in page.runs if it.worker == self._worker}
                left, body = left - len(page.runs), body._replace(cursor=page.cursor)
                if left <= 0 or not page.cursor:
                    break
        return found
