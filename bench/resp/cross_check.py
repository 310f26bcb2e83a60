"""Repeats the rows of the single Redis with redis-benchmark, whose load generator is in C.

Where that is faster, our generator has limited Redis, and the ratio flatters Flo.
"""

import asyncio
import csv
import subprocess
from collections.abc import Sequence
from pathlib import Path

from bench.harness.servers import ServerProcesses
from bench.load.rows import ResultRow
from bench.load.window import MeasurementWindow
from bench.peers.redis import start_redis
from bench.resp.load import KEYS, SINGLE, Endpoint, connections, words
from bench.scenarios.compare import MARKED_FROM

_RANDOM = b"__rand_int__"
_BUSY_CORES = 0.9


def cross_check(
    rows: Sequence[ResultRow], window: MeasurementWindow, directory: Path | None
) -> None:
    """Prints a table, and adds `redis_benchmark_ops_s` to the rows of "redis"."""
    ours = {(row["operation"], row["outstanding"]): row for row in rows if row["system"] == "flo"}
    print(
        f"\n{'redis':<10} {'outstanding':>11} {'ops/s':>9} {'generator cores':>15}"
        f" {'redis-benchmark':>15} {'flo / faster':>12}"
    )
    with ServerProcesses("redis", directory) as servers:
        port = start_redis(servers, "redis")
        endpoint = Endpoint("", port, servers.cpu_seconds)
        for row in rows:
            if row["system"] == "redis" and row["operation"] in SINGLE:
                asyncio.run(endpoint.prepare(row["operation"], b"x" * row["value_bytes"]))
                row["redis_benchmark_ops_s"] = _redis_benchmark(port, row, window)
                print(line(row, ours[row["operation"], row["outstanding"]]))


def line(redis: ResultRow, flo: ResultRow) -> str:
    """One line of the table, marked if the generator may have been the limit."""
    own, other = redis["ops_s"], redis["redis_benchmark_ops_s"]
    cores = redis["client_cpu_s_per_kop"] * own / 1000
    doubtful = cores >= _BUSY_CORES or other > own * (1 + MARKED_FROM)
    return (
        f"{redis['operation']:<10} {redis['outstanding']:>11} {own:>9,.0f} {cores:>15.2f}"
        f" {other:>15,.0f} {flo['ops_s'] / max(own, other):>12.2f}"
        f"{'   ! the generator may limit Redis' if doubtful else ''}"
    )


def _redis_benchmark(port: int, row: ResultRow, window: MeasurementWindow) -> float:
    clients = connections(row["operation"], row["outstanding"])
    # It measures whole milliseconds, so a very short run has no rate.
    count = max(1_000, window.count or int(row["ops_s"] * window.seconds))
    command = words(row["operation"], b"x" * row["value_bytes"], key=_RANDOM, score=_RANDOM)
    ended = subprocess.run(
        [
            *("redis-benchmark", "-h", "127.0.0.1", "-p", str(port), "--csv", "-r", str(KEYS)),
            *("-c", str(clients), "-P", str(row["outstanding"] // clients), "-n", str(count)),
            *(word.decode() for word in command),
        ],
        capture_output=True,
        text=True,
        check=False,
    )
    if ended.returncode:
        raise RuntimeError(f"redis-benchmark failed: {ended.stderr.strip()}")
    return float(next(csv.DictReader(ended.stdout.splitlines()))["rps"])
