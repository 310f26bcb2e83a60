"""The results of one workload at one point of a dimension."""

from bench.load.rows import ResultRow
from bench.scaling.limits import Limit


class ScalingResult(ResultRow):
    """A row with the resources that nodes used, and what limits it."""

    dimension: str
    at: int
    """The value of the dimension."""
    nodes: int
    partitions: int
    busiest_cpu_s_per_kop: float
    """CPU seconds of the node that used most, for 1,000 operations of the cluster."""
    batch: float
    """Commands per log entry; 0 for reads."""
    private_mib: float
    """Of the node with the highest value, after the window."""
    heap_mib: float
    idle_percent: float | None
    """CPU usage of the busiest node without load, in percent of a core; None if not measured."""
    sync_ms: float
    """Sync time of the disk before the measurement."""
    limit: Limit


def cores_used(point: ScalingResult) -> float:
    """Cores used by nodes and generator together."""
    per_kop = point["server_cpu_s_per_kop"] + point["client_cpu_s_per_kop"]
    return per_kop * point["ops_s"] / 1000


def apart_ops_s(point: ScalingResult) -> float:
    """Predicted throughput if each node has its own core: the busiest one is the limit."""
    busiest = point["busiest_cpu_s_per_kop"]
    return 1000 / busiest if busiest else 0.0


def idle_text(point: ScalingResult) -> str:
    """The text for a table column."""
    idle = point["idle_percent"]
    return "-" if idle is None else f"{idle:.1f}"


def title() -> str:
    """The first line of a table of points."""
    return (
        f"{'dimension':<13} {'at':>8} {'operation':<15} {'outstanding':>11} {'ops/s':>9}"
        f" {'p50 ms':>8} {'p99 ms':>8} {'errors':>6} {'server':>7} {'busiest':>7} {'batch':>6}"
        f" {'MiB':>7} {'heap':>6} {'idle %':>6} {'cores':>5} {'others':>6} {'limit':<8}"
        "   (CPU s per 1000)"
    )


def line(point: ScalingResult) -> str:
    """The line of a table below `title`."""
    return (
        f"{point['dimension']:<13} {point['at']:>8} {point['operation']:<15}"
        f" {point['outstanding']:>11} {point['ops_s']:>9,.0f} {point['p50_ms']:>8.2f}"
        f" {point['p99_ms']:>8.2f} {point['errors']:>6} {point['server_cpu_s_per_kop']:>7.3f}"
        f" {point['busiest_cpu_s_per_kop']:>7.3f} {point['batch']:>6.1f}"
        f" {point['private_mib']:>7.1f} {point['heap_mib']:>6.1f} {idle_text(point):>6}"
        f" {cores_used(point):>5.2f} {point['other_cores']:>6.2f} {point['limit']:<8}"
    )
