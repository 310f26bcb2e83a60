"""Keys at Ironflow's API, served by an engine inside the node and by one in its own process."""

import asyncio
import json
import re
import sys
from base64 import urlsafe_b64encode
from contextlib import aclosing
from functools import partial
from select import select

import ironflow
import pytest
from ironflow.rpc import v1
from ironflow.worker import Worker, WorkerAuthError, function
from websockets.exceptions import ConnectionClosed, InvalidStatus

from cluster.engine.ironflow import catalog
from cluster.engine.ironflow import permissions as needs
from cluster.engine.ironflow.http.routing import CONNECT_PREFIX
from cluster.engine.ironflow.routes import ROUTES
from cluster.testing import HOST
from flo._util.api_keys import digest_of
from flo.wire.messages import access as wire
from tests.access.kit import PATIENCE_S, ROOT_KEY
from tests.ironflow.conftest import no_discovery
from tests.ironflow.keys_kit import (
    HEALTH,
    closed,
    fresh,
    name_of,
)
from tests.ironflow.kit import Poller, call
from tests.ironflow.subscriptions_kit import Line
from tests.support.waiting import until_sync

__all__ = ["closed", "no_discovery"]

CALLS = [catalog.call_of(route) for route in ROUTES]
GUARDED = [each for each in CALLS if each not in needs.PUBLIC]
SUBSCRIBE = "PubSubService/Subscribe"
_READS = re.compile(
    r"GET (?!.*/jobs)|WebSocket |POST .*/(catchup/batch|wait-for-event|upcast)$"
    r"|\w+/(Get|List|Read|Query|Wait|Check|Info|TestUpcast|Subscribe$)"
)


def test_each_served_call_has_one_right_and_reads_are_named_so():
    assert sorted([*needs.RIGHTS, *needs.PUBLIC]) == sorted(CALLS)
    for name, right in needs.RIGHTS.items():
        only_reads = _READS.match(name) and name not in needs.OF_CLUSTER
        assert (right == wire.READ) == bool(only_reads), name
    assert [name for name, right in needs.RIGHTS.items() if not right] == [HEALTH]


def test_without_a_key_only_the_probes_answer(closed):
    for name in CALLS:
        expected = 200 if name in needs.PROBES else 404 if name == needs.INGEST else 401
        assert closed.status(name, None) == expected, name
    assert closed.status(needs.INGEST, "the sender's own token") == 404
    with closed.http() as client:
        assert client.get("/api/v1/capabilities").json()["auth_required"] is True
        assert client.get("/api/v1/orgs").status_code == 401
        answer = client.get("/api/v1/config", params={"token": ROOT_KEY})
    assert (answer.status_code, answer.headers["www-authenticate"]) == (401, "Bearer")
    assert (answer.json()["code"], answer.json()["retryable"]) == ("unauthenticated", False)
    assert "flo key create" in answer.json()["error"]


def test_each_call_needs_its_right_in_its_environment(closed):
    own, other = fresh(), fresh()
    for right, level in wire.RIGHTS.items():
        key = closed.key(right, own)
        for name in GUARDED:
            is_allowed = needs.RIGHTS[name] <= level and name not in needs.OF_CLUSTER
            status = closed.status(name, key, own)
            assert (status not in (401, 403, 500)) if is_allowed else (status == 403), (right, name)
            if name != HEALTH:
                assert closed.status(name, key, other) == 403, (right, name)
    with closed.http(key) as client:
        for given in (
            {"params": {"env": other}},
            {"headers": {"x-ironflow-environment-id": f"env_{other}"}},
            {"headers": {"x-ironflow-environment": "default"}},
        ):
            assert client.get("/api/v1/config", **given).json()["code"] == "permission_denied"
        both = {"params": {"env": other}, "headers": {"x-ironflow-environment": own}}
        assert client.get("/api/v1/config", **both).status_code == 400
        assert not {own, other} & set(re.split(r"[^\w-]", client.get("/metrics").text))
        assert "all namespaces" in client.post("/api/v1/apikeys").json()["message"]


def test_what_concerns_the_cluster_needs_admin_in_all_environments(closed):
    for right, level in wire.RIGHTS.items():
        key = closed.key(right)
        for name in needs.OF_CLUSTER:
            expected = (200, 400, 404) if level == wire.ADMIN else (403,)
            assert closed.status(name, key) in expected, (right, name)


