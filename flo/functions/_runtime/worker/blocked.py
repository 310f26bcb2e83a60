"""The runs that a worker could not replay, and its attempts at those that other workers could
not."""

import asyncio
import logging
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from time import monotonic

from flo.exceptions import FloError, NotFoundError
from flo.functions._store.gateway import FunctionLike, Gateway
from flo.functions._store.values import text_of
from flo.wire.messages.run import RunControl, RunList, RunPage, RunSummary
from flo.wire.messages.run_ids import format_id, slot_of_id
from flo.wire.run_terms import ITEMS_MAX, OF_BLOCKED, RunControlAction, RunState

LOOK_EVERY_S = 2.0
_PAUSE_MS = 1000
_PAUSE_MS_PER_RUN = 20
"""So the runs that a worker has blocked come back no faster than 50 a second."""
_REMEMBERED_S = 7200.0
"""A run that is still blocked comes back within half of this."""
_ASKS_MAX = 3
"""A worker that asks for a run so often in vain lacks its labels."""
_BATCH = 64

_logger = logging.getLogger("flo.worker")


class BlockedRuns:
    """The runs that this worker has blocked lately, each with the number of its steps then."""

    def __init__(self) -> None:
        self._new: dict[bytes, int] = {}
        self._old: dict[bytes, int] = {}
        self._turned_at = monotonic()

    @property
    def pause_ms(self) -> int:
        """The shortest time until the next attempt of a blocked run."""
        return max(_PAUSE_MS, _PAUSE_MS_PER_RUN * (len(self._new) + len(self._old)))

    def has(self, run: bytes, step_count: int) -> bool:
        return self._new.get(run, self._old.get(run)) == step_count

    def add(self, run: bytes, step_count: int, reason: bytes) -> bool:
        """Returns whether that is news."""
        is_news = not self.has(run, step_count)
        if monotonic() > self._turned_at + _REMEMBERED_S:
            self._new, self._old, self._turned_at = {}, self._new, monotonic()
        self._old.pop(run, None)
        self._new[run] = step_count
        if is_news:
            _logger.warning("run %s is blocked: %s", format_id(run), text_of(reason))
        return is_news


class BlockedRunQueues:
    """Follows the blocked runs of one partition, and asks for those that this code has not tried.
    `versions` has the functions. Below level 15 the lines are empty."""

    def __init__(self, gateway: Gateway, partition: int, versions: Mapping[bytes, int]) -> None:
        self._gateway = gateway
        self._partition = partition
        self._versions = versions
        self._cursors: dict[bytes, int] = {}
        self._asked: Counter[tuple[bytes, int]] = Counter()

    async def follow(
        self, worker: bytes, blocks: BlockedRuns, room: Callable[[], Awaitable[int]]
    ) -> None:
        """Runs until it is cancelled. Each run gets ready for this worker alone."""
        while True:
            with suppress(FloError):  # The worker's takes tell of it.
                await self.look(worker, blocks, room)
            await asyncio.sleep(LOOK_EVERY_S)

    async def look(
        self, worker: bytes, blocks: BlockedRuns, room: Callable[[], Awaitable[int]]
    ) -> None:
        """Goes to the end of each line. Raises FloError."""
        functions = await self._gateway.functions(self._partition)
        own = [each for each in functions if each.name in self._versions]
        names = [each.name for each in own if each.counts[RunState.DELAYED]]
        if not names:
            self._asked.clear()
        for name in names:
            while (page := await self._page(name)).runs:
                runs = [each for each in page.runs if self._wants(each, blocks)]
                while runs:
                    count = min(await room(), _BATCH)
                    await asyncio.gather(*[self._ask(each, worker) for each in runs[:count]])
                    del runs[:count]
                self._cursors[name] = page.cursor

    def _page(self, name: bytes) -> Awaitable[RunPage]:
        gateway, cursor = self._gateway, self._cursors.get(name, 0)
        body = RunList(gateway.namespace, self._partition, name, OF_BLOCKED, cursor, ITEMS_MAX)
        return gateway.ask(body, self._partition)

    def _wants(self, run: RunSummary, blocks: BlockedRuns) -> bool:
        key = run.run, run.step_count
        may_take = not run.paused and run.version <= self._versions[run.function]
        return may_take and not blocks.has(*key) and self._asked[key] < _ASKS_MAX

    async def _ask(self, run: RunSummary, worker: bytes) -> None:
        if await _unblock(self._gateway, run, worker):
            self._asked[run.run, run.step_count] += 1


async def unblock_untried(
    gateway: Gateway, functions: Sequence[FunctionLike], blocks: BlockedRuns
) -> int:
    """For an endpoint, which cannot ask for a run for itself. Returns the number of blocked runs.
    Raises FloError."""
    versions = {each._encoded_name: each.version for each in functions}
    runs: list[RunSummary] = []
    # All are read first: one that is blocked again comes to the end of the line.
    for partition in {number for each in functions for number in gateway.partitions_of(each)}:
        for function in await gateway.functions(partition):
            if function.name in versions and function.counts[RunState.DELAYED]:
                body = RunList(
                    gateway.namespace, partition, function.name, OF_BLOCKED, 0, ITEMS_MAX
                )
                while (page := await gateway.ask(body, partition)).runs:
                    runs += page.runs
                    body = body._replace(cursor=page.cursor)
    fitting = (each for each in runs if each.version <= versions[each.function] and not each.paused)
    untried = [each for each in fitting if not blocks.has(each.run, each.step_count)]
    for at in range(0, len(untried), _BATCH):
        await asyncio.gather(*[_unblock(gateway, it) for it in untried[at : at + _BATCH]])
    return len(runs)


async def keep_unblocking(
    gateway: Gateway, functions: Sequence[FunctionLike], blocks: BlockedRuns
) -> None:
    """Runs until it is cancelled: the call for an unblocked run may reach an old instance."""
    count = 0
    while True:
        await asyncio.sleep(max(LOOK_EVERY_S, count * _PAUSE_MS_PER_RUN / 1000))
        with suppress(FloError):  # The endpoint's heartbeats tell of it.
            count = await unblock_untried(gateway, functions, blocks)


async def _unblock(gateway: Gateway, run: RunSummary, worker: bytes = b"") -> bool:
    body = RunControl(gateway.namespace, run.run, RunControlAction.UNBLOCK.value, None, worker)
    try:
        return bool((await gateway.write(body, slot_of_id(run.run))).changed)
    except NotFoundError:
        return False
