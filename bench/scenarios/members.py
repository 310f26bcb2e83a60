"""Changes the members of a cluster, or restarts and upgrades its nodes, under a constant load."""

import asyncio
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from http.client import HTTPConnection, HTTPException
from typing import cast

from bench.harness.cluster_view import (
    ask,
    digests_of,
    plan_of,
    replicas_of,
    wait_until_led,
    wait_until_settled,
)
from bench.harness.measured_cluster import MeasuredCluster
from bench.harness.releases import ReleaseInterpreter
from bench.load.audited import AuditedLoad
from bench.scenarios.timeline import DataAuditResult, Timeline, TimelineResult
from flo.wire.messages.member import (
    CONTROL,
    REMOVE,
    UPGRADE,
    MembersChange,
    MembersRead,
    MembersState,
)

FOUNDERS = 3
_REMOVED = (1, 2)
_EXIT_REMOVED = 5
_POLL_S = 0.1
_GIVE_UP_S = 300.0


@dataclass(frozen=True)
class LoadPlan:
    """What is measured."""

    keys: int = 100_000
    """Written before, so that there is something to copy."""
    value_bytes: int = 128
    rate: int = 5_000
    window_s: float = 5.0
    """Of the load alone: before, between and after the changes."""
    pause_s: float = 2.0
    """For which a killed node is unreachable; in a rolling restart, from one node's readiness to
    the stop of the next."""


async def run_members(cluster: MeasuredCluster, plan: LoadPlan) -> TimelineResult:
    """Two nodes join three founders, and two founders are removed. One node is killed during each
    change. Raises RuntimeError if the cluster does not get there."""
    load = AuditedLoad(cluster.partitions, plan.value_bytes)
    await wait_until_settled(cluster)
    await load.fill(cluster.endpoints, plan.keys)
    # The client is given only the nodes that will be removed.
    endpoints = ",".join(f"127.0.0.1:{cluster.client_ports[node]}" for node in _REMOVED)
    async with load.running(endpoints, plan.rate):
        timeline = Timeline(load)
        with timeline.step("three nodes"):
            await asyncio.sleep(plan.window_s)
        with timeline.step("two join, one is killed"):
            await _grow(cluster, plan, timeline)
        with timeline.step("five nodes"):
            await asyncio.sleep(plan.window_s)
        with timeline.step("two are removed, one is killed"):
            await _shrink(cluster, plan, timeline)
        with timeline.step("three nodes again"):
            await asyncio.sleep(plan.window_s)
    return timeline.outcome(await _audit(cluster, load))


async def _grow(cluster: MeasuredCluster, plan: LoadPlan, timeline: Timeline) -> None:
    for _ in _REMOVED:
        node = cluster.add()
        await asyncio.to_thread(cluster.start, node)
        timeline.mark(f"node {node} joins")
    await _kill_while_replicas_move(cluster, _REMOVED[0], plan, timeline)
    await _until("all replicas have moved", partial(_has_reached_plan, cluster))
    timeline.mark("plan reached")


async def _shrink(cluster: MeasuredCluster, plan: LoadPlan, timeline: Timeline) -> None:
    for node in _REMOVED:
        await asyncio.to_thread(ask, cluster.client_ports[FOUNDERS], MembersChange(REMOVE, node))
    timeline.mark(f"remove {_REMOVED[0]} and {_REMOVED[1]}")
    await _kill_while_replicas_move(cluster, min(cluster.joined), plan, timeline)
    for node in _REMOVED:
        await _until(f"node {node} exits", partial(_has_exited, cluster, node))
        if (code := cluster.forget(node)) != _EXIT_REMOVED:
            raise RuntimeError(f"the removed node {node} exited with code {code}")
    await _until("all replicas have moved", partial(_has_reached_plan, cluster))
    timeline.mark("both have exited")


async def _kill_while_replicas_move(
    cluster: MeasuredCluster, node: int, plan: LoadPlan, timeline: Timeline
) -> None:
    moving = (await asyncio.to_thread(plan_of, cluster.client_ports[FOUNDERS]))["moving"]
    count = sum(each["partition"] != CONTROL for each in moving)
    timeline.mark(f"kill -9 node {node}, {count} moving")
    await asyncio.to_thread(cluster.kill, node)
    await asyncio.sleep(plan.pause_s)
    await asyncio.to_thread(cluster.start, node)
    timeline.mark(f"node {node} is back")


