"""Webhooks through crashes, in a cluster that needs keys, and after an import."""

import asyncio
import os
import signal
from concurrent.futures import ThreadPoolExecutor

import httpx
import pytest

from bench.harness.local_cluster import LocalCluster
from cluster.engine.ironflow.webhooks import sources
from flo import FloClient, UnauthorizedError
from tests.ironflow.conftest import ENVIRONMENT_HEADER, TIMEOUT_S, running_node
from tests.ironflow.stores_kit import exported, with_flo
from tests.ironflow.webhooks_kit import PLAIN, SECRET, Hook, events_in
from tests.support.processes import children_of
from tests.support.waiting import until_sync

DELIVERIES = 60


def client_of(url, env):
    options = {"timeout": TIMEOUT_S, "trust_env": False, "verify": False}
    return httpx.Client(base_url=url, headers={ENVIRONMENT_HEADER: env}, **options)


def test_a_provider_that_repeats_makes_one_event_through_kills(tmp_path, env):
    answered = []

    def is_answered(delivery):
        try:
            return hook.signed(SECRET, delivery) == 200
        except httpx.TransportError:
            return False

    def deliver(delivery):
        until_sync(lambda: is_answered(delivery))
        answered.append(delivery)
        if delivery == DELIVERIES // 3:
            os.kill(engine, signal.SIGKILL)
        elif delivery == 2 * DELIVERIES // 3:
            cluster.kill(1)
            cluster.start(1)

    with LocalCluster(1, 2, tmp_path) as cluster, client_of(cluster.ironflow_urls[1], env) as http:
        until_sync(lambda: http.get("/ready").is_success)
        hook, (engine,) = Hook(http, **PLAIN), children_of(cluster.processes[1].pid)
        with ThreadPoolExecutor(6) as pool:
            list(pool.map(deliver, range(DELIVERIES)))
        until_sync(lambda: is_answered(0))
        found = [each.data["id"] for each in events_in(cluster.endpoints, env)]
    assert sorted(found) == sorted(answered) == list(range(DELIVERIES))


def test_an_import_into_a_closed_cluster_with_another_encryption_key(env, tmp_path):
    with (
        running_node(tmp_path / "old", partition_count=1, encryption_key=32 * "a1") as old,
        client_of(old.url, env) as http,
    ):
        signed, unsigned = Hook(http, **PLAIN), Hook(http)
        first = unsigned.post({"id": "a"}).json()["event_id"]
        schema = {"event_name": "a", "version": 1, "schema_json": "{}"}
        http.post("/api/v1/events/schemas", json=schema).raise_for_status()
        objects = exported(old.endpoint, env)

    async def close(flo):
        await flo.import_objects(objects, source="old")
        made = await flo.keys.create("own", "admin", namespace=env, keep_open=True)
        await flo.keys.create("all", "admin")
        return made.key

    async def open_the_secret():
        async with FloClient(new.endpoint, namespace=env, key=key) as flo:
            gateway = flo.runs._gateway
            source = await sources.find(gateway, signed.id)
            with pytest.raises(UnauthorizedError):
                await sources.unseal(gateway, source, source.secret)

    with running_node(tmp_path / "new", partition_count=3) as new, client_of(new.url, env) as there:
        key = with_flo(new.endpoint, env, close)
        signed.http = unsigned.http = there
        unsigned.call("GetWebhookSource", 401)
        assert unsigned.post({"id": "a"}).json() == {"status": "deduplicated", "event_id": first}
        assert signed.signed(SECRET, "b") == 503

        there.headers["authorization"] = f"Bearer {key}"
        assert "cannot decrypt" in signed.log()[0]["error"]
        signed.call("RotateWebhookSecret", verify_secret="new")
        assert [signed.signed("new", "b"), signed.signed(SECRET, "c")] == [200, 401]
        assert unsigned.log("status") == [("accepted",), ("deduplicated",)]
        assert there.get("/api/v1/events/schemas/a").json()["schema_json"] == "{}"
        asyncio.run(open_the_secret())
