"""Tells from a node's status whether every planned replica votes and has caught up.

Each node judges its own replicas (`cluster/monitor/readiness.py`), and reports that to its peers.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from flo.exceptions import FloError
from flo.wire.messages.member import CONTROL

STATUS_TIMEOUT_MS = 2000
"""The time limit of a local check, so that probes do not occupy all workers of a web server."""
_POLL_S = 0.2
_REPORT_WAIT_S = 30.0
"""Nodes report every 2 s, and every 18 s with 1,024 replicas."""
_NUMBERS_SHOWN = 8


@dataclass(frozen=True, slots=True)
class Readiness:
    """Whether the planned replicas vote and have caught up. It is true if they do.

    Attributes:
        issues: What is missing, as sentences for people. Empty if ready.
    """

    issues: tuple[str, ...] = ()

    @property
    def ready(self) -> bool:
        """Whether nothing is missing."""
        return not self.issues

    def __bool__(self) -> bool:
        return self.ready


async def check_readiness(
    read_status: Callable[[], Awaitable[Mapping[str, Any]]], *, local: bool, wait_s: float
) -> Readiness:
    """Polls until the replicas are ready or `wait_s` has passed. Only reports that arrive after the
    call count, since the connection of a machine that was just lost may still be open."""
    began = time.monotonic()
    while True:
        elapsed_s, limit_s = time.monotonic() - began, wait_s
        try:
            status = await read_status()
        except FloError as error:
            if not error.retryable:
                raise
            issues = [f"no node responds: {error}"]
        else:
            issues = list(_of_replicas(status, local=True) if local else _of_cluster(status))
            if not issues and not local:
                issues, limit_s = list(_outdated(status, elapsed_s)), max(wait_s, _REPORT_WAIT_S)
        waited_s = time.monotonic() - began
        if not issues or waited_s >= limit_s:
            return Readiness(tuple(issues))
        # The status of a large cluster is work for its nodes.
        await asyncio.sleep(min(max(_POLL_S, 2 * (waited_s - elapsed_s)), 2.0, limit_s - waited_s))


def _of_cluster(status: Mapping[str, Any]) -> Iterator[str]:
    for node in status["nodes"]:
        if node.get("state") == "leaving":
            yield f"node {node['id']} is leaving"
        elif not node["connected"]:
            yield f"node {node['id']} is unreachable from node {status['node_id']}"
    if moving := status.get("plan", {}).get("moving"):
        yield f"replicas are moving in {_partitions([each['partition'] for each in moving])}"
    for report in (status, *status.get("reports", ())):
        yield from _of_replicas(report, local=False)


def _of_replicas(report: Mapping[str, Any], *, local: bool) -> Iterator[str]:
    """The issues in a node's status document, or in one of its `reports`."""
    vitals = report.get("vitals", {})
    if _revision_of(report) < 0:
        rows = report.get("partitions") or [
            dict(zip(report["columns"], row, strict=False)) for row in report.get("rows", ())
        ]
        unready = {row["partition"] for row in rows if not _seems_ready(row)}
    else:
        # A removal gives all members new replicas at once, which must not empty a load balancer.
        unready = set(vitals["unready"]) - set(vitals["incoming"] if local else ())
    if unready:
        yield f"node {report['node_id']} has no ready replica of {_partitions(sorted(unready))}"
    for node in vitals.get("unmet", ()):
        yield (
            f"node {report['node_id']} has joined as a further member, and has not reached node"
            f" {node}: start node {node}, or run `flo cluster remove {node}` if it is gone for good"
        )


def _seems_ready(row: Mapping[str, Any]) -> bool:
    """Judges a replica of a release before 0.19.0, which reports no verdict."""
    return bool(row["leader"] and row["takes_part"] and not (row["broken"] or row.get("learning")))


def _outdated(status: Mapping[str, Any], age_max_s: float) -> Iterator[str]:
    """Names the peers whose report is missing, too old, or about another plan."""
    reports = {each["node_id"]: each for each in status.get("reports", ())}
    for node in status["nodes"] if "reports" in status else ():
        if node["id"] == status["node_id"]:
            continue
        if node["id"] not in reports or node["silent_s"] > age_max_s:
            yield f"node {node['id']} has not reported its replicas"
        elif _revision_of(reports[node["id"]]) not in (-1, _revision_of(status)):
            yield f"nodes {node['id']} and {status['node_id']} know different plans"


def _revision_of(report: Mapping[str, Any]) -> int:
    """The revision of the plan by which a node has judged; -1 for a release before 0.19.0."""
    return int(report.get("vitals", {}).get("plan_revision", -1))


def _partitions(numbers: list[int]) -> str:
    names = ["control" if each == CONTROL else str(each) for each in numbers[:_NUMBERS_SHOWN]]
    more = f" and {len(numbers) - len(names)} more" if len(numbers) > len(names) else ""
    return f"partition{'s' * (len(numbers) > 1)} {', '.join(names)}{more}"