async def run_rolling(
    cluster: MeasuredCluster, plan: LoadPlan, former: ReleaseInterpreter | None = None
) -> TimelineResult:
    """Restarts each node with the present release, and raises the level if they ran another.

    If the nodes do not run `former` (None is the present release) yet, all are first stopped and
    started with it, without load. Raises RuntimeError if the cluster does not get there.
    """
    load = AuditedLoad(cluster.partitions, plan.value_bytes)
    await wait_until_led(cluster)
    await load.fill(cluster.endpoints, plan.keys)
    if cluster.programs.get(1) != former:
        await _on_all(cluster, cluster.stop)
        cluster.programs = {} if former is None else dict.fromkeys(cluster.client_ports, former)
        await _on_all(cluster, cluster.start)
    await wait_until_settled(cluster)
    async with load.running(cluster.endpoints, plan.rate):
        timeline = Timeline(load)
        with timeline.step("before"):
            await asyncio.sleep(plan.window_s)
        for node in cluster.client_ports:
            with timeline.step(f"node {node} restarts"):
                await _restart(cluster, node, timeline)
                await asyncio.sleep(plan.pause_s)
        port = cluster.client_ports[1]
        state = cast(MembersState, await asyncio.to_thread(ask, port, MembersRead()))
        if state.level < state.newest_level:
            with timeline.step(f"level {state.level} to {state.newest_level}"):
                timeline.mark("upgrade --now")
                await asyncio.to_thread(ask, port, MembersChange(UPGRADE))
                await _until(
                    "the cluster level is raised", partial(_has_level, cluster, state.newest_level)
                )
                timeline.mark(f"level {state.newest_level}")
        with timeline.step("after"):
            await asyncio.sleep(plan.window_s)
    return timeline.outcome(await _audit(cluster, load))


async def _restart(cluster: MeasuredCluster, node: int, timeline: Timeline) -> None:
    timeline.mark(f"SIGTERM node {node}")
    await asyncio.to_thread(cluster.stop, node)
    cluster.programs.pop(node, None)
    await asyncio.to_thread(cluster.start, node)
    await _until(f"node {node} is ready", partial(_is_ready, cluster.client_ports[node]))
    timeline.mark(f"node {node} is ready")


def _on_all(cluster: MeasuredCluster, action: Callable[[int], None]) -> Awaitable[list[None]]:
    return asyncio.gather(*(asyncio.to_thread(action, node) for node in cluster.client_ports))


async def _audit(cluster: MeasuredCluster, load: AuditedLoad) -> DataAuditResult:
    lost = await load.count_lost(cluster.endpoints)
    digests: dict[int, list[str | None]] = {}

    def is_level(partition: int) -> bool:
        found = digests_of(cluster, partition)
        digests[partition] = [digest for _, digest in found]
        return len({index for index, _ in found}) == 1

    for partition in range(cluster.partitions):
        await _until(
            f"all replicas of partition {partition} have caught up", partial(is_level, partition)
        )
    is_equal = all(len(set(each)) == 1 and None not in each for each in digests.values())
    return DataAuditResult(lost, sum(map(len, digests.values())), is_equal)


async def _until(what: str, condition: Callable[[], bool]) -> None:
    deadline = time.perf_counter() + _GIVE_UP_S
    while not await asyncio.to_thread(condition):
        if time.perf_counter() > deadline:
            raise RuntimeError(f"timed out after {_GIVE_UP_S:g} s waiting until {what}")
        await asyncio.sleep(_POLL_S)


def _has_reached_plan(cluster: MeasuredCluster) -> bool:
    versions: set[int] = set()
    for port in cluster.client_ports.values():
        plan = plan_of(port)
        if plan["moving"]:
            return False
        versions.add(plan["version"])
    return len(versions) == 1


def _has_exited(cluster: MeasuredCluster, node: int) -> bool:
    return cluster.processes[node].poll() is not None


def _has_level(cluster: MeasuredCluster, level: int) -> bool:
    ports = cluster.client_ports.values()
    return all(row["level"] == level for port in ports for row in replicas_of(port))


def _is_ready(port: int) -> bool:
    connection = HTTPConnection("127.0.0.1", port, timeout=_GIVE_UP_S)
    try:
        connection.request("GET", "/ready")
        return connection.getresponse().status == 200
    except (OSError, HTTPException):
        return False
    finally:
        connection.close()
