"""Writes metrics in the formats of Prometheus. Only a node that is scraped imports it."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import accumulate
from typing import TypeAlias, cast

from prometheus_client import CollectorRegistry, ProcessCollector, generate_latest
from prometheus_client.core import Metric as Family
from prometheus_client.openmetrics import exposition as openmetrics
from prometheus_client.registry import Collector

from cluster.gate.counts import BOUNDS_S
from cluster.monitor.table import METRICS, Metric, Series

_BOUNDS = (*map(str, BOUNDS_S), "+Inf")
MEMBER_LABEL = "member_id"

_Plain: TypeAlias = tuple[str, str, str, Sequence[tuple[str, Mapping[str, str], float]]]
"""Name, help, type and samples of a family."""
_READY = next(each for each in METRICS if each.name == "flo_ready")
_SILENT: _Plain = (_READY.name, f"{_READY.help}.", _READY.kind, [(_READY.name, {}, 0.0)])


class _MetricFamilyCollector(Collector):
    def __init__(self, found: Iterable[Family]) -> None:
        self._found = found

    def collect(self) -> Iterator[Family]:
        return iter(self._found)


def _family(metric: Metric, series: Iterable[Series]) -> Family:
    name = metric.name
    family = Family(name.removesuffix("_total"), f"{metric.help}.", metric.kind)
    for values, numbers in series:
        labels = dict(zip(metric.labels, values, strict=True))
        if metric.kind in ("counter", "gauge"):
            family.add_sample(name, labels, numbers[0])
            continue
        counts = list(accumulate(numbers[:-1]))
        if metric.kind == "histogram":
            for bound, count in zip(_BOUNDS, counts, strict=True):
                family.add_sample(f"{name}_bucket", {**labels, "le": bound}, count)
        family.add_sample(f"{name}_count", labels, counts[-1])
        family.add_sample(f"{name}_sum", labels, numbers[-1])
    return family


def written(series: Mapping[str, Sequence[Series]], *, as_openmetrics: bool) -> bytes:
    """The body of a scrape, with the usual metrics of the process."""
    return _text(_registry(series), as_openmetrics)


def families(series: Mapping[str, Sequence[Series]]) -> list[_Plain]:
    """The same as plain data, which may be sent to another node."""
    return [
        (each.name, each.documentation, each.type, [sample[:3] for sample in each.samples])
        for each in _registry(series).collect()
    ]


def merged(by_node: Mapping[int, object], *, as_openmetrics: bool) -> bytes:
    """One body with the `families` of several nodes. None is a node that has not answered."""
    found: dict[str, Family] = {}
    for node, plain in by_node.items():
        for name, about, kind, samples in cast("Sequence[_Plain]", plain or [_SILENT]):
            family = found.setdefault(name, Family(name, about, kind))
            for sample, labels, value in samples:
                family.add_sample(sample, {**labels, MEMBER_LABEL: str(node)}, value)
    registry = CollectorRegistry()
    registry.register(_MetricFamilyCollector(found.values()))
    return _text(registry, as_openmetrics)


def _registry(series: Mapping[str, Sequence[Series]]) -> CollectorRegistry:
    registry = CollectorRegistry()
    present = [each for each in METRICS if series[each.name]]
    registry.register(
        _MetricFamilyCollector([_family(each, series[each.name]) for each in present])
    )
    ProcessCollector(registry=registry)
    return registry


def _text(registry: CollectorRegistry, as_openmetrics: bool) -> bytes:
    if as_openmetrics:
        body: bytes = openmetrics.generate_latest(registry)  # type: ignore[no-untyped-call]
        return body
    return generate_latest(registry)
