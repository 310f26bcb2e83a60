"""Buckets, config and topics through several nodes, and in another cluster after an import."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import aclosing

from ironflow import IronflowRPC, PreconditionFailedError

from tests.ironflow.cluster_kit import leader_of, three
from tests.ironflow.conftest import TIMEOUT_S, BoundClient, running_node
from tests.ironflow.stores_kit import exported, take, value_of, with_flo
from tests.ironflow.topics_kit import counts, first, ids, publish

__all__ = ["three"]


async def test_writers_at_all_nodes_and_a_watch_through_a_change_of_leader(three, env):
    nodes, urls = three
    clients = {n: BoundClient(url, env) for n, url in urls.items()}
    leader = await leader_of(nodes, env, b"@bucket/b")
    watching, writing = (each for n, each in clients.items() if n != leader)
    watching.health()  # It starts the engine: the SDK gives the handshake of a watch only 10 s.
    writing.kv_buckets({"name": "b"})
    revisions = [writing.kv_update_buckets_keys("b", "k", 0)["revision"]]

    def add_one(client):
        client.config_patch("app", {client.server_url: 1})
        while True:
            entry = client.kv_get_buckets_keys("b", "k")
            try:
                value, revision = value_of(entry) + 1, str(entry["revision"])
                return client.kv_update_buckets_keys("b", "k", value, if_match=revision)["revision"]
            except PreconditionFailedError:
                continue

    async with aclosing(watching.watch_kv("b")) as watch:
        events = await take(watch, 1)
        with ThreadPoolExecutor(3) as pool:
            revisions += sorted(pool.map(add_one, 3 * list(clients.values())))
        await asyncio.to_thread(nodes.stop_node, leader)
        await asyncio.to_thread(nodes.wait_ready)
        revisions += [add_one(each) for each in (writing, watching)]
        events += await take(watch, len(revisions) - 1)
    assert [(int(each.value), each.revision) for each in events] == list(enumerate(revisions))
    assert watching.config_get("app")["data"] == dict.fromkeys(urls.values(), 1)


def test_an_import_carries_everything_and_revisions_go_on_rising(
    client, rpc, endpoint, env, tmp_path
):
    client.kv_buckets({"name": "b", "history": 2, "max_bytes": 1000, "ttl_seconds": 3600})
    revision = [client.kv_update_buckets_keys("b", "k", n)["revision"] for n in range(9)][-1]
    document = client.config_create("app", {"a": 1})
    sent = publish(rpc, "a", 1, "key")
    objects = exported(endpoint, env)

    with running_node(tmp_path, partition_count=3) as new:
        with_flo(new.endpoint, env, lambda flo: flo.import_objects(objects, source="old"))
        there = BoundClient(new.url, env)
        assert there.kv_list_buckets() == client.kv_list_buckets()
        entry, config = there.kv_get_buckets_keys("b", "k"), there.config_get("app")
        assert (value_of(entry), config["data"]) == (8, {"a": 1})
        assert entry["revision"] > revision
        assert config["revision"] > document["revision"]
        ring = there.request("GET", "/api/v1/kv/buckets/b/keys/k", params={"history": True})
        assert list(map(value_of, ring["entries"])) == [7, 8]
        there.kv_update_buckets_keys("b", "k", 9, if_match=str(entry["revision"]))
        with IronflowRPC(new.url, timeout=TIMEOUT_S, environment=env) as rpc_there:
            assert ids([publish(rpc_there, "a", 2, "key")]) == ids([sent])
            assert ids(first(rpc_there, "topic:a", 1, replay=1)) == ids([sent])
            assert counts(rpc_there) == [("a", 1)]
