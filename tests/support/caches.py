"""The cache of suspended runs in tests: off, on, or evicting at random."""

import asyncio
from random import Random

from flo.functions._runtime.task.attempt import FunctionRunAttempt
from flo.functions._runtime.worker.host import WorkerRuntime
from flo.functions._runtime.worker.run_cache import RunCache
from flo.wire.run_terms import READS_LARGE, TAKE_MAX


def cached_runs_of(cache):
    return 0 if cache == "off" else 1000


def watch_caches(monkeypatch, cache="on", seed=0):
    """Returns a list that tells for each task which finds its run in a cache whether it uses it."""
    adopted, rng = [], Random(seed)
    adopt, put = FunctionRunAttempt.adopt, RunCache.put

    async def watched(attempt, earlier):
        adopted.append(await adopt(attempt, earlier))
        return adopted[-1]

    def evicting(self, attempt, *args):
        put(self, attempt, *args)
        if rng.random() < 0.4:  # During the report, or later.
            delay_s = rng.choice((0, rng.random() / 20))
            asyncio.get_running_loop().call_later(delay_s, self.evict, attempt.task.run)

    monkeypatch.setattr(FunctionRunAttempt, "adopt", watched)
    if cache == "evicting":
        monkeypatch.setattr(RunCache, "put", evicting)
    return adopted


class CachingWorkers:
    """One worker for each version of a function. Their caches share a name, so that one take serves
    them all, and only the number of its task tells that a cached run is out of date."""

    def __init__(self, client, versions):
        self._hosts = {
            it: WorkerRuntime(client.runs._gateway, b"test", TAKE_MAX) for it in versions
        }
        first, *others = [host.use_cache(0) for host in self._hosts.values()]
        for each in others:
            each.name = first.name
        self.labels = (READS_LARGE, first.label)

    async def serve(self, function, task):
        host = self._hosts[function]
        await host.cache.serve(FunctionRunAttempt(host, function, task))

    async def close(self):
        for host in self._hosts.values():
            await host.cache.clear()
            host.close()
