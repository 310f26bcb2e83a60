"""Finds what dominates a partition that is far larger than the others.

The comparison uses LMDB's page counts, and reads no rows. Only a partition that stands out asks for
the background usage scan, which is limited to a fixed share of the time.
"""

from typing import TYPE_CHECKING, Final

from cluster.findings.cluster_view import FindingSubject
from cluster.findings.skew import SKEWED
from cluster.monitor.labels import text_of
from cluster.monitor.records import names_in
from cluster.primitives.usage.meter import LAZILY
from cluster.primitives.usage.weights import QUEUES, STREAMS
from cluster.upkeep.space import space_of
from flo.wire.messages.engine_terms import ENGINE
from flo.wire.messages.redis import DATABASES, TAG

if TYPE_CHECKING:
    from cluster.findings.cluster_view import NodeHealth
    from cluster.monitor.sources import MonitoredComponents
    from cluster.primitives.usage.scan import UsageScan

LEAST_BYTES = 16 << 20
_LARGE_BYTES: Final = 1 << 30
"""Where no other node could take a share, only a partition that is slow to copy is reported."""


def with_skew(sources: "MonitoredComponents", vitals: "NodeHealth") -> "NodeHealth":
    topology, partitions = sources.topology, sources.parts.partitions
    led = {at: space_of(it).live_bytes for at, it in partitions.items() if it.group.is_leader}
    vitals = vitals._replace(led_bytes=sum(led.values()))
    peers = [each.node_id for each in topology.members if each.node_id != topology.node_id]
    told = [-1 if it is None else it.vitals.led_bytes for it in map(sources.reports.of, peers)]
    if -1 in told:
        return vitals
    total, least = vitals.led_bytes + sum(told), LEAST_BYTES if peers else _LARGE_BYTES
    for number, nbytes in led.items():
        if nbytes < least or not stands_out(nbytes, total, topology.partition_count):
            continue
        replica = partitions[number].replica
        meter = replica.meter
        if meter.last is None or meter.last.index < replica.applied_index:
            meter.wanted = max(meter.wanted, LAZILY)
        found = None if meter.last is None else _dominant(number, meter.last)
        if found is not None:
            is_everywhere = len(topology.configurations[number].nodes) > len(peers)
            is_usual = is_everywhere and found.detail not in ("prefix", "tag")
            if found.amount >= (_LARGE_BYTES if is_usual else least):
                vitals = vitals._replace(affected=(*vitals.affected, found))
    return vitals


def stands_out(nbytes: int, total: int, partition_count: int) -> bool:
    """Whether a partition has a quarter of the total, and three times the mean of the others."""
    return 4 * nbytes >= total and nbytes * (partition_count - 1) > 3 * (total - nbytes)


def _dominant(number: int, scan: "UsageScan") -> FindingSubject | None:
    """What has most of the partition's data, unless it is Flo's own, which users cannot split."""
    sizes = [
        (nbytes, names, "prefix" if names[1].endswith(b":") else "tag")
        for names, nbytes in scan.prefixes.items()
    ]
    for table, word in ((QUEUES, "queue"), (STREAMS, "stream")):
        sizes += [(nbytes, names_in(full), word) for nbytes, full in scan.largest[table]]
    nbytes, (namespace, name), kind = max(sizes, default=(0, (b"", b""), ""))
    is_own = namespace == ENGINE or (kind == "stream" and name.startswith(b"@"))
    if is_own or 2 * nbytes <= sum(map(sum, scan.totals.values())):
        return None
    if namespace in DATABASES and name == TAG:
        kind, name = "database", namespace
    return FindingSubject(
        SKEWED, text_of(namespace), text_of(name), amount=nbytes, detail=kind, partition=number
    )
