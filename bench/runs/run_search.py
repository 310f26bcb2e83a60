"""Measures the search among many runs, and one command that retries all failed ones."""

import asyncio
import json
import logging
import statistics
import subprocess
import sys
import time
from collections.abc import Awaitable
from contextlib import suppress
from typing import NamedTuple

import uvloop

from bench.harness.cluster_view import wait_until_settled
from bench.harness.footprint import resident_of
from bench.harness.measured_cluster import MeasuredCluster
from bench.harness.progress import ProgressLine
from bench.runs.flo_program import NAMESPACE, counts
from bench.runs.watching import until_none
from flo import App, FloClient, RunInfo
from flo.wire.run_terms import RunState

FAILING_EVERY = 10

_FUNCTION = "charge"
_OUTSTANDING = 256
_LOOKUPS = 200
_OLDEST = {"oldest": True}
_POLL_S = 0.01
_LABELS = {
    "runs": "runs",
    "key_p50_ms": "by key, median, ms",
    "key_max_ms": "by key, slowest, ms",
    "key_alone_p50_ms": "by key without the function, median, ms",
    "key_alone_max_ms": "by key without the function, slowest, ms",
    "label_ms": "the oldest run by its label, ms",
    "retried": "failed runs retried by one command",
    "retry_s": "duration of the bulk retry, s",
    "retry_mib": "peak memory of the bulk retry, MiB",
    "one_run_mib": "peak memory of a dry run for one run, MiB",
}


class _BulkCommandResult(NamedTuple):
    changed: int
    seconds: float
    peak_mib: float


def run_finding(cluster: MeasuredCluster, count: int) -> dict[str, float]:
    """Prints the figures and returns them. Raises RuntimeError."""
    progress = ProgressLine(3)
    try:
        progress.doing("making runs")
        uvloop.run(wait_until_settled(cluster))
        uvloop.run(_make_runs(cluster, count))
        progress.doing("finding runs")
        found = uvloop.run(_search(cluster.endpoints, count))
        progress.doing("retrying")
        found |= _retry_failed(cluster)
    finally:
        progress.clear()
    row = {name: round(found[name], 2) for name in _LABELS}
    for name, label in _LABELS.items():
        print(f"{label:<46}{row[name]:>10,}")
    return row


async def _make_runs(cluster: MeasuredCluster, count: int) -> None:
    app, numbers = App(edition=2), iter(range(1, count))

    @app.function(name=_FUNCTION, attempts=1)
    async def charge(number: int) -> int:
        if number % FAILING_EVERY == 0:
            raise ValueError(f"the card of order {number} was declined")
        return number

    async def start_some(client: FloClient) -> None:
        for number in numbers:
            await client.start(charge, number, key=f"order-{number}")

    async with FloClient(cluster.endpoints, namespace=NAMESPACE) as client:
        await client.start(charge, 0, key="order-0", labels=_OLDEST)
        await asyncio.gather(*(start_some(client) for _ in range(_OUTSTANDING)))
        worker = client.new_worker(app, concurrency=_OUTSTANDING, labels=_OLDEST)
        working = asyncio.create_task(worker.start())
        logging.disable(logging.ERROR)
        try:
            await asyncio.to_thread(until_none, cluster, _FUNCTION, RunState.READY, RunState.HELD)
        finally:
            worker.stop()
            await working
            logging.disable(logging.NOTSET)


async def _search(endpoints: str, count: int) -> dict[str, float]:
    keys = [f"order-{at * count // _LOOKUPS}" for at in range(_LOOKUPS)]
    found: dict[str, float] = {"runs": count}
    async with FloClient(endpoints, namespace=NAMESPACE) as client:
        for name, function in ("key", _FUNCTION), ("key_alone", None):
            times = [await _ms_to_find(client.runs.list(function, key=key), key) for key in keys]
            found |= {f"{name}_p50_ms": statistics.median(times), f"{name}_max_ms": max(times)}
        found["label_ms"] = await _ms_to_find(client.runs.list(labels=_OLDEST), "order-0")
    return found


async def _ms_to_find(listing: Awaitable[list[RunInfo]], key: str) -> float:
    begun = time.perf_counter()
    runs = await listing
    ms = (time.perf_counter() - begun) * 1000
    if [run.key for run in runs] != [key]:
        raise RuntimeError(
            f"the search for the run with the idempotency key {key} returned an unexpected "
            f"result: {runs}"
        )
    return ms


def _retry_failed(cluster: MeasuredCluster) -> dict[str, float]:
    failed = counts(cluster.endpoints, cluster.partitions, _FUNCTION)[RunState.FAILED]
    one = _retry(cluster, "--key", "order-0", "--dry-run")
    done = _retry(cluster, "--state", "failed")
    ready = counts(cluster.endpoints, cluster.partitions, _FUNCTION)[RunState.READY]
    if not failed == done.changed == ready:
        raise RuntimeError(
            f"of {failed:,} failed runs, {done.changed:,} were retried and {ready:,} are ready"
        )
    return {
        "retried": done.changed,
        "retry_s": done.seconds,
        "retry_mib": done.peak_mib,
        "one_run_mib": one.peak_mib,
    }


def _retry(cluster: MeasuredCluster, *options: str) -> _BulkCommandResult:
    command = [sys.executable, "-m", "flo", "--host", cluster.endpoints, "--format", "json"]
    command += ["-n", NAMESPACE, "run", "retry", *options]
    begun, peak_mib = time.monotonic(), 0.0
    with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
        while process.returncode is None:
            peak_mib = max(peak_mib, resident_of(process.pid).peak)
            with suppress(subprocess.TimeoutExpired):
                process.wait(_POLL_S)
        seconds, printed = time.monotonic() - begun, process.communicate()[0]
    if process.returncode:
        raise RuntimeError(f"flo run retry has exited with code {process.returncode}")
    return _BulkCommandResult(json.loads(printed)["changed"], seconds, peak_mib)
