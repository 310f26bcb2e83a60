"""Writes metrics in the formats of Prometheus. Only a node that is scraped imports it."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import accumulate

from prometheus_client import CollectorRegistry, ProcessCollector, generate_latest
from prometheus_client.core import Metric as Family
from prometheus_client.openmetrics import exposition as openmetrics
from prometheus_client.registry import Collector

from cluster.gate.counts import BOUNDS_S
from cluster.monitor.table import METRICS, Metric, Series

_BOUNDS = (*map(str, BOUNDS_S), "+Inf")


class _Collector(Collector):
    def __init__(self, series: Mapping[str, Sequence[Series]]) -> None:
        self._series = series

    def collect(self) -> Iterator[Family]:
        for metric in METRICS:
            if self._series[metric.name]:
                yield _family(metric, self._series[metric.name])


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
    registry = CollectorRegistry()
    registry.register(_Collector(series))
    ProcessCollector(registry=registry)
    if as_openmetrics:
        body: bytes = openmetrics.generate_latest(registry)  # type: ignore[no-untyped-call]
        return body
    return generate_latest(registry)
