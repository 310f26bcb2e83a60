"""Every activity of `python -m bench soak` succeeds on real nodes."""

import asyncio
import json

from click.testing import CliRunner

from bench.__main__ import main
from bench.harness.cluster_view import wait_until_settled
from bench.harness.measured_cluster import MeasuredCluster
from bench.soak import foreign, native
from bench.soak.run import RATES
from bench.soak.site import site_of, worker_process
from bench.soak.verdict import TOLERANCES


async def test_each_activity_succeeds(tmp_path):
    with MeasuredCluster(1, 2, tmp_path) as cluster:
        await wait_until_settled(cluster)
        async with site_of(cluster) as site, worker_process(cluster) as worker:
            await native.prepare(site)
            await foreign.prepare(site)
            await asyncio.gather(*(each(site, number) for each in RATES for number in (1, 2)))
            rows = [each async for each in site.client.export(site.client.namespace)]
            limited = {each["stream"] for each in rows if each.get("maxlen")}
            assert {"@events", "@topics"} <= limited
            worker.stdin.close()
            assert await worker.wait() == 1, "a worker does not outlive the benchmark"


def test_a_short_run_samples_all_processes(tmp_path):
    path = tmp_path / "soak.json"
    words = ["soak", "--minutes=4s", "--nodes=1", "--partitions=2", f"--dir={tmp_path}"]
    ended = CliRunner().invoke(main, [*words, f"--json={path}"], catch_exceptions=False)
    assert ended.exit_code == int("GROWS" in ended.output), ended.output
    last = json.loads(path.read_text())["rows"][-1]
    assert last["failures"] == {}
    assert "\nfindings: " in ended.output
    assert all(f"{code} in " in ended.output for code in last["findings"])
    assert list(last["figures"]) == ["node 1", "engine 1", "worker"]
    assert last["figures"]["node 1"].keys() == {*TOLERANCES, "CPU ms"}
    assert last["figures"]["node 1"]["live state MB"] > 0
    assert list(tmp_path.iterdir()) == [path]
