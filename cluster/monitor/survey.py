"""Finds the largest queues, groups and functions in the partitions that a node leads.

It reads the record of each, so it works in portions between which the node serves its clients. It
reads the applied state without asking the followers: a metric may be a moment old.
"""

import asyncio
from functools import partial
from heapq import heappush, heappushpop
from time import monotonic
from typing import TYPE_CHECKING, Final, TypeAlias, cast

from cluster.monitor.function_metrics import FunctionRunCounts
from cluster.monitor.records import (
    FUNCTION_KIND,
    dead_letters_of,
    function_in,
    names_in,
    names_of_group,
)
from cluster.primitives.group.reads import group_info
from cluster.primitives.group.rows import decode_group
from cluster.primitives.kv import keyspace
from cluster.primitives.queue.rows import QUEUE_KIND, decode_queue
from cluster.primitives.runs.functions import decode_function
from cluster.primitives.stream.rows import GROUP_KIND
from flo.wire.run_terms import RunState

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from cluster.partition.partition import Partition
    from cluster.state.store import ReadTransaction

SHOWN_MAX = 1_000
WAIT_S = 2.0
"""How long a scrape waits for a survey; then it gets the last complete one."""
_PORTION_S: Final = 0.001
_REST: Final = 20
"""A result is used for so many times as long as the node has worked on it."""

Entry: TypeAlias = tuple[int, tuple[bytes, ...], tuple[int, ...], int]
"""size, names, counts, partition"""


class LargestObjects:
    """The `SHOWN_MAX` largest of what is added."""

    def __init__(self) -> None:
        self.entries: list[Entry] = []
        self.omitted = 0

    def add(
        self,
        names: tuple[bytes, ...],
        counts: tuple[int, ...],
        partition: int,
        more: tuple[int, ...] = (),
    ) -> None:
        """`more` is kept after the counts, but does not affect the rank."""
        entry = (sum(counts), names, counts + more, partition)
        if len(self.entries) < SHOWN_MAX:
            heappush(self.entries, entry)
        else:
            heappushpop(self.entries, entry)
            self.omitted += 1


class SizeScanResult:
    """What one pass has found."""

    def __init__(self, functions: FunctionRunCounts) -> None:
        self.functions = functions
        self.queues = LargestObjects()
        """Ready, delayed, leased and dead messages; bytes, or -1 if unknown; both limits."""
        self.groups = LargestObjects()
        """Lag, pending records and dead letters."""
        self.runs: dict[int, list[int]] = {}
        """By partition and `RunState`."""
        self.worked_s = 0.0

    def within(self, namespaces: frozenset[bytes]) -> "SizeScanResult":
        """Without the queues, groups and functions of other namespaces."""
        part = SizeScanResult(FunctionRunCounts({}))
        part.functions.shown = [each for each in self.functions.shown if each[1][0] in namespaces]
        part.functions.partitions = self.functions.partitions
        part.functions.omitted = self.functions.omitted
        part.runs = self.runs
        for kept, whole in ((part.queues, self.queues), (part.groups, self.groups)):
            kept.entries = [each for each in whole.entries if each[1][0] in namespaces]
            kept.omitted = whole.omitted
        return part

    def read(
        self, partition: "Partition", kind: bytes, after: bytes, txn: "ReadTransaction"
    ) -> bytes:
        """Reads a portion; returns the key to continue after, or nothing at the end."""
        number, now_ms = partition.partition_id, partition.stamps.now_ms()
        until = monotonic() + _PORTION_S
        for full, record in keyspace.scan(txn, b"\x00" + kind, after):
            if kind == QUEUE_KIND:
                queue = decode_queue(record.value)
                counts = (queue.ready, queue.delayed, queue.leased, queue.dead)
                nbytes = -1 if queue.uncounted else queue.held_bytes
                limits = partition.replica.quotas.queues.get(full, (0, 0))
                self.queues.add(names_in(full), counts, number, (nbytes, *limits))
            elif kind == GROUP_KIND:
                self._add_group(number, txn, full, record.value)
            else:
                runs = self.runs.setdefault(number, [0] * len(RunState))
                function = decode_function(record.value)
                for state, count in enumerate(function.counts):
                    runs[state] += count
                self.functions.add(number, txn, function_in(full), function, now_ms)
            if monotonic() > until:
                return full
        return b""

    def _add_group(self, number: int, txn: "ReadTransaction", full: bytes, body: bytes) -> None:
        group = decode_group(body)
        names = names_of_group(txn, full, group)
        if names is not None:
            told, dead = group_info(txn, names, now_ms=0), dead_letters_of(txn, names, group, 0)
            self.groups.add(names, (cast(int, told[5]), cast(int, told[4]), dead), number)

    def rank(self) -> bool:
        """Ranks a portion of the functions; returns whether more may be left."""
        began, has_more = monotonic(), True
        while has_more and monotonic() < began + _PORTION_S:
            has_more = self.functions.rank_next()
        self.worked_s += monotonic() - began
        return has_more


class SizeScanner:
    """Runs one survey at a time, and only when somebody asks."""

    def __init__(
        self, partitions: "Mapping[int, Partition]", is_stopping: "Callable[[], bool]"
    ) -> None:
        self._partitions = partitions
        self._is_stopping = is_stopping
        self._last = SizeScanResult(FunctionRunCounts({}))
        self._good_until = 0.0
        self._task: asyncio.Task[None] | None = None

    async def recent(self) -> SizeScanResult:
        """The newest complete survey, after a new one if that is due and does not take long."""
        if (self._task is None or self._task.done()) and monotonic() >= self._good_until:
            self._task = asyncio.create_task(self._run(), name="flo survey")
        if self._task is not None and not self._task.done():
            await asyncio.wait([self._task], timeout=WAIT_S)
        return self._last

    async def _run(self) -> None:
        survey, paused_at = SizeScanResult(FunctionRunCounts(self._last.functions.seen)), 0.0
        for number in list(self._partitions):
            for kind in (QUEUE_KIND, GROUP_KIND, FUNCTION_KIND):
                after = self._portion(survey, number, kind, b"")
                while after or survey.worked_s > paused_at + _PORTION_S:
                    paused_at = survey.worked_s
                    await asyncio.sleep(0)
                    if after:
                        after = self._portion(survey, number, kind, after)
        has_more = survey.rank()
        while has_more:
            await asyncio.sleep(0)
            has_more = survey.rank()
        self._last, self._good_until = survey, monotonic() + _REST * survey.worked_s

    def _portion(self, survey: SizeScanResult, number: int, kind: bytes, after: bytes) -> bytes:
        partition = self._partitions.get(number)
        if partition is None or self._is_stopping() or not partition.group.is_ready:
            return b""
        began = monotonic()
        last = partition.read_flushed(partial(survey.read, partition, kind, after))
        survey.worked_s += monotonic() - began
        return last or b""