@pytest.mark.skipif(sys.platform != "linux", reason="needs a second loopback address")
def test_a_withdrawn_key_is_refused_everywhere_and_told_to_slow_down(closed):
    key, kept, source = closed.key("admin"), closed.key("read"), "127.0.0.2"
    assert closed.status(HEALTH, key, source=source) == 200
    closed.remove(key)
    statuses = [closed.status(name, key, source=source) for name in GUARDED]
    assert (statuses[0], set(statuses)) == (401, {401, 429})
    assert closed.status(HEALTH, kept, source=source) == 200


@pytest.mark.parametrize("closed", ["inline"], indirect=True)
def test_a_key_of_one_namespace_stays_there_whatever_a_call_names(closed):
    own, other = f"env_{fresh()}", fresh()
    with closed.http(closed.key("write", own)) as ours, closed.http(ROOT_KEY, other) as theirs:
        for client in (ours, theirs):
            call(client, "RegisterFunction", id="f", triggers=[{"event": "go"}])
        (run,) = call(theirs, "Trigger", event="go")["runIds"]
        worker, intruder = Poller(theirs, "f"), Poller(ours, "f")
        job = worker.job()
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr("flo.functions.run._EVENT_PAUSES_S", ())
            for method in ("GetRun", "CancelRun", "RetryRun"):
                call(ours, method, 404, id=run, environmentId=f"env_{other}", namespace=other)
        assert intruder.put(job, "/ack").status_code == 409
        assert intruder.put(job, status="completed", output="stolen").status_code == 409
        assert ours.put(f"{intruder.path}/jobs/{job['job_id']}", content=b"{").status_code == 409
        assert worker.put(job, status="completed", output="kept").status_code == 200
        assert call(theirs, "GetRun", id=run)["outputValue"] == "kept"

        emit = {"event": "go", "namespace": other, "environmentId": f"env_{other}"}
        (started,) = ours.post(f"{CONNECT_PREFIX}PubSubService/Emit", json=emit).json()["runIds"]
        assert call(ours, "GetRun", id=started)["environmentId"] == f"env_{own}"
        assert [each["id"] for each in call(theirs, "ListRuns")["runs"]] == [run]


def test_calls_that_wait_end_when_their_key_is_withdrawn(closed):
    env = fresh()
    key, kept = closed.key("write", env), closed.key("write", env)
    with closed.http(kept) as client:
        for name in ("idle", "slow"):
            call(client, "RegisterFunction", id=name, triggers=[{"event": name}])
        Poller(client, "idle", name="x")
        until_sync(lambda: closed.under_way() == 0)
        waits = {"event": "slow", "timeoutMs": 3_600_000}
        with (
            closed.sent("IronflowService/TriggerSync", key, body=waits) as sync,
            closed.sent(SUBSCRIBE, key, body={"pattern": "topic:>"}) as stream,
            closed.watch(f"/api/v1/config/c/watch?token={key}") as watch,
            closed.watch(f"/api/v1/config/c/watch?token={kept}") as stays,
            closed.sent("GET /api/v1/workers/x/jobs", key, query="?wait=25") as poll,
        ):
            until_sync(lambda: closed.under_way() == 5 or select([poll.sock], [], [], 0)[0])
            closed.remove(key)
            call(client, "Trigger", event="idle")
            client.post("/api/v1/config/c", json={"a": 1}).raise_for_status()
            client.post(f"{CONNECT_PREFIX}PubSubService/Publish", json={"topic": "t"})
            assert sync.getresponse().status == 401
            assert poll.getresponse().status in (401, 204)  # On a stalled host its time was over.
            assert b'"code":"unauthenticated"' in (told := stream.getresponse().read())
            assert b"topic:t" not in told
            assert json.loads(watch.recv(PATIENCE_S))["code"] == "unauthenticated"
            with pytest.raises(ConnectionClosed, match="1008"):
                watch.recv(PATIENCE_S)
            assert json.loads(stays.recv(PATIENCE_S))["data"] == {"a": 1}


