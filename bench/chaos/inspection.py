"""What the nodes of a run's own cluster say of themselves, in their status and in their logs."""

import asyncio
import json
import re
from collections import Counter
from collections.abc import Collection
from pathlib import Path
from typing import Any, cast

from bench.chaos.waiting import eventually
from bench.harness.cluster_view import ask
from flo.wire.messages.core import ClusterStatus, ClusterStatusRequest

ANSWER_S = 5.0
"""Who does not answer in this time may be stopped."""
TAKEN, INSTALLED = ": snapshot of entry", ": installing the snapshot"
_TRACEBACK = re.compile(r"^.*\n?.*Traceback \(most recent call last\).*(\n.*){0,40}", re.MULTILINE)
_TAIL_BYTES = 1 << 14
_TAIL_LINES = 20

Document = dict[str, Any]
"""See docs/reference/formats.md."""


async def status_of(port: int, request: ClusterStatusRequest | None = None) -> Document:
    """Raises OSError and RuntimeError."""
    answer = await asyncio.to_thread(ask, port, request or ClusterStatusRequest(), ANSWER_S)
    return cast(Document, json.loads(cast(ClusterStatus, answer).document))


def unsettled(statuses: dict[int, Document]) -> str:
    """What keeps these nodes from being the whole cluster with all its replicas, or ""."""
    holders: dict[int, list[int]] = {}
    for node in sorted(statuses):
        for row in statuses[node]["partitions"]:
            holders.setdefault(row["partition"], []).append(node)
    has_control = any(each["vitals"]["control"] for each in statuses.values())
    for node, status in statuses.items():
        if (known := sorted(each["id"] for each in status["nodes"])) != sorted(statuses):
            return f"node {node} reports unexpected members: {known}"
        if moving := status["plan"]["moving"]:
            return f"node {node} reports that replicas are still moving: {moving}"
        # The control partition is opened when it is first needed.
        is_voter = has_control and node in status["plan"]["control_voters"]
        if status["vitals"]["learns_keys"] or (is_voter and status["vitals"]["control"] != "led"):
            return f"node {node} has not caught up with a leader of the control partition"
        if len(holders) < status["partition_count"]:
            return f"only the partitions {sorted(holders)} have replicas"
        for row in status["partitions"]:
            number = row["partition"]
            if row["learning"] or not (row["takes_part"] and row["votes"] and row["leader"]):
                return (
                    f"the replica of partition {number} on node {node} is not voting or has no "
                    "leader"
                )
            if sorted(row["replicas"]) != holders[number]:
                return (
                    f"partition {number} is on nodes {holders[number]}, but node {node} reports "
                    "other nodes"
                )
    return ""


async def check_digests(ports: Collection[int], partition: int, replicas: int) -> int:
    """Waits until the replicas have applied the same entry, and returns its index."""
    request = ClusterStatusRequest(partition, digest=True)
    found: list[tuple[int, str | None]] = []

    async def are_level() -> bool:
        try:
            statuses = await asyncio.gather(*(status_of(port, request) for port in ports))
        except TimeoutError:
            return False
        rows = [row for status in statuses for row in status["partitions"]]
        found[:] = [(row["applied_index"], row["digest"]) for row in rows]
        return len({index for index, _ in found}) == 1 and all(digest for _, digest in found)

    await eventually(f"all replicas of partition {partition} have caught up", are_level)
    assert len(found) == replicas, f"partition {partition} has {len(found)} replicas: {found}"
    assert len(set(found)) == 1, f"the replicas of partition {partition} differ: {found}"
    return found[0][0]


def check_logs(directory: Path) -> Counter[str]:
    """Fails for a traceback, also of an engine or a removed node. Counts `TAKEN`, `INSTALLED`."""
    counts: Counter[str] = Counter()
    tracebacks: list[str] = []
    for log in sorted(directory.glob("node-*.log")):
        text = log.read_text(errors="replace")
        counts.update({each: text.count(each) for each in (TAKEN, INSTALLED)})
        if (count := text.count("Traceback (most")) and (first := _TRACEBACK.search(text)):
            tracebacks.append(f"{log.name} has {count} tracebacks. The first:\n{first[0]}")
    assert not tracebacks, "\n\n".join(tracebacks)
    return counts


def tail_of(log: Path) -> str:
    """Its last lines."""
    if not log.exists():
        return ""
    with log.open("rb") as file:
        file.seek(max(0, log.stat().st_size - _TAIL_BYTES))
        return "\n".join(file.read().decode(errors="replace").splitlines()[-_TAIL_LINES:])
