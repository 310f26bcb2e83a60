"""Looks at a cluster with many runs from outside."""

import time

from bench.harness.cluster_view import replicas_of
from bench.harness.measured_cluster import MeasuredCluster
from bench.runs.flo_program import counts
from bench.runs.program import PATIENCE_S
from flo.wire.run_terms import RunState

_POLL_S = 0.05


def until_none(cluster: MeasuredCluster, function: str, *states: RunState) -> float:
    """Waits until no run of the function is in these states; returns the unix time."""
    seen, changed = counts(cluster.endpoints, cluster.partitions, function), time.monotonic()
    while any(seen[state] for state in states):
        time.sleep(_POLL_S)
        if (now := counts(cluster.endpoints, cluster.partitions, function)) != seen:
            seen, changed = now, time.monotonic()
        elif time.monotonic() - changed > PATIENCE_S:
            by_state = {state.name.lower(): seen[state] for state in RunState}
            raise RuntimeError(f"no run has changed for {PATIENCE_S:.0f} s: {by_state}")
    return time.time()


def entries(cluster: MeasuredCluster) -> int:
    """The log entries that all partitions have committed."""
    latest = [0] * cluster.partitions
    for port in cluster.client_ports.values():
        for each in replicas_of(port):
            latest[each["partition"]] = max(latest[each["partition"]], each["commit_index"])
    return sum(latest)


def disk_growth(
    cluster: MeasuredCluster, empty: dict[int, dict[str, float]], runs: int
) -> dict[str, float]:
    """The bytes per run by which the node with the largest state has grown since `empty`."""
    full = {node: cluster.disk_mb(node) for node in empty}
    node = max(full, key=lambda each: full[each]["state"])
    return {
        f"{kind}_bytes": round((mb - empty[node][kind]) * 1_000_000 / runs)
        for kind, mb in full[node].items()
    }
