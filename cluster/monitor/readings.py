"""Reads the present values of all metrics, on the event loop. They are copies, which another thread
may format."""

from typing import TYPE_CHECKING

from cluster.assembly.status import build
from cluster.findings.cluster_view import ENGINE_DOWN
from cluster.findings.table import TABLE
from cluster.gate.counts import PROTOCOLS
from cluster.monitor.labels import text_of
from cluster.monitor.table import METRICS, Series
from cluster.primitives.runs.posts import read_count
from cluster.primitives.runs.record import COMPLETED
from cluster.storage.files import free_bytes
from cluster.upkeep.space import space_of
from cluster.util.system_memory import anonymous_bytes
from flo._version import full_version
from flo.wire.run_terms import RunState

if TYPE_CHECKING:
    from cluster.gate.counts import Histogram
    from cluster.monitor.function_metrics import FinishedRunCounts, FunctionRunCounts
    from cluster.monitor.sources import MonitoredComponents
    from cluster.monitor.survey import SizeScanResult

_QUEUE_STATES = ("ready", "delayed", "leased", "dead")
_RUN_STATES = [each.name.lower() for each in RunState]


class MetricValues:
    """The series of one scrape, by the name of their metric."""

    def __init__(self) -> None:
        self.series: dict[str, list[Series]] = {each.name: [] for each in METRICS}

    def add(self, name: str, labels: tuple[str, ...], value: float) -> None:
        self.series[name].append((labels, (float(value),)))

    def add_histogram(self, name: str, labels: tuple[str, ...], histogram: "Histogram") -> None:
        buckets = [float(each) for each in histogram.buckets]
        self.series[name].append((labels, (*buckets, histogram.seconds)))


def read_requests(sources: "MonitoredComponents", into: MetricValues) -> None:
    counts = sources.parts.router.admission.counts
    for labels, tally in sorted(counts.tallies.items()):
        into.add("flo_requests_total", (*labels, "ok"), tally.prompt + tally.waited)
        into.add("flo_requests_total", (*labels, "refused"), tally.refused)
        into.add("flo_requests_total", (*labels, "unknown"), tally.unknown)
        into.add_histogram("flo_request_duration_seconds", labels, tally.durations)
    handshakes = sources.gateway.handshakes
    dropped = 0 if handshakes is None else handshakes.dropped
    into.add("flo_refused_total", ("connections",), sources.gateway.refused_connections + dropped)
    into.add("flo_refused_total", ("access",), sources.parts.router.admission.gate.refused)
    for reason, count in counts.reasons.items():
        into.add("flo_refused_total", (reason,), count)
    for reason, count in sources.parts.broadcast.dropped.items():
        into.add("flo_published_dropped_total", (reason,), count)


def read_connections(sources: "MonitoredComponents", into: MetricValues) -> None:
    sums = {protocol: [0, 0, 0, 0] for protocol in (*PROTOCOLS, "unknown")}
    for seen in sources.gateway.connections():
        of_protocol = sums.setdefault(seen.protocol, [0, 0, 0, 0])
        of_protocol[0] += 1
        of_protocol[1] += seen.unanswered
        of_protocol[2] += seen.waiting
        of_protocol[3] += seen.unsent_bytes
    names = ("flo_connections", "flo_unanswered_requests", "flo_waiting_requests")
    for protocol, values in sums.items():
        for name, value in zip((*names, "flo_unsent_bytes"), values, strict=True):
            into.add(name, (protocol,), value)


def read_partitions(sources: "MonitoredComponents", into: MetricValues) -> None:
    spare = {each.number: each.spare_voters for each in sources.parts.describe.known.partitions}
    for number, partition in sorted(sources.parts.partitions.items()):
        labels, group, load = (str(number),), partition.group, partition.load
        leads = group.is_leader and not partition.is_stopped
        into.add("flo_raft_leader", labels, int(leads))
        into.add("flo_raft_term", labels, group.term)
        into.add("flo_raft_commit_index", labels, group.commit_index)
        into.add("flo_raft_applied_index", labels, group.applied_index)
        into.add("flo_raft_elections_total", labels, group.elections[0])
        into.add("flo_raft_spare_voters", labels, spare[number])
        into.add("flo_partition_commands_total", labels, partition.commands_applied)
        into.add("flo_partition_reads_total", labels, partition.reads_served)
        waits = (float(load.answered), load.waited_s)
        into.series["flo_partition_wait_seconds"].append((labels, waits))
        if not partition.is_stopped:
            space = space_of(partition)
            into.add("flo_state_bytes", labels, space.state_bytes)
            into.add("flo_state_live_bytes", labels, space.live_bytes)
        if leads:
            into.add("flo_partition_posts", labels, partition.read_flushed(read_count) or 0)
            for node, (sent, size) in partition.transfer.sent.items():
                into.add("flo_copy_progress_ratio", (*labels, str(node)), sent / max(size, 1))
    replicas = [each.replica for each in sources.parts.partitions.values()]
    for outcome in ("returned", "dropped"):
        count = sum(each.unconfirmed_ends[outcome] for each in replicas)
        into.add("flo_redis_unconfirmed_elements_total", (outcome,), count)


