"""What a node tells load balancers, Prometheus and the console about itself."""

import asyncio
import re
from typing import TYPE_CHECKING, Final

from cluster.findings.rows import listed
from cluster.gate.counts import Histogram
from cluster.monitor import readings, usage
from cluster.monitor.access import SecurityMonitor, with_control
from cluster.monitor.backups import with_last_cut
from cluster.monitor.disk import DiskMonitor
from cluster.monitor.function_metrics import FinishedRunCounts
from cluster.monitor.functions import FunctionMonitor
from cluster.monitor.rates import RateSample, RequestRateHistory, traffic_of
from cluster.monitor.readiness import ReplicaReadiness
from cluster.monitor.readings import MetricValues
from cluster.monitor.recovery import RecoveryMonitor
from cluster.monitor.replicas import (
    OverloadMonitor,
    RebalanceStallMonitor,
    ReplicaLagMonitor,
    SnapshotLoopMonitor,
    SnapshotStallMonitor,
)
from cluster.monitor.round_trips import PeerLatencyMonitor
from cluster.monitor.serving import routing_issues
from cluster.monitor.skew import with_skew
from cluster.monitor.slow_commands import SlowCommandMonitor
from cluster.monitor.survey import SizeScanner, SizeScanResult
from cluster.monitor.work import WorkloadMonitor

if TYPE_CHECKING:
    from cluster.findings.cluster_view import NodeHealth
    from cluster.monitor.sources import MonitoredComponents

TEXT: Final = "text/plain; version=0.0.4; charset=utf-8"
OPENMETRICS: Final = "application/openmetrics-text; version=1.0.0; charset=utf-8"
LOOK_EVERY_S = 1.0
SAMPLE_EVERY_S = 5.0
REST_S = 60.0
"""How long a node that has handed over gets no leadership back."""
_HAND_OVER_S: Final = 2.0
_ISSUES_GOOD_S: Final = 0.05
"""However often clients ask, the result is computed only so often."""
_STOPPING: Final = "this node is stopping"
_OF_REPLICA: Final = frozenset(
    (
        "replica_stopped",
        "not_accepted",
        "replica_learning",
        "upgrade_awaited",
        "replica_behind",
        "disk_full",
        "map_full",
    )
)
"""Findings that say why a replica is not ready, if they name its node."""
_QUALITY: Final = re.compile(r";\s*q=([01](?:\.\d{0,3})?)")


