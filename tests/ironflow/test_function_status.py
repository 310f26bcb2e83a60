"""The status of functions, their topics, freed places, and actors that stay with a worker."""

from concurrent.futures import ThreadPoolExecutor

import pytest
from ironflow.rpc import v1

import flo
from flo.functions._store.event_records import decode_event
from flo.stream_types import StreamReadOptions
from tests.integration.kit import eventually
from tests.ironflow.kit import Poller, call, request

GO = [{"event": "go"}]


@pytest.fixture
async def native(endpoint, env):
    async with flo.FloClient(endpoint, namespace=env) as client:
        yield client


def set_status(http, status, expected=200, function="f"):
    name = f"FUNCTION_STATUS_{status.upper()}"
    return call(http, "UpdateFunctionStatus", expected, id=function, status=name)


@pytest.mark.parametrize("status", ["paused", "archived"])
async def test_only_an_active_function_starts_runs(sdk, http, native, status):
    name, triggers = f"FUNCTION_STATUS_{status.upper()}", [*GO, {"cron": "0 0 29 2 *"}]
    call(http, "RegisterFunction", id="f", triggers=triggers)
    call(http, "RegisterFunction", id="g")
    begun = await sdk.start("go")
    await sdk.run(begun)
    given = request(v1.UpdateFunctionStatusRequest, id="f", status=name)
    assert (await sdk.rpc.functions.update_status(given)).version == 1
    again = call(http, "RegisterFunction", id="f", triggers=triggers, description="changed")
    assert again["function"]["status"] == call(http, "GetFunction", id="f")["status"] == name
    assert [it["id"] for it in call(http, "ListFunctions", status=name)["functions"]] == ["f"]
    assert ((await sdk.emit("go")).run_ids, await native.schedules.list()) == ([], [])
    assert f"is {status}" in call(http, "InvokeFunction", 400, functionId="f")["message"]
    with pytest.raises(flo.ConflictError):
        await native.start("f")
    assert Poller(http, "f").job()["run_id"] == begun
    assert set_status(http, "active")["status"] == "FUNCTION_STATUS_ACTIVE"
    assert (len((await sdk.emit("go")).run_ids), len(await native.schedules.list())) == (1, 1)


def test_a_wrong_status_is_refused(http):
    assert "function not found" in set_status(http, "paused", 404)["message"]
    assert "active, paused, archived" in set_status(http, "unspecified", 400)["message"]


def test_changes_at_once_lose_nothing(http):
    call(http, "RegisterFunction", id="f")
    with ThreadPoolExecutor(5) as pool:
        calls = [pool.submit(call, http, "RegisterFunction", id="f", name=it) for it in "abcd"]
        calls.append(pool.submit(set_status, http, "paused"))
    assert {it.result()["function"]["version"] for it in calls[:4]} == {2, 3, 4, 5}
    found = call(http, "GetFunction", id="f")
    assert (found["version"], found["status"]) == (5, calls[4].result()["status"])


async def test_each_change_of_a_function_is_announced_once(http, native):
    for fields in ({}, {}, {"name": "Nice"}):
        call(http, "RegisterFunction", id="a.b *", **fields)
    for _ in range(2):
        set_status(http, "paused", function="a.b *")
    for _ in range(2):
        call(http, "DeleteFunction", id="a.b *")
    told = []

    async def is_deleted():
        page = await native.stream.read("@topics", StreamReadOptions(count=100))
        told[:] = [decode_event(each.payload) for each in page.records]
        return told and told[-1][0].name.endswith("deleted")

    await eventually("the deletion is announced", is_deleted)
    assert [(event.name, data["version"], data["status"]) for event, data in told] == [
        ("system.function.a.b__.registered", 1, "active"),
        ("system.function.a.b__.updated", 2, "active"),
        ("system.function.a.b__.updated", 2, "paused"),
        ("system.function.a.b__.deleted", 2, "paused"),
    ]


async def test_a_paused_run_releases_its_slot(sdk, http, native):
    rules = {"concurrency": {"limit": 1}, "pauseBehavior": "release"}
    call(http, "RegisterFunction", id="f", triggers=GO, **rules)
    first, second = await sdk.start("go"), await sdk.start("go")
    await sdk.until(second, "waiting_for_capacity")
    await native.runs.get(first).pause()
    poller = Poller(http, "f")
    job = poller.job()
    assert job["run_id"] == second
    assert call(http, "ResumeRun", runId=first)["status"] == "RUN_STATUS_WAITING_FOR_CAPACITY"
    poller.put(job, status="completed")
    assert poller.job()["run_id"] == first


async def test_an_actor_stays_with_its_worker(sdk, http):
    call(http, "RegisterFunction", id="f", triggers=GO, actorKey="data.who")
    own, other = Poller(http, "f"), Poller(http, "f", name="w2")
    await sdk.start("go", {"who": "a"})
    own.put(own.job(), status="completed")
    again, free = await sdk.start("go", {"who": "a"}), await sdk.start("go", {"who": "b"})
    assert (other.job()["run_id"], own.job()["run_id"]) == (free, again)