def read_node(sources: "MonitoredComponents", into: MetricValues) -> None:
    parts = sources.parts
    for member in sources.topology.members:
        if member.node_id != sources.topology.node_id:
            is_connected = sources.network.connected(member.node_id)
            into.add("flo_peer_connected", (str(member.node_id),), int(is_connected))
    for reason, count in sources.network.failed_handshakes.items():
        into.add("flo_peer_handshake_failures_total", (reason,), count)
    for node, offset_ms in sorted(parts.clocks.offsets_ms.items()):
        if node in sources.topology.document.nodes:
            into.add("flo_peer_clock_offset_seconds", (str(node),), offset_ms / 1000)
    into.add_histogram("flo_log_sync_duration_seconds", (), parts.turns.policy.durations)
    into.add("flo_log_bytes", (), sources.data.wal.bytes_in_use)
    free = free_bytes(sources.config.data_dir)
    if free is not None:
        into.add("flo_disk_free_bytes", (), free)
    codes = [each.code for each in parts.describe.findings]
    for row in TABLE:
        into.add("flo_findings", (row.code, row.severity), codes.count(row.code))
    vitals = parts.describe.vitals
    into.add("flo_engine_down", (), int(vitals.engine == ENGINE_DOWN))
    into.add("flo_engine_restarts_total", (), vitals.engine_restarts)
    if sources.certificates is not None:
        ends_s = sources.certificates.ends_ms / 1000
        into.add("flo_certificate_expiry_timestamp_seconds", (), ends_s)
    last_cut_ms = parts.backups.last_cut.at_ms
    if last_cut_ms:
        into.add("flo_backup_last_cut_timestamp_seconds", (), last_cut_ms / 1000)
    if parts.partitions:
        into.add("flo_level", (), min(each.replica.level for each in parts.partitions.values()))
    _read_memory(sources, into)
    into.add("flo_build_info", (full_version(), build()), 1)


def _read_memory(sources: "MonitoredComponents", into: MetricValues) -> None:
    admission = sources.parts.router.admission
    memory, gathered = admission.memory, admission.gathered
    uses = {
        "requests": sources.gateway.scheduler.held_bytes,
        "calls": admission.writes.taken + admission.writes.large_taken,
        "building": memory.claimed + gathered.taken + gathered.large_taken,
        "sending": memory.sending,
        "unread": memory.unread.taken + memory.unread.large_taken,
    }
    for use, nbytes in uses.items():
        into.add("flo_memory_used_bytes", (use,), nbytes)
    into.add("flo_memory_budget_bytes", (), sources.config.limits.memory_bytes_max)
    into.add("flo_memory_anonymous_bytes", (), anonymous_bytes())
    into.add("flo_memory_refused_total", (), memory.refused)


def read_survey(survey: "SizeScanResult", led: set[int], into: MetricValues) -> None:
    """Leaves out partitions that are no longer `led`: their new leader tells of them. It needs
    nothing of the node, so any thread may call it."""
    for _, names, counts, number in survey.queues.entries:
        if number in led:
            labels = [text_of(name) for name in names]
            for state, count in zip(_QUEUE_STATES, counts[:4], strict=True):
                into.add("flo_queue_messages", (*labels, state), count)
            nbytes, max_messages, max_bytes = counts[4:]
            if nbytes >= 0:
                into.add("flo_queue_bytes", tuple(labels), nbytes)
            if max_messages:
                into.add("flo_queue_limit_messages", tuple(labels), max_messages)
            if max_bytes:
                into.add("flo_queue_limit_bytes", tuple(labels), max_bytes)
    for _, names, counts, number in survey.groups.entries:
        if number in led:
            labels = [text_of(name) for name in names]
            into.add("flo_group_lag_records", tuple(labels), counts[0])
            into.add("flo_group_pending_records", tuple(labels), counts[1])
            into.add("flo_group_dead_records", tuple(labels), counts[2])
    into.add("flo_metrics_omitted", ("queue",), survey.queues.omitted)
    into.add("flo_metrics_omitted", ("group",), survey.groups.omitted)
    into.add("flo_metrics_omitted", ("function",), survey.functions.omitted)
    if survey.functions.partitions <= led:
        _read_functions(survey.functions, into)
    runs = [of_states for number, of_states in survey.runs.items() if number in led]
    for run_state in RunState:
        into.add("flo_runs", (run_state.name.lower(),), sum(each[run_state] for each in runs))


def _read_functions(functions: "FunctionRunCounts", into: MetricValues) -> None:
    for _, name, numbers in functions.shown:
        namespace, function = text_of(name[0]), text_of(name[1])
        for state, word in enumerate(_RUN_STATES):
            into.add("flo_function_runs", (namespace, function, word), numbers[state])
        into.add("flo_function_oldest_ready_seconds", (namespace, function), numbers[-1] / 1000)


def read_ends(ends: "FinishedRunCounts", only: frozenset[bytes] | None, into: MetricValues) -> None:
    """With `only`, it leaves out the functions of other namespaces."""
    for name, counts in ends.totals.items():
        if only is None or name[0] in only or not name[0]:
            namespace, function = text_of(name[0]), text_of(name[1])
            for at, count in enumerate(counts):
                outcome = _RUN_STATES[COMPLETED + at]
                into.add("flo_function_ends_total", (namespace, function, outcome), count)
