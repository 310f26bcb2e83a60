"""The connections and histories that a comparison really has while it measures."""

import os
from contextlib import suppress
from pathlib import Path

import httpx
import pytest

from bench.harness.cluster_view import ask
from bench.load.frames import NAMESPACE, key_of
from bench.load.window import MeasurementWindow
from bench.peers import PEERS, LoadParameters
from bench.scenarios.flo_peer import FloCluster, flo
from flo.wire.messages.kv import KvHistory
from tests.bench.kit import rows_of
from tests.support.prerequisites import require

CALLERS, BATCH_CONSUMERS = 11, 4
SYSTEMS = {"flo": flo(1, 2, ()), **PEERS}


def sockets():
    found = set()
    for each in Path("/proc/self/fd").iterdir():
        with suppress(FileNotFoundError):
            found.add(os.readlink(each))
    return {each for each in found if each.startswith("socket:")}


async def connections_of(cluster, operation, *, per_caller):
    before, opened = sockets(), set()

    async def count(sample, pause):
        while len(sample.latencies) + sample.errors < 3 * CALLERS:
            await pause(0.002)
        opened.update(sockets() - before)
        sample.seconds = 1.0
        return sample

    window = MeasurementWindow(count=500, warmup_s=0.0, hand_over=count)
    load = LoadParameters(CALLERS, window, 16, 100, per_caller=per_caller)
    assert (await cluster.sample(operation, load)).errors == 0
    return len(opened)


def installed(name):
    reason = SYSTEMS[name].missing()
    require(reason is None, f"{name}: {reason}")
    return SYSTEMS[name]


@pytest.mark.timeout(400)
@pytest.mark.parametrize("name", SYSTEMS)
async def test_each_caller_has_a_connection(name, tmp_path):
    with installed(name).start(tmp_path) as cluster:
        for operation in SYSTEMS[name].operations:
            callers = BATCH_CONSUMERS if operation in ("prefetch", "pull") else CALLERS
            assert await connections_of(cluster, operation, per_caller=True) == callers, operation
            assert 1 <= await connections_of(cluster, operation, per_caller=False) <= 4, operation


@pytest.mark.parametrize(
    ("options", "expected"),
    [("", (False, 1)), ("--connections per-caller --history full", (True, 65))],
)
def test_the_options_reach_both_clusters(options, expected, tmp_path, monkeypatch):
    sample, seen = FloCluster.sample, []

    async def watched(self, operation, load):
        found = await sample(self, operation, load)
        history = ask(self._cluster.client_ports[1], KvHistory(NAMESPACE, key_of(99), 100))
        seen.append((load.per_caller, len(history.entries)))
        return found

    monkeypatch.setattr(FloCluster, "sample", watched)
    short = "--outstanding 2 --keys 100 --count 20 --warmup 0 --repetitions 1 --retries 0"
    rows_of(tmp_path, f"peers --systems flo --operations get {short} {options}")
    assert seen == [expected] * 2


async def test_etcd_gets_as_many_versions(tmp_path):
    load = LoadParameters(1, MeasurementWindow(count=1, warmup_s=0.0), 16, 100, versions=65)
    with installed("etcd").start(tmp_path) as cluster:
        await cluster.sample("get", load)
        url = f"http://127.0.0.1:{cluster.leader_port()}/v3/kv/range"
        async with httpx.AsyncClient(trust_env=False) as client:
            everything = await client.post(url, json={"key": "AA==", "range_end": "AA=="})
    assert [each["version"] for each in everything.json()["kvs"]] == ["65"] * 100
