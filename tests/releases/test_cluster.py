"""A cluster that an old release has stopped continues with the present version, under load."""

import json
from functools import partial

import pytest

from bench.harness.local_cluster import LocalCluster
from cluster.levels import NEWEST
from flo import FloClient
from flo._verify import verify_cluster
from tests.integration.kit import Traffic, check_account, check_replicas_agree, eventually
from tests.releases.comparing import (
    lasting,
)
from tests.releases.kept import KEPT, Kept
from tests.releases.seen import lacking, seen

_THREE = [each for each in KEPT if each.name == "three"]
FIRST_AND_LAST = (_THREE[0], _THREE[-1])
"""Those between them are opened by test_reading.py, and raised there too."""
_WORK = 20


@pytest.mark.early
async def test_a_cluster_goes_on_with_all_that_it_had(tmp_path, monkeypatch):
    """Its level is raised meanwhile."""
    monkeypatch.setenv("FLO_LEVEL_WAIT_S", "0")
    for source in FIRST_AND_LAST:
        cluster = LocalCluster(3, 4, tmp_path, keep=True)
        kept = Kept(source, cluster.directory)
        with cluster:
            async with (
                FloClient(cluster.endpoints) as client,
                Traffic(cluster.endpoints) as traffic,
            ):
                await use_queues_and_streams(client)
                await eventually("the level is raised", partial(is_raised, kept))
                await traffic.more(200)
                assert (await verify_cluster(client)).status == "intact"
                await traffic.stop()
                found = await seen(client, kept.told["namespaces"], [])
                if "engine" in kept.told["namespaces"]:
                    await use_the_engine(client.with_namespace("engine"), kept.told)
            await check_account(cluster, traffic.account)
            assert not lacking(lasting(kept.seen), lasting(found))
            await check_replicas_agree(cluster)


async def is_raised(kept):
    """Whether every node has noted that only the present release opens its directory."""
    return all(level_of(kept.folder / f"node-{node}") == NEWEST for node in kept.nodes)


def level_of(data_dir):
    return json.loads((data_dir / "founding.json").read_text())["content"].get("level")


async def use_queues_and_streams(client):
    """Beside what is there, and with it."""
    for number in range(_WORK):
        payload = b"%d" % number
        await client.queue.enqueue("new", payload)
        (message,) = (await client.queue.dequeue("new")).messages
        await client.queue.ack("new", [message.seq])
        await client.stream.append("new", payload)
        (record,) = (await client.stream.group_read("new", "readers", "one")).records
        await client.stream.group_ack("new", "readers", [record.id])
        assert message.payload == record.payload == payload
        async with client.kv.transaction("{new}") as txn:
            await txn.incr("{new}total", number)
    assert (await client.stream.group_read("events", "billing", "new")).records


async def use_the_engine(client, told):
    """A workflow continues with its own version, and an event ends a wait."""
    await client.workflow.signal("waiting", "approval", b'"now"')
    ended = await client.workflow.wait("waiting", timeout_ms=60_000)
    assert (ended["version"], json.loads(ended["output"])) == (
        "1",
        {"doubled": [2, 4], "by": "now"},
    )
    await client.emit("paid", {"id": 1})

    async def is_heard():
        return (await client.runs.get(told["collecting"]).status()).state != "waiting"

    await eventually("the event ends the wait", is_heard)