class NodeMonitor:
    """Call `tick` with every tick of the node."""

    def __init__(self, sources: "MonitoredComponents") -> None:
        self.is_stopping = False
        self._sources = sources
        self._parts = sources.parts
        self._clock = sources.clock
        self._started_at = sources.clock.monotonic()
        self._next_look = 0.0
        self._next_sample = 0.0
        self._rests_until = 0.0
        self._delays = Histogram()
        self._disk = DiskMonitor(sources)
        self._distance = PeerLatencyMonitor(sources.parts.timing)
        self._functions = FunctionMonitor(sources)
        self._work = WorkloadMonitor(sources)
        self._ends = FinishedRunCounts()
        self._access = SecurityMonitor(sources)
        self._level = ReplicaLagMonitor(sources)
        self._copies = SnapshotStallMonitor(sources)
        self._restarts = SnapshotLoopMonitor(sources.parts.partitions)
        self._plan = RebalanceStallMonitor(sources)
        self._readiness = ReplicaReadiness(sources, self._level)
        lacks_replicas = self._parts.members.learns_control or bool(self._plan.lacking())
        self.recovery = RecoveryMonitor(sources, self._readiness, lacks_replicas=lacks_replicas)
        self._busy = OverloadMonitor(sources)
        self._hold_ups = SlowCommandMonitor(sources.in_flight)
        self._rates = RequestRateHistory()
        self._size_scanner = SizeScanner(sources.parts.partitions, self._is_closed)
        self._scrapes: dict[tuple[str, frozenset[bytes] | None], asyncio.Task[bytes]] = {}
        """Those in progress, by content type and namespaces."""
        self._issues: list[str] = []
        self._issues_until = 0.0
        self._complete_as_founder: bool | None = None
        """The directory's `is_founder` when it had all its planned replicas; None if it never had.
        An emptied first node has them all until it gives up its own cluster."""
        self._told_version = 0
        self._parts.describe.refreshed = self._refreshed

    def _refreshed(self, vitals: "NodeHealth") -> "NodeHealth":
        partitions = self._parts.partitions
        frozen = [each for each in sorted(self._led()) if partitions[each].replica.refuses_writes]
        vitals = self._readiness.describe(vitals)._replace(frozen=tuple(frozen))
        unresolved = self._sources.parts.comparisons.participant.unresolved
        vitals = vitals._replace(differing=tuple(sorted(unresolved)))
        if self._parts.reserve is not None:
            vitals = self._parts.reserve.describe(vitals)
        return with_control(self._sources, with_last_cut(self._sources, vitals))

    def tick(self, late_s: float) -> None:
        """`late_s`: by how much this tick is late."""
        self._delays.add(max(0.0, late_s))
        now = self._clock.monotonic()
        if self._told_version != self._sources.topology.version:
            # By an older report, a replica that has got its vote would seem to be lost.
            self._told_version = self._sources.topology.version
            self._sources.reports.report_soon()
        if not self._is_closed():
            self._work.tick(now)
        if now < self._next_look:
            return
        self._next_look = now + LOOK_EVERY_S
        describe, config = self._parts.describe, self._sources.config
        self._level.look(now)
        self._lacking()
        vitals = self._plan.look(now, self._access.look(describe.vitals))
        vitals = self._distance.look(now, vitals)
        if not self._is_closed():
            vitals = self._functions.look(now, vitals)
            self._count_ends(now)
        describe.vitals = self._disk.look(now, vitals)._replace(
            log_too_long=any(each.log_too_long for each in self._parts.partitions.values()),
            rests=self.is_stopping or now < self._rests_until,
            bootstraps_alone=len(config.members) == 1 and not config.join,
            outdated=any(each.group.members.is_outdated for each in self._parts.groups.values()),
            duplicates=self._parts.duplicates.found(),
            other_cluster=self._parts.identities.conflict(),
            behind=self._level.behind(now),
            busy=self._busy.look(now),
            stalled=self._copies.look(now),
            restarting=self._restarts.look(now),
            affected=self._hold_ups.look(now) + self._work.affected + usage.largest(self._sources),
        )
        if not self._is_closed():
            describe.vitals = with_skew(self._sources, describe.vitals)
        describe.traffic = traffic_of(self._parts.router.admission.counts, now - self._started_at)
        self._hear_others(now)

    def _count_ends(self, now: float) -> None:
        for partition in self._parts.partitions.values():
            for key, count in partition.replica.ends.take().items():
                self._ends.add((key[0], key[1]), key[2], count, now)
                self._work.note_end((key[0], key[1]), key[2], now)

    def _hear_others(self, now: float) -> None:
        topology = self._sources.topology
        traffic = {topology.node_id: self._parts.describe.traffic}
        resting: set[int] = set()
        for member in topology.members:
            report = self._sources.reports.of(member.node_id)
            if report is not None:
                traffic[member.node_id] = report.traffic
                if report.vitals.rests:
                    resting.add(member.node_id)
        self._parts.leadership.resting = resting
        if now >= self._next_sample:
            self._rates.note(traffic)
            if self._next_sample:
                self._rates.sample(self._clock.wall_ms())
            self._next_sample = now + SAMPLE_EVERY_S

    def rates(self) -> list[RateSample]:
        """The last hour, oldest first."""
        return list(self._rates.samples)

    async def hand_over(self) -> list[int]:
        """Gives this node's leaderships to other nodes; returns the partitions that it still leads.

        They come back about a minute later, unless the node stops.
        """
        self._rests_until = self._clock.monotonic() + REST_S
        self._tell_rest()
        await self._parts.leadership.hand_over_all(_HAND_OVER_S)
        return sorted(self._led())

    def begin_stop(self) -> None:
        """From now on the node is not ready, and the others send no Sentinel client to it."""
        self.is_stopping = True
        self._tell_rest()

    def _tell_rest(self) -> None:
        self._parts.describe.vitals = self._parts.describe.vitals._replace(rests=True)
        self._sources.reports.report_now()

    # --- readiness ---

    def serving_issues(self) -> list[str]:
        """Why clients should use another node, a sentence each."""
        return self._refusing() or routing_issues(self._sources)

    def _refusing(self) -> list[str]:
        if self.is_stopping or self._is_closed():
            return [_STOPPING]
        is_learning = self._parts.members.learns_control
        if is_learning or self._parts.router.admission.gate.is_behind:
            return ["this node is catching up with the cluster's API keys"]
        return []

    def issues(self) -> list[str]:
        """Why the node is not ready, a sentence each."""
        if refusing := self._refusing():
            return refusing
        now = self._clock.monotonic()
        if now >= self._issues_until:
            self._issues, self._issues_until = self._find_issues(now), now + _ISSUES_GOOD_S
        return list(self._issues)

    def issues_for_machine(self) -> list[str]:
        """The same, but a further member does not hold its machine back while it takes replicas
        over from others: after an upgrade, those of all machines may join at once."""
        issues, topology = self.issues(), self._sources.topology
        if not issues or not self._sources.config.member or self.is_stopping or self._is_closed():
            return issues
        unready = self._unready(self._clock.monotonic())
        is_missed = any(topology.node_id in topology.groups[number] for number in unready)
        return issues if is_missed or not unready else []

    def _lacking(self) -> list[int]:
        """The planned replicas that a start waits for. Later ones do not count: a removal gives
        all other nodes new copies at once, and a load balancer would be left without any."""
        is_founder = self._sources.data.directory.is_founder
        if self._complete_as_founder == is_founder:
            return []
        lacking = self._plan.lacking()
        # Until then it may not know the plan, or that its bootstrap replicas replace lost ones.
        is_sure = all(each.takes_part and each.serves for each in self._parts.groups.values())
        if not lacking and is_sure and not self._parts.members.learns_control:
            self._complete_as_founder = is_founder
        return lacking

    def _unready(self, now: float) -> dict[int, str]:
        self._level.look(now)
        topology = self._sources.topology
        unready = dict.fromkeys(self._lacking(), "this node is still receiving its replica")
        for number, partition in self._parts.partitions.items():
            group = partition.group
            is_kept = topology.node_id in topology.document.plan[number].nodes
            # A leader sends nothing more to a replica that has left.
            if not group.is_named or not (is_kept or topology.node_id in topology.groups[number]):
                continue
            if not self._level.has_leader(partition):
                unready[number] = "this node knows no leader"
            elif not self._level.is_level(number, now):
                unready[number] = "this node has been behind the leader for five seconds"
        return dict(sorted(unready.items()))

    def _find_issues(self, now: float) -> list[str]:
        unready = self._unready(now)
        if not unready:
            return []
        own, told = self._sources.topology.node_id, _OF_REPLICA
        if self._parts.router.admission.gate.is_closed:
            # It quotes an error, which may name users' data, and /ready needs no key.
            told = told - {"replica_stopped"}
        found = [
            each
            for each in self._parts.describe.find()
            if (each.code == "no_leader" or (each.code in told and own in each.nodes))
            and not unready.keys().isdisjoint(each.partitions)
        ]
        explained = {number for each in found for number in each.partitions}
        # What is too brief for a finding, or known to this node only.
        others: dict[str, list[int]] = {}
        for number, why in unready.items():
            if number not in explained:
                others.setdefault(why, []).append(number)
        return [each.sentence for each in found] + [
            f"{listed('partition', numbers)}: {why}" for why, numbers in others.items()
        ]

    # --- metrics ---

    async def metrics(self, accept: str, only: frozenset[bytes] | None = None) -> tuple[bytes, str]:
        """The body and content type of a scrape with this Accept header. With `only`, it has no
        series of other namespaces."""
        content_type = content_type_for(accept)
        scrape = self._scrapes.get((content_type, only))
        if scrape is None or scrape.done():
            scrape = asyncio.create_task(self._scrape(content_type, only), name="flo scrape")
            self._scrapes = {at: each for at, each in self._scrapes.items() if not each.done()}
            self._scrapes[content_type, only] = scrape
        return await asyncio.shield(scrape), content_type

    async def _scrape(self, content_type: str, only: frozenset[bytes] | None) -> bytes:
        survey, found = await self._read(only)
        return await asyncio.to_thread(_written, found, survey, self._led(), content_type)

    async def families(self, only: frozenset[bytes] | None) -> object:
        """The same as plain data, for `cluster.monitor.exposition.merged`."""
        survey, found = await self._read(only)
        return await asyncio.to_thread(_families, found, survey, self._led())

    async def _read(self, only: frozenset[bytes] | None) -> tuple[SizeScanResult, MetricValues]:
        survey = await self._size_scanner.recent()
        if only is not None:
            survey = survey.within(only)
        sources, found = self._sources, MetricValues()
        found.add("flo_ready", (), int(not self.issues()))
        if not self._is_closed():
            self._parts.describe.find()
            readings.read_requests(sources, found)
            readings.read_connections(sources, found)
            readings.read_partitions(sources, found)
            readings.read_node(sources, found)
            self._count_ends(self._clock.monotonic())
            readings.read_ends(self._ends, only, found)
            usage.read_namespaces(sources, only, found)
            found.add("flo_snapshot_bytes", (), self._disk.snapshot_bytes())
            found.add_histogram("flo_event_loop_delay_seconds", (), self._delays)
        return survey, found

    def _led(self) -> set[int]:
        partitions = self._parts.partitions.items()
        return {
            number for number, each in partitions if each.group.is_leader and not each.is_stopped
        }

    def _is_closed(self) -> bool:
        """Whether the data may be closed at any moment."""
        return self._sources.gateway.is_stopping


def _written(
    found: MetricValues, survey: SizeScanResult, led: set[int], content_type: str
) -> bytes:
    # Late, and in a thread: the library takes memory, and a while to load.
    from cluster.monitor.exposition import written

    readings.read_survey(survey, led, found)
    return written(found.series, as_openmetrics=content_type == OPENMETRICS)


def _families(found: MetricValues, survey: SizeScanResult, led: set[int]) -> object:
    from cluster.monitor.exposition import families

    readings.read_survey(survey, led, found)
    return families(found.series)


def content_type_for(accept: str) -> str:
    """OpenMetrics if the client names it, and does not like the text format better."""
    qualities: dict[str, float] = {}
    for part in accept.lower().split(","):
        kind, quality = part.partition(";")[0].strip(), _QUALITY.search(part)
        qualities[kind] = max(qualities.get(kind, 0.0), float(quality[1]) if quality else 1.0)
    wanted = qualities.get("application/openmetrics-text", 0.0)
    return OPENMETRICS if wanted and wanted >= qualities.get("text/plain", 0.0) else TEXT