def test_a_page_offers_its_key_as_a_subprotocol_and_follows_only_its_environment(closed):
    env, other = fresh(), fresh()
    key = urlsafe_b64encode(closed.key("read", env).encode()).decode().rstrip("=")

    def opened(name, offered=key):
        protocols = ["ironflow.v1", f"ironflow.auth.bearer.{offered}"]
        return closed.watch(f"/ws?env={name}", subprotocols=protocols)

    for name in (other, env):
        with closed.http(ROOT_KEY, name) as client:
            client.post("/api/v1/config/c", json={"of": name}).raise_for_status()
    with opened(env) as socket:
        assert socket.subprotocol == "ironflow.v1"
        (line := Line(socket)).subscribe("system.config.c.updated")
        assert line.data(1)[0]["data"] == {"of": env}
        line.subscribe("system.projection.p.>")
    for status, given in (("403", (other,)), ("401", (env, "abcde"))):
        with pytest.raises(InvalidStatus, match=status), opened(*given):
            pass


def test_a_key_ends_with_its_time(closed):
    key = closed.key("read", ttl_ms=500)
    try:
        with closed.watch(f"/api/v1/config/c/watch?token={key}") as watch:
            assert json.loads(watch.recv(PATIENCE_S))["code"] == "unauthenticated"
    except InvalidStatus as refusal:  # The host has stalled for all of its time.
        assert refusal.response.status_code == 401  # noqa: PT017


def test_the_node_learns_of_uses_refusals_and_deleted_buckets(closed):
    env = fresh()
    key, refused = closed.key("admin", env), closed.gate.refused
    with closed.http(key) as client:
        client.post("/api/v1/kv/buckets", json={"name": "b"}).raise_for_status()
        assert client.delete("/api/v1/kv/buckets/b!").status_code == 400
        assert client.delete("/api/v1/kv/buckets/b", params={"env": "other"}).status_code == 403
        assert client.delete("/api/v1/kv/buckets/b").status_code == 204

    def records():
        found = closed.ask(wire.AuditRead()).records
        return [each[1:-1] for each in found if each.who == name_of(key)]

    until_sync(records)
    assert records() == [(name_of(key), HOST, "ironflow", 1, "bucket_delete", env, "b")]
    until_sync(lambda: closed.gate.refused > refused)
    access = closed.served.node._core._parts.access

    def was_used():
        access._tell_at = 0.0  # The node looks at its own gate only every few seconds.
        return digest_of(key.encode()) in access.used_ms

    until_sync(was_used)


def test_any_host_is_served_but_no_foreign_page(closed):
    with closed.http(ROOT_KEY) as client:
        get = partial(client.get, "/api/v1/config")
        assert get(headers={"host": "flo.example"}).status_code == 200
        assert get(headers={"origin": "https://other.example"}).status_code == 403


async def test_the_sdk_works_with_its_api_key(closed):
    env = fresh()
    key, reader = [await asyncio.to_thread(closed.key, each, env) for each in ("write", "read")]

    @function(id="greet", triggers=[{"event": "go"}])
    async def greet(ctx):
        return await ctx.step.run("write", lambda: "hello")

    worker = Worker(functions=[greet], server_url=closed.url, api_key=key)
    serving = asyncio.create_task(worker.start())
    await asyncio.to_thread(until_sync, lambda: worker.state == "connected")
    async with ironflow.AsyncIronflowRPC(closed.url, api_key=key, timeout=PATIENCE_S) as rpc:
        (result,) = (await rpc.runs.trigger_sync(v1.TriggerSyncRequest(event="go"))).results
        assert result.status == v1.RunStatus.COMPLETED
    async with ironflow.AsyncIronflowRPC(closed.url, timeout=PATIENCE_S) as rpc:
        with pytest.raises(ironflow.IronflowRPCError, match="needs an API key") as caught:
            await anext(rpc.pubsub.subscribe(v1.SubscribeRequest(pattern="topic:>")))
        assert caught.value.code == "unauthenticated"

    writes, reads = (
        ironflow.IronflowClient(closed.url, api_key=each, timeout=PATIENCE_S)
        for each in (key, reader)
    )
    await asyncio.to_thread(writes.request, "POST", "/api/v1/config/c", body={"a": 1})
    async with aclosing(reads.watch_config("c")) as watch:
        assert (await anext(watch)).data == {"a": 1}
    with pytest.raises(ironflow.IronflowError, match="needs the right write") as caught:
        await asyncio.to_thread(reads.request, "DELETE", "/api/v1/config/c")
    assert (caught.value.status_code, caught.value.code) == (403, "permission_denied")

    await asyncio.to_thread(closed.remove, key)
    with pytest.raises(WorkerAuthError):
        await serving
