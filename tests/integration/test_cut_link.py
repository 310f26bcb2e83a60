"""Node processes with one cut link: the node that has lost a leader serves every protocol."""

import asyncio
import re
from concurrent.futures import ThreadPoolExecutor

import httpx
from redis.asyncio import Redis

from bench.chaos.cluster import PARTITIONS, ChaosCluster
from bench.chaos.waiting import eventually
from bench.harness.cluster_view import ask
from flo.wire.messages.queue import QueueDequeue, QueueEnqueue
from flo.wire.routing import partition_of
from tests.support.systems import linux_only

_WAIT_S = 120
_PATIENCE_S = 30
_NS = b"default"


def _queues(prefix):
    """One in each partition."""
    names = [b"%b%d" % (prefix, number) for number in range(64)]
    return list({partition_of(_NS, name, PARTITIONS): name for name in names}.values())


async def _at_the_cut_node(cluster, http, databases, threads):
    port, engine = cluster.client_ports[3], f"http://127.0.0.1:{cluster.ironflow_port(3)}"
    of_flo, of_http = _queues(b"flo"), _queues(b"http")
    takes = [QueueDequeue(_NS, name, 1, _WAIT_S * 1000) for name in of_flo]
    loop = asyncio.get_running_loop()
    blocked = asyncio.gather(
        *[loop.run_in_executor(threads, ask, port, take, _PATIENCE_S) for take in takes],
        *[http.post(f"/v1/queues/{name.decode()}/dequeue?wait={_WAIT_S}s") for name in of_http],
        *[each.blpop(["list"], _WAIT_S) for each in databases],
    )

    async def all_wait():
        assert not blocked.done(), blocked.result()
        metrics = (await http.get("/metrics")).text
        counts = re.findall(r"^flo_waiting_requests\S* (\d+)", metrics, re.MULTILINE)
        return sum(map(int, counts)) >= 3 * PARTITIONS

    await eventually("all calls are blocked", all_wait)
    cluster.network.way(1, 3).cut()
    cluster.network.way(3, 1).cut()

    assert await asyncio.gather(*[each.incr("count") for each in databases]) == [1] * PARTITIONS
    for each in databases:
        await each.rpush("list", "m")
    for name in of_http + of_flo:
        (await http.post(f"/v1/queues/{name.decode()}/messages", content="m")).raise_for_status()
    answers = await asyncio.wait_for(blocked, _PATIENCE_S)
    by_flo, by_http, by_redis = [
        answers[at : at + PARTITIONS] for at in range(0, len(answers), PARTITIONS)
    ]
    assert {each.messages[0].payload for each in by_flo} == {b"m"}
    assert {each.json()["messages"][0]["payload"] for each in by_http} == {"m"}
    assert {each[1] for each in by_redis} == {b"m"}

    for name in of_flo:
        await asyncio.to_thread(ask, port, QueueEnqueue(_NS, name, b"m"))
    # The engine serves these with its own client, and a listing needs every partition.
    for number in range(8):
        made = await http.post(f"{engine}/api/v1/kv/buckets", json={"name": f"b{number}"})
        made.raise_for_status()
    assert (await http.get(f"{engine}/api/v1/kv/buckets")).json()["count"] == 8


@linux_only
async def test_blocked_and_new_calls_go_around_the_cut(tmp_path):
    async with ChaosCluster(tmp_path, has_clocks=False) as cluster:

        async def first_leads():
            return 1 in (await cluster.leaders(cluster.nodes)).values()

        await eventually("node 1 leads a partition", first_leads)
        port = cluster.client_ports[3]
        databases = [
            Redis(host="127.0.0.1", port=port, db=db, socket_timeout=_WAIT_S)
            for db in range(PARTITIONS)
        ]
        http = httpx.AsyncClient(
            base_url=f"http://127.0.0.1:{port}", timeout=_WAIT_S, trust_env=False
        )
        try:
            with ThreadPoolExecutor(PARTITIONS) as threads:
                await _at_the_cut_node(cluster, http, databases, threads)
        finally:
            for each in (http, *databases):
                await each.aclose()
        assert await first_leads()
