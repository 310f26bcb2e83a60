"""The SDK's clients at a node: probes, keys, environments, and the errors that answers become."""

import asyncio
from contextlib import suppress

import ironflow
import pytest
from ironflow.rpc import v1
from ironflow.worker import NonRetryableError, SchemaValidationError, Worker, function
from prometheus_client.parser import text_string_to_metric_families

from tests.ironflow.conftest import TIMEOUT_S, BoundClient

SERVICE = "/ironflow.v1.IronflowService"


def test_the_probes_answer_with_any_key_or_none(url, http):
    for key in (None, "ifkey_any"):
        client = ironflow.IronflowClient(url, api_key=key, timeout=TIMEOUT_S)
        assert client.health()["status"] == "ok"
        assert client.capabilities()["auth_required"] is False
    assert http.post(f"{SERVICE}/Health", json={}).json()["status"] == "ok"
    assert client.ready() == {"status": "ready"}
    calls, *_ = text_string_to_metric_families(http.get("/metrics").text)
    assert {"call": "GET /health", "status": "200"} in [each.labels for each in calls.samples]


def test_a_hook_sees_each_error_before_it_is_raised(url, env):
    seen = []

    def hook(error, context):
        seen.append((error.code, context.endpoint, context.status_code))
        raise RuntimeError("a hook that fails")

    with pytest.raises(ironflow.IronflowError) as caught:
        BoundClient(url, env, on_error=hook).request("GET", "/api/v1/config/none")
    assert (caught.value.status_code, caught.value.retryable) == (404, False)
    with (
        ironflow.IronflowRPC(url, timeout=TIMEOUT_S, environment=env, on_error=hook) as rpc,
        pytest.raises(ironflow.IronflowRPCError),
    ):
        rpc.runs.get(v1.GetRunRequest(id="run_none"))
    assert seen == [
        ("not_found", "/api/v1/config/none", 404),
        ("not_found", f"{SERVICE}/GetRun", None),
    ]


def test_environments_do_not_see_each_other(url, env, client):
    other = BoundClient(url, f"{env}-b")
    for path, body, listing, name in (
        ("/api/v1/config/a", {"n": 1}, "config", "configs"),
        ("/api/v1/kv/buckets", {"name": "a"}, "kv/buckets", "buckets"),
        (f"{SERVICE}/RegisterFunction", {"id": "a"}, "functions", "functions"),
        (f"{SERVICE}/InvokeFunction", {"functionId": "a"}, "runs", "runs"),
    ):
        client.request("POST", path, body=body)
        found = [each.request("GET", f"/api/v1/{listing}")[name] for each in (client, other)]
        assert list(map(len, found)) == [1, 0], name


async def test_a_worker_from_variables_and_how_its_runs_end(url, env, http, monkeypatch):
    monkeypatch.setenv("IRONFLOW_SERVER_URL", url)
    monkeypatch.setenv("IRONFLOW_ENV", env)
    attempts = []

    def post(method, body):
        return http.post(f"{SERVICE}/{method}", json=body).json()

    @function(id="ends", triggers=[{"event": "go"}], retry={"max_attempts": 3})
    async def ends(ctx):
        how = ctx.event.data["how"]
        attempts.append(how)
        if how == "cancel":
            await asyncio.to_thread(post, "CancelRun", {"id": ctx.run.id})
            return
        raise {"final": NonRetryableError, "schema": SchemaValidationError}[how]("no use")

    worker = Worker(functions=[ends])
    working = asyncio.create_task(worker.start())
    try:
        async with asyncio.timeout(TIMEOUT_S):
            # A function is listed before its triggers are set, and the worker only after that.
            while not (await asyncio.to_thread(http.get, "/api/v1/workers")).json()["workers"]:
                assert not working.done()
        for how, status in (("final", "failed"), ("schema", "failed"), ("cancel", "cancelled")):
            asked = {"event": "go", "data": {"how": how}, "timeout_ms": TIMEOUT_S * 1000}
            (result,) = (await asyncio.to_thread(post, "TriggerSync", asked))["results"]
            assert result["status"] == status
            assert how == "cancel" or "no use" in result["error"]["message"]
    finally:
        await worker.stop()
        with suppress(asyncio.CancelledError):
            await working
    assert attempts == ["final", "schema", "cancel"]
