"""`python -m scripts.profile_modules` shows which modules are worth compiling.

It counts the calls of each module in three interpreted nodes under each kind of load, and compares
them with the choice in pyproject.toml. Counts, unlike times, hardly depend on a busy machine.
"""

import asyncio
import cProfile
import json
import os
import runpy
import signal
import sys
import time
from collections import Counter
from functools import partial
from pathlib import Path

import uvloop

from bench.harness.cluster_view import leader_of_database, wait_until_settled
from bench.harness.measured_cluster import MeasuredCluster
from bench.load.window import MeasurementWindow
from bench.load.workloads import WORKLOADS, WorkloadRunner, WorkloadSpec
from bench.peers.peer import LoadParameters
from bench.resp.load import Endpoint
from bench.runs.flo_program import app_of
from flo import FloClient

ROOT = Path(__file__).parents[1]
WINDOW = MeasurementWindow(count=400, warmup_s=0.0)
OUTSTANDING = 16
IDLE_S = 10
REDIS = ("set", "get", "incr", "zadd", "pipeline", "list", "lock")
WORTH_COMPILING = 0.002
"""A module's share of the calls under one load."""


class ProfiledCluster(MeasuredCluster):
    def _python(self, node):
        return [sys.executable, "-m", __spec__.name, str(self.directory / f"calls-{node}")]

    async def calls(self):
        """By file, in all nodes, since the last time."""
        found = Counter()
        for node, process in self.processes.items():
            path = self.directory / f"calls-{node}"
            process.send_signal(signal.SIGUSR1)
            async with asyncio.timeout(60):
                while not path.exists():
                    await asyncio.sleep(0.01)
            found.update(json.loads(path.read_text()))
            path.unlink()
        return found


def run_node(path, module, *arguments):
    """Like `python -m`. Each SIGUSR1 writes the calls since the previous one to `path`."""
    profile = cProfile.Profile(subcalls=False, builtins=False)

    def report(*_):
        profile.disable()
        calls = Counter()
        for entry in profile.getstats():
            calls[os.path.relpath(entry.code.co_filename, ROOT)] += entry.callcount
        Path(f"{path}.new").write_text(json.dumps(calls))
        Path(f"{path}.new").rename(path)
        profile.clear()
        profile.enable()

    signal.signal(signal.SIGUSR1, report)
    sys.argv[1:] = arguments
    runpy.run_module(module, run_name="__main__", alter_sys=True)


async def run_functions(cluster, name):
    app = app_of(name)
    async with FloClient(cluster.endpoints) as client, client.new_worker(app) as worker:
        working = asyncio.create_task(worker.start())
        for _ in range(WINDOW.count // 100):
            await asyncio.gather(
                *(client.call(app.functions[name], "ticket") for _ in range(OUTSTANDING))
            )
        worker.stop()
        await working


async def loads(cluster):
    """By name, a function that puts the cluster under that load."""
    found = {}
    workbench = WorkloadRunner(cluster, 128, keys=4 * WINDOW.count)
    for name in WORKLOADS:
        window = (
            MeasurementWindow(count=WINDOW.count // 4, warmup_s=0.0) if name == "scan" else WINDOW
        )
        found[name] = partial(workbench.sample, WorkloadSpec(name, "leaders", OUTSTANDING), window)
    for name in ("put", "get"):
        found[f"{name}, alone"] = partial(
            workbench.sample, WorkloadSpec(name, "leaders", 1), WINDOW
        )
    for name in ("put", "get", "consume", "follow"):
        target = WorkloadSpec(name, "spread", OUTSTANDING)
        found[f"{name}, forwarded"] = partial(workbench.sample, target, WINDOW)
    leader = await leader_of_database(cluster, 0)
    load = LoadParameters(OUTSTANDING, WINDOW, 128)
    at_leader = Endpoint("", cluster.client_ports[leader], cluster.cpu_seconds)
    for name in REDIS:
        found[f"Redis {name}"] = partial(at_leader.sample, name, load)
    elsewhere = Endpoint("", cluster.client_ports[leader % 3 + 1], cluster.cpu_seconds)
    found["Redis list, forwarded"] = partial(elsewhere.sample, "list", load)
    for name in ("job", "function"):
        found[name] = partial(run_functions, cluster, name)
    return found


async def profiles(cluster):
    """Yields the name of each load, and its calls by file.

    What idle nodes do in the same time is subtracted. Profiled nodes serve so little that their
    ticks would seem to matter.
    """
    await wait_until_settled(cluster)
    idle, idle_s = await measured(cluster, partial(asyncio.sleep, IDLE_S))
    for name, load in (await loads(cluster)).items():
        calls, seconds = await measured(cluster, load)
        yield name, calls - Counter({path: idle[path] * seconds / idle_s for path in idle})


async def measured(cluster, load):
    await cluster.calls()
    begun = time.monotonic()
    await load()
    return await cluster.calls(), time.monotonic() - begun


async def compare(cluster):
    build = runpy.run_path(str(ROOT / "setup.py"))
    possible, compiled = set(build["compilable"]()), set(build["modules"]())
    largest = Counter()
    print("Of the calls in modules that can be compiled, those in the compiled ones:")
    async for name, calls in profiles(cluster):
        total = sum(calls[path] for path in possible)
        print(f"{sum(calls[path] for path in compiled) / total:8.1%}  {name}", flush=True)
        largest |= Counter({path: calls[path] / total for path in possible})
    print("\nNot compiled, with this share of the calls under some load:")
    for path, share in largest.most_common():
        if path not in compiled and share >= WORTH_COMPILING:
            print(f"{share:8.1%}  {path}")
    print("\nCompiled, but not called. Other loads may call them, or hot code use their classes:")
    for path in sorted(compiled - largest.keys()):
        print(f"          {path}")


if __name__ == "__main__":
    if sys.argv[2:3] == ["-m"]:
        run_node(sys.argv[1], *sys.argv[3:])
    elif sys.argv[1:]:
        sys.exit(__doc__)
    else:
        with ProfiledCluster(3, 8) as nodes:
            uvloop.run(compare(nodes))
