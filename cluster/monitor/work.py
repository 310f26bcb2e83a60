"""Looks for failing functions, work without progress, reached limits and dead letters in the
partitions that a node leads.

A pass works in short slices, one in each tick, and the pause after it grows with its cost.
"""

from functools import partial
from time import monotonic, thread_time
from typing import TYPE_CHECKING, Final

from cluster.findings.applications import FAILING, FAILING_HOURS, UNSERVED_RUNS
from cluster.findings.progress import FULL_NAMESPACE, SKIPPING, STALLED_RUNS
from cluster.findings.rows import size
from cluster.monitor.functions import run_relayed
from cluster.monitor.work_scan import KINDS, WorkloadScan
from cluster.monitor.worker_capabilities import WorkerCapabilities, lack
from cluster.primitives.runs.record import FAILED, TIMED_OUT
from cluster.services.relay import SubrequestRunner
from flo.functions._store.relayed import RelayedWork
from flo.functions._store.schedules import awaited_run
from flo.wire.messages.run_ids import format_id

if TYPE_CHECKING:
    from cluster.findings.cluster_view import FindingSubject
    from cluster.monitor.records import Name
    from cluster.monitor.sources import MonitoredComponents
    from cluster.monitor.work_scan import Since, UnservedQueue, Watches

PASS_EVERY_S = 5.0
SLICE_S = 0.001
_SHARE: Final = 100
"""Passes begin at least so many times their processor time apart."""


class WorkloadMonitor:
    def __init__(self, sources: "MonitoredComponents") -> None:
        self.affected: tuple[FindingSubject, ...] = ()
        """As of the last complete pass."""
        self._partitions = sources.parts.partitions
        self._clock = sources.clock
        self._relay = SubrequestRunner(
            sources.parts.router.run, sources.topology.partition_count, sources.clock
        )
        self._scan: WorkloadScan | None = None
        self._began = -PASS_EVERY_S
        self._worked_s = 0.0
        self._left: list[int] = []
        """The partitions of this pass; the last one is read in `KINDS[_kind]`, behind `_after`."""
        self._kind = 0
        self._after = b""
        self._index = 0
        """The applied index of that partition when its turn began."""
        self._quiet: dict[int, int] = {}
        """By partition: an applied index at which it had nothing to report."""
        self._offers: WorkerCapabilities | None = None
        self._since: Since = {}
        self._watches: Watches = {}
        self._asked = 0
        """Schedules whose state has not come yet."""
        self._failures: dict[Name, tuple[int, float]] = {}
        """The number of failed runs and the time of the latest failure, as of the last pass."""
        self._judged: dict[Name, tuple[int, float]] = {}
        """Those of this pass."""

    def tick(self, now: float) -> None:
        scan = self._scan
        if scan is None:
            if now < self._began + max(PASS_EVERY_S, _SHARE * self._worked_s):
                return
            scan = WorkloadScan(
                now, self._clock.wall_ms(), self._since, self._watches, self._partitions
            )
            self._scan, self._left = scan, list(self._partitions)
            self._began, self._worked_s = now, 0.0
        before_s, until = thread_time(), monotonic() + SLICE_S
        while self._step(scan, until) and monotonic() < until:
            pass
        self._worked_s += thread_time() - before_s

    def note_end(self, name: "Name", state: int, now: float) -> None:
        """A failure need not raise the number of failed runs: others are retried or expire."""
        if state in (FAILED, TIMED_OUT):
            for failures in (self._failures, self._judged):
                if name in failures:
                    failures[name] = (failures[name][0], now)

    def _step(self, scan: WorkloadScan, until: float) -> bool:
        """Returns whether there is more to do at once."""
        if self._left:
            self._read(scan, self._left[-1], until)
        elif scan.failed:
            name, failed = scan.failed.popitem()
            self._judge_failures(scan, name, failed)
        elif scan.skipping:
            self._confirm_skipping(scan, *scan.skipping.pop())
        elif scan.needs:
            return self._compare_with_workers(scan)
        elif self._asked:
            return False
        else:
            for namespace, limit in scan.full.items():
                scan.worst.add(FULL_NAMESPACE, 0, (namespace, b"", b""), size(limit))
            self._watches = scan.watches
            self.affected, self._since, self._scan = scan.worst.affected(), scan.since, None
            self._failures, self._judged = self._judged, {}
            return False
        return True

    def _read(self, scan: WorkloadScan, number: int, until: float) -> None:
        partition = self._partitions.get(number)
        if partition is not None and partition.group.is_ready:
            if not self._kind and not self._after:
                self._index = partition.group.applied_index
                quotas = partition.replica.quotas
                scan.full.update({name: quotas.namespaces[name] for name in quotas.full})
            if self._quiet.get(number) == self._index:
                scan.watches[number] = self._watches.get(number, {})
            else:
                read = partial(scan.read, number, KINDS[self._kind], self._after, until)
                self._after = partition.read_flushed(read) or b""
                if not self._after:
                    self._kind += 1
                if self._kind < len(KINDS):
                    return
                if number not in scan.notable:
                    self._quiet[number] = self._index
        elif partition is not None and number in self._watches:
            scan.watches[number] = self._watches[number]  # For when it leads again.
        self._left.pop()
        self._kind, self._after = 0, b""

    def _confirm_skipping(self, scan: WorkloadScan, of: "Name", name: bytes, last_ms: int) -> None:
        """The run is in another partition, and may have ended since the last skipped time."""

        def done(run: object) -> None:
            self._asked -= 1
            if isinstance(run, bytes):
                why = f"run {format_id(run)} has" if run else "earlier runs have"
                scan.worst.add(SKIPPING, 1, (of[0], of[1], b""), f"{why} not ended", run=run)

        self._asked += 1
        ask = partial(awaited_run, function=of[1], name=name, last_ms=last_ms)
        work = RelayedWork(ask, of[0], self._relay.partition_count, self._clock.wall_ms)
        run_relayed(self._relay, work, done, None)

    def _judge_failures(self, scan: WorkloadScan, name: "Name", failed: int) -> None:
        before, failed_at = self._failures.get(name, (0, 0.0))
        if failed > before:
            failed_at = self._began
        self._judged[name] = (failed, failed_at)
        if self._began - failed_at < FAILING_HOURS * 3600:
            scan.worst.add(FAILING, failed, (name[0], name[1], b""), "")

    def _compare_with_workers(self, scan: WorkloadScan) -> bool:
        offers = self._offers
        if offers is None:
            offers = WorkerCapabilities(self._relay, next(iter(scan.needs)))
            self._offers = offers
        functions = scan.needs[offers.namespace]
        if offers.has_failed or not functions:
            del scan.needs[offers.namespace]
            self._offers = None
        elif offers.is_complete:
            function, needs = functions.popitem()
            _judge_needs(scan, offers, function, needs)
        elif not offers.is_waiting:
            offers.step()
        return not offers.is_waiting


def _judge_needs(
    scan: WorkloadScan, offers: WorkerCapabilities, function: bytes, needs: "list[UnservedQueue]"
) -> None:
    offered = offers.of(function)
    is_unregistered = not offered and (offers.namespace, function) in scan.running
    names = (offers.namespace, function, b"")
    runs, why = 0, ""
    for need in needs:
        lacking = "" if is_unregistered else lack(need, offered)
        if lacking:
            runs, why = runs + need.runs, lacking
        elif need.stalled:
            scan.worst.add(STALLED_RUNS, need.runs, names, "finds no free worker", run=need.stalled)
    if runs:
        scan.worst.add(UNSERVED_RUNS, runs, names, why)
