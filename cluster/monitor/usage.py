"""The sizes of namespaces, queues and streams in the partitions that a node leads."""

from collections import Counter
from heapq import nlargest
from typing import TYPE_CHECKING

from cluster.findings import usage
from cluster.findings.cluster_view import FindingSubject
from cluster.monitor.labels import text_of
from cluster.monitor.records import names_in
from cluster.primitives.usage.meter import LAZILY, SOON
from cluster.primitives.usage.weights import QUEUES, STREAMS
from flo.wire.limits import NAMESPACES_MAX
from flo.wire.messages.engine_terms import ENGINE

if TYPE_CHECKING:
    from cluster.monitor.readings import MetricValues
    from cluster.monitor.sources import MonitoredComponents
    from cluster.partition.partition import Partition

_REPORTED_MAX = 10


def largest(sources: "MonitoredComponents") -> tuple[FindingSubject, ...]:
    """Empty unless the disk of some node is filling."""
    if not any(each.code in usage.CAUSES for each in sources.parts.describe.findings):
        return ()
    sources.parts.metering.want(SOON)
    led = _led(sources)
    found = [
        FindingSubject(usage.LARGEST, text_of(name), amount=size, detail="namespace")
        for name, size in _sizes(led).most_common(_REPORTED_MAX)
    ]
    scans = [each.replica.meter.last for each in led if each.replica.meter.last is not None]
    for kind, word in ((QUEUES, "queue"), (STREAMS, "stream")):
        entries = [entry for scan in scans for entry in scan.largest[kind]]
        for size, full in nlargest(_REPORTED_MAX, entries):
            namespace, name = map(text_of, names_in(full))
            found.append(FindingSubject(usage.LARGEST, namespace, name, amount=size, detail=word))
    return tuple(found)


def read_namespaces(
    sources: "MonitoredComponents", only: frozenset[bytes] | None, into: "MetricValues"
) -> None:
    """Those with a limit, and the largest others. With `only`, no other namespaces."""
    sources.parts.metering.want(LAZILY)
    led = _led(sources)
    sizes, limits = _sizes(led), led[0].replica.quotas.namespaces if led else {}
    shown = {*limits, *dict(sizes.most_common(NAMESPACES_MAX))}
    for name in sorted(shown if only is None else shown & only):
        if name in sizes:
            into.add("flo_namespace_bytes", (text_of(name),), sizes[name])
        if name in limits:
            into.add("flo_namespace_limit_bytes", (text_of(name),), limits[name])


def _led(sources: "MonitoredComponents") -> "list[Partition]":
    return [it for it in sources.parts.partitions.values() if it.group.is_leader and it.serves]


def _sizes(led: "list[Partition]") -> Counter[bytes]:
    sizes: Counter[bytes] = Counter()
    for partition in led:
        last = partition.replica.meter.last
        if last is not None:
            sizes.update({name: sum(totals) for name, totals in last.totals.items()})
    del sizes[ENGINE]
    return sizes
