"""Finds the largest queues and groups in the partitions that a node leads, and counts their runs.

It reads the record of each, so it works in portions between which the node serves its clients. It
reads the applied state without asking the followers: a metric may be a moment old.
"""

import asyncio
from functools import partial
from heapq import heappush, heappushpop
from time import monotonic
from typing import TYPE_CHECKING, Final, TypeAlias, cast

from cluster.primitives.group.reads import group_info
from cluster.primitives.group.rows import decode_group
from cluster.primitives.kv import keyspace
from cluster.primitives.objects import name_of_id, object_key
from cluster.primitives.queue.rows import QUEUE_KIND, decode_queue
from cluster.primitives.runs.functions import decode_function, function_key
from cluster.primitives.stream.rows import GROUP_KIND, records_prefix
from flo.wire.run_terms import RunState

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from cluster.partition.partition import Partition
    from cluster.state.store import ReadTransaction

SHOWN_MAX = 1_000
WAIT_S = 2.0
"""How long a scrape waits for a survey; then it gets the last complete one."""
_FUNCTION_KIND: Final = function_key(b"", b"")[1:2]
_PORTION_S: Final = 0.001
_REST: Final = 20
"""A result is used for so many times as long as the node has worked on it."""

Entry: TypeAlias = tuple[int, tuple[bytes, ...], tuple[int, ...], int]
"""size, names, counts, partition"""


class Largest:
    """The `SHOWN_MAX` largest of what is added."""

    def __init__(self) -> None:
        self.entries: list[Entry] = []
        self.omitted = 0

    def add(self, names: tuple[bytes, ...], counts: tuple[int, ...], partition: int) -> None:
        entry = (sum(counts), names, counts, partition)
        if len(self.entries) < SHOWN_MAX:
            heappush(self.entries, entry)
        else:
            heappushpop(self.entries, entry)
            self.omitted += 1


class Survey:
    """What one pass has found."""

    def __init__(self) -> None:
        self.queues = Largest()
        """Ready, delayed, leased and dead messages."""
        self.groups = Largest()
        """Lag and pending records."""
        self.runs: dict[int, list[int]] = {}
        """By partition and `RunState`."""
        self.worked_s = 0.0

    def within(self, namespaces: frozenset[bytes]) -> "Survey":
        """Without the queues and groups of other namespaces."""
        part = Survey()
        part.runs = self.runs
        for kept, whole in ((part.queues, self.queues), (part.groups, self.groups)):
            kept.entries = [each for each in whole.entries if each[1][0] in namespaces]
            kept.omitted = whole.omitted
        return part

    def read(self, number: int, kind: bytes, after: bytes, txn: "ReadTransaction") -> bytes:
        """Reads a portion; returns the key to go on after, or nothing at the end."""
        until = monotonic() + _PORTION_S
        for full, record in keyspace.scan(txn, b"\x00" + kind, after):
            if kind == QUEUE_KIND:
                queue = decode_queue(record.value)
                counts = (queue.ready, queue.delayed, queue.leased, queue.dead)
                self.queues.add(_names_in(full), counts, number)
            elif kind == GROUP_KIND:
                self._add_group(number, txn, full, decode_group(record.value).stream_id)
            else:
                runs = self.runs.setdefault(number, [0] * len(RunState))
                for state, count in enumerate(decode_function(record.value).counts):
                    runs[state] += count
            if monotonic() > until:
                return full
        return b""

    def _add_group(self, number: int, txn: "ReadTransaction", full: bytes, stream_id: int) -> None:
        stream = name_of_id(txn, stream_id)
        if stream is None:
            return  # The stream is deleted, and its groups go soon.
        namespace, name = _names_in(stream)
        group = full[len(object_key(GROUP_KIND, records_prefix(stream_id), b"")) :]
        told = group_info(txn, (namespace, name, group), now_ms=0)
        self.groups.add((namespace, name, group), (cast(int, told[5]), cast(int, told[4])), number)


def _names_in(full: bytes) -> tuple[bytes, bytes]:
    """The namespace and the name in an `object_key`."""
    namespace, _, name = full[2:].partition(b"\x00")
    return namespace, name


class Surveyor:
    """Runs one survey at a time, and only when somebody asks."""

    def __init__(
        self, partitions: "Mapping[int, Partition]", is_stopping: "Callable[[], bool]"
    ) -> None:
        self._partitions = partitions
        self._is_stopping = is_stopping
        self._last = Survey()
        self._good_until = 0.0
        self._task: asyncio.Task[None] | None = None

    async def recent(self) -> Survey:
        """The newest complete survey, after a new one if that is due and does not take long."""
        if (self._task is None or self._task.done()) and monotonic() >= self._good_until:
            self._task = asyncio.create_task(self._run(), name="flo survey")
        if self._task is not None and not self._task.done():
            await asyncio.wait([self._task], timeout=WAIT_S)
        return self._last

    async def _run(self) -> None:
        survey, paused_at = Survey(), 0.0
        for number in list(self._partitions):
            for kind in (QUEUE_KIND, GROUP_KIND, _FUNCTION_KIND):
                after = self._portion(survey, number, kind, b"")
                while after or survey.worked_s > paused_at + _PORTION_S:
                    paused_at = survey.worked_s
                    await asyncio.sleep(0)
                    if after:
                        after = self._portion(survey, number, kind, after)
        self._last, self._good_until = survey, monotonic() + _REST * survey.worked_s

    def _portion(self, survey: Survey, number: int, kind: bytes, after: bytes) -> bytes:
        partition = self._partitions.get(number)
        if partition is None or self._is_stopping() or not partition.group.is_ready:
            return b""
        began = monotonic()
        last = partition.look(partial(survey.read, number, kind, after))
        survey.worked_s += monotonic() - began
        return last or b""
