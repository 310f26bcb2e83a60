"""Keeps `ClusterUsage` current: from this node's replicas, and from what other leaders report."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, Final

from cluster.primitives.objects import read_object
from cluster.primitives.queue.rows import decode_queue
from cluster.primitives.usage.operations import NAMESPACE_MARK
from cluster.routing.node_calls import USAGE
from cluster.state.fields import ANY_BYTES, ANY_INT, ListOf, Number, is_row
from flo.wire.limits import U16_MAX

if TYPE_CHECKING:
    from collections.abc import Mapping

    from cluster.partition.cluster_usage import ClusterUsage
    from cluster.partition.partition import Partition
    from cluster.routing.dispatch import Dispatcher
    from cluster.routing.node_calls import Answer, NodeToNodeRpc, Parts
    from cluster.state.fields import Layout
    from cluster.state.store import ReadTransaction

_REPEAT_S: Final = 2.0
_MARK_S: Final = 1.0
_HURRY_S: Final = 0.2
"""For so long, a hurried partition stores in each tick: its commands are not applied at once."""
_QUEUES_PER_TICK: Final = 16
_OF_NAMESPACES: Final = 0
_OF_QUEUES: Final = 1
_LAYOUTS: Final[list[Layout]] = [
    (Number(kind, kind), Number(0, U16_MAX), ANY_INT, ListOf((ANY_BYTES, *numbers), U16_MAX))
    for kind, numbers in ((_OF_NAMESPACES, [ANY_INT]), (_OF_QUEUES, [ANY_INT] * 4))
]
"""A report: its kind, the partition, the log entry that it includes, and its rows."""
_REPORT_ROWS_AT: Final = 3


class _ReplicaUsage:
    """What has been read of one replica, and reported."""

    def __init__(self) -> None:
        self.hurry_until = self.repeat_at = self.mark_at = 0.0
        self.marking = 0
        """Unanswered commands."""
        self.metered: tuple[object, ...] = ()
        self.index = 0
        self.unread: list[bytes] = []
        self.full: list[Parts] = []
        """Of the pass over its limited queues that began at `index`."""
        self.reports: dict[int, Parts] = {}


class UsageReports:
    def __init__(
        self,
        usage: ClusterUsage,
        partitions: Mapping[int, Partition],
        calls: NodeToNodeRpc,
        dispatcher: Dispatcher,
    ) -> None:
        self._usage = usage
        self._partitions = partitions
        self._calls = calls
        self._dispatcher = dispatcher
        self._watches: dict[int, _ReplicaUsage] = {}
        self._heard: dict[tuple[int, int], tuple[int, float]] = {}
        """By kind and partition: the index and time of the latest report."""
        calls.serve[USAGE] = self._receive

    def tick(self) -> None:
        now = self._dispatcher.clock.monotonic()
        for number, partition in self._partitions.items():
            quotas = partition.replica.quotas
            if number not in self._watches and (quotas.namespaces or quotas.queues):
                self._watches[number] = _ReplicaUsage()
            if number in self._watches and partition.serves and not partition.is_changing:
                self._look(partition, self._watches[number], now)
        for number in list(self._usage.full_queues):
            # A new leader may never have seen the limit, and then reports nothing.
            if now > self._heard[_OF_QUEUES, number][1] + 5 * _REPEAT_S:
                del self._usage.full_queues[number]

    def _look(self, partition: Partition, watch: _ReplicaUsage, now: float) -> None:
        replica, leads = partition.replica, partition.group.is_ready
        if partition.partition_id in self._usage.needing_recount:
            self._usage.needing_recount.remove(partition.partition_id)
            watch.hurry_until = now + _HURRY_S
        if now < watch.hurry_until:
            partition.flush()
        meter, limited = replica.meter, replica.quotas.namespaces
        last, metered = meter.last, (meter.last, meter.index, replica.quotas.changes)
        if last is not None and watch.metered != metered:
            watch.metered = metered
            rows = [(it, sum(last.totals[it])) for it in limited if it in last.tracked]
            self._report(partition, watch, _OF_NAMESPACES, meter.index, rows)
        self._look_at_queues(partition, watch)
        if now >= watch.repeat_at:
            watch.repeat_at = now + _REPEAT_S
            for report in watch.reports.values():
                self._note(report)
                if leads and report[_REPORT_ROWS_AT]:
                    self._calls.tell_all(USAGE, report)
        if now >= watch.mark_at:
            watch.mark_at = now + _MARK_S
            self._usage.track_ceilings(replica.quotas)
            if leads and not watch.marking and not replica.refuses_writes:
                self._mark(partition, watch)

    def _look_at_queues(self, partition: Partition, watch: _ReplicaUsage) -> None:
        replica = partition.replica
        if not watch.unread:
            if watch.index == replica.applied_index:
                return
            watch.index = replica.applied_index
            watch.unread, watch.full = list(replica.quotas.queues), []
        if watch.unread:
            partition.read_applied(partial(_read_queues, watch, replica.quotas.queues))
        if not watch.unread:
            self._report(partition, watch, _OF_QUEUES, watch.index, watch.full)

    def _mark(self, partition: Partition, watch: _ReplicaUsage) -> None:
        """Stores changed verdicts in the state, for the time after a restart."""

        def answered(_outcome: object) -> None:
            watch.marking -= 1

        quotas = partition.replica.quotas
        for namespace, limit in list(quotas.namespaces.items()):
            is_full = self._usage.is_full(quotas, namespace)
            if is_full != (namespace in quotas.full):
                watch.marking += 1
                args = (namespace, limit, int(is_full))
                self._dispatcher.write(partition.partition_id, NAMESPACE_MARK, args, None, answered)

    def _report(
        self, partition: Partition, watch: _ReplicaUsage, kind: int, index: int, rows: list[Any]
    ) -> None:
        before = watch.reports[kind][3] if kind in watch.reports else []
        report = watch.reports[kind] = (kind, partition.partition_id, index, rows)
        self._note(report)
        if partition.group.is_leader and rows != before:
            self._calls.tell_all(USAGE, report)

    def _receive(self, report: Parts, _answer: Answer) -> None:
        if any(is_row(report, layout) for layout in _LAYOUTS):
            self._note(report)

    def _note(self, report: tuple[Any, ...]) -> None:
        kind, number, index, rows = report
        if index < self._heard.get((kind, number), (0, 0.0))[0]:
            return
        self._heard[kind, number] = index, self._dispatcher.clock.monotonic()
        if kind == _OF_NAMESPACES:
            self._usage.set_share(number, dict(rows))
        elif rows:
            self._usage.full_queues[number] = {full: tuple(rest) for full, *rest in rows}
        else:
            self._usage.full_queues.pop(number, None)


def _read_queues(
    watch: _ReplicaUsage, limits: dict[bytes, tuple[int, int]], txn: ReadTransaction
) -> None:
    for _ in range(min(len(watch.unread), _QUEUES_PER_TICK)):
        full = watch.unread.pop()
        queue, (messages, nbytes) = read_object(txn, full, decode_queue), limits.get(full, (0, 0))
        if queue is not None and (0 < messages <= queue.held or 0 < nbytes <= queue.held_bytes):
            watch.full.append((full, queue.held, queue.held_bytes, messages, nbytes))
