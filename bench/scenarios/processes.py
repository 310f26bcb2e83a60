"""What several members on a machine cost, and how long writes pause when such a machine dies."""

import asyncio
import itertools
import time
from contextlib import suppress
from typing import NamedTuple

from bench.harness.machines import MultiProcessCluster
from bench.load.closed_loop import run_load
from bench.load.frames import Workload
from bench.load.window import MeasurementWindow
from bench.scenarios.failover import longest_gap_s
from flo import FloClient, FloError
from flo.wire.routing import partition_of

_KEYS, _VALUE_BYTES = 10_000, 128
_BEFORE_S, _AFTER_S = 1.0, 4.0


class ThroughputResult(NamedTuple):
    puts_per_s: float
    cpu_us: float
    """Of all members, for each put."""
    busiest: float
    """The largest share of one member in that."""
    errors: int


async def measure_spread(
    machine: MultiProcessCluster, outstanding: int, window: MeasurementWindow
) -> ThroughputResult:
    """Puts go to the leaders of one machine's members, as from Flo's client."""
    leaders = await machine.settled()
    readings: list[dict[int, float]] = []

    def cpu_seconds() -> float:
        readings.append(machine.member_cpu_seconds(1))
        return sum(readings[-1].values())

    sample = await run_load(
        {port: ("127.0.0.1", port) for port in leaders.values()},
        Workload.puts(keys=_KEYS, value_bytes=_VALUE_BYTES, partitions=machine.partitions),
        leaders=leaders,
        outstanding=outstanding,
        window=window,
        cpu_seconds=cpu_seconds,
    )
    busiest_s = max(seconds - readings[0].get(pid, 0.0) for pid, seconds in readings[-1].items())
    return ThroughputResult(
        sample.per_second,
        1e6 * sample.server_cpu_s / max(1, len(sample.latencies)),
        busiest_s / sample.server_cpu_s if sample.server_cpu_s else 0.0,
        sample.errors,
    )


async def measure_gap_s(machines: MultiProcessCluster, victim: int) -> float:
    """The longest time without an acknowledged put in any partition, around a kill -9 of one
    machine's supervisor, which takes its members along. The machine is then started again."""
    await machines.settled()
    times: list[list[float]] = [[] for _ in range(machines.partitions)]

    async def write(partition: int) -> None:
        keys = (b"key %d" % number for number in itertools.count())
        key = next(k for k in keys if partition_of(b"default", k, machines.partitions) == partition)
        while True:
            with suppress(FloError):
                await client.kv.put(key, bytes(_VALUE_BYTES))
                times[partition].append(time.perf_counter())

    async with FloClient(machines.endpoints) as client, asyncio.TaskGroup() as group:
        tasks = [group.create_task(write(each)) for each in range(machines.partitions)]
        await asyncio.sleep(_BEFORE_S)
        killed_at = time.perf_counter()
        machines.kill(victim)
        await asyncio.sleep(_AFTER_S)
        for task in tasks:
            task.cancel()
    await asyncio.to_thread(machines.start, victim)
    return max(longest_gap_s(each, killed_at) for each in times)
