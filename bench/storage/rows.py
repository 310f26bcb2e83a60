"""Measurements of disk use and recovery, with their targets."""

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path
from statistics import median
from typing import NamedTuple

from bench.harness.cluster_view import wait_until_settled
from bench.harness.footprint import distrust_states, snapshots_in
from bench.load.frames import NAMESPACE
from bench.storage.environment import KEYS_PER_MB, VALUE_BYTES, VICTIM, StorageBench
from bench.storage.nodes import IoCounters, catch_up, drop_cache, fill_cache, io_of, start_and_serve
from flo.wire.messages.core import KvDelete

_HOT_KEYS = 64
_SMALL_KEYS, _SMALL_BYTES = 20_000, 128
_AWAY_TARGET_FROM = 4
"""The log keeps up to half of the state for a node that is unreachable, so a small state is
copied."""


class _StartupCost(NamedTuple):
    seconds: float
    cpu_s: float
    io: IoCounters
    log_mb: float


async def rest(lab: StorageBench) -> None:
    await _disk(lab, 1.3 * lab.plan.mb + 400)


async def cpu(lab: StorageBench) -> None:
    small = lab.new_keys(b"small", min(_SMALL_KEYS, lab.keys.total))
    for keys, size in ((small, _SMALL_BYTES), (lab.keys, VALUE_BYTES)):
        costs, rates = [], []
        for _ in range(lab.plan.repetitions):
            before = lab.cluster.cpu_seconds()
            sample = await lab.put(keys.random_for(lab.plan.seconds), size)
            costs.append((lab.cluster.cpu_seconds() - before) / max(1, len(sample.latencies)))
            rates.append(sample.per_second)
        lab.note(f"CPU per put of {size} B", 1e6 * median(costs), "us")
        lab.note(f"puts of {size} B", median(rates), "/s")


async def start(lab: StorageBench) -> None:
    starts = []
    for _ in range(lab.plan.repetitions):
        await asyncio.to_thread(fill_cache, lab.cluster.data_dir(VICTIM) / "state")
        starts.append(await _cut_power(lab))
    _note_starts(lab, starts)


async def again(lab: StorageBench) -> None:
    """Cuts the power of a node that has just started: its cache is cold, so it lags under load."""
    await _cut_power(lab)
    _note_starts(lab, [await _cut_power(lab) for _ in range(lab.plan.repetitions)])


def _note_starts(lab: StorageBench, starts: list[_StartupCost]) -> None:
    lab.note("serves after", max(each.seconds for each in starts), "s", 5)
    lab.note("CPU", max(each.cpu_s for each in starts), "s")
    lab.note("read", max(each.io.read for each in starts), "MB", 1_000)
    lab.note("read from the disk", max(each.io.from_disk for each in starts), "MB", 1_000)
    lab.note("written", max(each.io.written for each in starts), "MB", 150)


async def hot(lab: StorageBench) -> None:
    cluster, keys = lab.cluster, lab.new_keys(b"hot", _HOT_KEYS)
    before = {node: io_of(cluster, node).written for node in cluster.processes}
    old = {node: snapshots_in(cluster.data_dir(node)) for node in before}
    new = {node: set[Path]() for node in before}
    putting = asyncio.create_task(lab.put(keys.random(lab.plan.hot_mb * KEYS_PER_MB)))
    while not putting.done():
        await asyncio.wait([putting], timeout=0.2)
        for node, found in new.items():
            found |= snapshots_in(cluster.data_dir(node)) - old[node]
    putting.result()
    written, node = max((io_of(cluster, node).written - mb, node) for node, mb in before.items())
    lab.note("written", written, "MB", 1.5 * lab.plan.hot_mb)
    lab.note("snapshots", len(new[node]), most=0)


async def away(lab: StorageBench) -> None:
    await asyncio.to_thread(lab.cluster.kill, VICTIM)
    await lab.put(lab.keys.random(lab.plan.away_mb * KEYS_PER_MB))
    seconds, copies = await catch_up(lab.cluster, VICTIM)
    lab.note("serves after", seconds, "s")
    has_target = lab.plan.mb >= _AWAY_TARGET_FROM * lab.plan.away_mb
    lab.note("copies", copies, most=0 if has_target else None)


async def deleted(lab: StorageBench) -> None:
    for keys in lab.all_keys:
        await lab.send(lambda key: KvDelete(NAMESPACE, key), keys.each())
    await _disk(lab, 600)


async def replay(lab: StorageBench) -> None:
    """Needs a new cluster."""
    await lab.fill()
    found = await _cut_power(lab)
    lab.note("serves after", found.seconds, "s")
    lab.note("log", found.log_mb, "MB")
    lab.note("read", found.io.read / found.log_mb, "x log", 5)


ROWS: dict[str, Callable[[StorageBench], Awaitable[None]]] = {
    row.__name__: row for row in (rest, cpu, start, again, hot, away, deleted, replay)
}


async def _disk(lab: StorageBench, most: float) -> None:
    lab.tables.progress.detail(f"waiting {lab.plan.rest_s:g} s")
    await asyncio.sleep(lab.plan.rest_s)
    used = max(map(lab.cluster.disk_mb, lab.cluster.processes), key=lambda mb: sum(mb.values()))
    lab.note("disk", sum(used.values()), "MB", most)
    for kind, mb in used.items():
        lab.note(kind, mb, "MB")


async def _cut_power(lab: StorageBench) -> _StartupCost:
    cluster = lab.cluster
    await wait_until_settled(cluster)
    putting = asyncio.create_task(lab.put(lab.keys.random_while(lambda: True)))
    await asyncio.wait([putting], timeout=lab.plan.seconds)
    if putting.done():
        putting.result()
    cluster.kill(VICTIM)
    putting.cancel()
    await asyncio.gather(putting, return_exceptions=True)
    distrust_states(cluster.data_dir(VICTIM))
    await asyncio.to_thread(drop_cache, cluster.data_dir(VICTIM))
    log_mb = cluster.disk_mb(VICTIM)["log"]
    seconds = await start_and_serve(cluster, VICTIM)
    return _StartupCost(
        seconds, cluster.cpu_seconds_by_node()[VICTIM], io_of(cluster, VICTIM), log_mb
    )
