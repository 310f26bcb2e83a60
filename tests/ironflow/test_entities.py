"""Entity streams, by the official SDK and by JSON as JavaScript's SDK sends it."""

import asyncio
import json
from urllib.parse import quote

import pytest
from ironflow import IronflowError, UpcasterRegistry
from ironflow.agent._memory import _RPCBackend
from ironflow.rpc import v1
from ironflow.worker import NonRetryableError, function

from cluster.engine.ironflow.entities import reads
from tests.ironflow.entities_kit import appending, streams
from tests.ironflow.kit import Poller, call, plain, request


def fill(rpc, count, entity="o1", **fields):
    given = [appending(entity, data={"n": n + 1}, **fields) for n in range(count)]
    return list(map(rpc.streams.append_event, given))


def read(rpc, entity="o1", **fields):
    return rpc.streams.read_stream(v1.ReadStreamRequest(entity_id=entity, **fields))


def versions(rpc, entity="o1", **fields):
    return [each.entity_version for each in read(rpc, entity, **fields).events]


def test_an_append_is_read_back_whole(rpc, env):
    fields = {"data": {"total": 3}, "metadata": {"by": "me"}, "idempotency_key": "k", "version": 2}
    first = rpc.streams.append_event(appending(name="placed", **fields))
    second = rpc.streams.append_event(appending(data=[1]))
    assert (first.entity_version, second.entity_version) == (1, 2)
    assert 0 < first.sequence < second.sequence
    one, two = map(plain, read(rpc).events)
    assert one == {
        "id": first.event_id,
        "name": "placed",
        "data": {"total": 3},
        "metadata": {"by": "me"},
        "idempotencyKey": "k",
        "version": 2,
        "entityId": "o1",
        "entityType": "order",
        "entityVersion": "1",
        "source": "api",
        "environmentId": f"env_{env}",
        "processed": True,
        "timestamp": one["timestamp"],
        "createdAt": one["timestamp"],
    }
    assert (two["data"], two["version"]) == ([1], 1)
    assert plain(rpc.streams.get_info(v1.GetStreamInfoRequest(entity_id="o1"))) == {
        "entityId": "o1",
        "entityType": "order",
        "version": "2",
        "eventCount": "2",
        "createdAt": one["timestamp"],
        "updatedAt": two["timestamp"],
    }


def test_a_stream_of_another_environment_is_not_found(rpc, http):
    fill(rpc, 1)
    http.headers["X-Ironflow-Environment-ID"] += "-other"
    for method in ("GetStreamInfo", "GetEntityHistory", "DeleteStream", "CreateSnapshot"):
        assert streams(http, method, 404, entity_id="o1")["message"] == "stream not found"
    assert streams(http, "ReadStream", entity_id="o1")["events"] == []
    assert http.get("/api/v1/streams").json()["streams"] == []


def test_an_append_at_another_version_is_a_conflict(rpc, http):
    for version in range(2):
        rpc.streams.append_event(appending(expected_version=version))
    with pytest.raises(IronflowError, match=r"version conflict.* at version 2, not 0.* -1"):
        rpc.streams.append_event(v1.AppendEventRequest(entity_id="o1", event_name="a"))
    body = {"entity_id": "o1", "event_name": "a"}
    for wrong in (0, 1, 3):
        refusal = streams(http, "AppendEvent", 409, **body, expected_version=wrong)
        assert (refusal["code"], "version conflict" in refusal["message"]) == ("aborted", True)
    assert streams(http, "AppendEvent", **body, expected_version=-1)["entityVersion"] == "3"
    assert streams(http, "AppendEvent", **body)["entityVersion"] == "4"


async def test_the_memory_of_an_agent_appends_more_than_once(url, env, rpc):
    for number in range(2):
        key = f"run:memory.append:{number}"
        await _RPCBackend(url, None, env).append_event(
            "notes", name="noted", data={}, entity_type="agent", idempotency_key=key
        )
    assert versions(rpc, "notes") == [1, 2]


async def test_a_key_gives_the_first_result(sdk, rpc):
    given = appending(expected_version=0, idempotency_key="k")
    first, *others = await asyncio.gather(*[sdk.rpc.streams.append_event(given) for _ in range(4)])
    fill(rpc, 1)
    assert [*others, rpc.streams.append_event(given)] == [first] * 4
    assert versions(rpc) == [1, 2]
    assert rpc.streams.append_event(appending("o2", idempotency_key="k")) != first


async def test_one_writer_wins_each_version(sdk, rpc):
    async def race(**fields):
        calls = [sdk.rpc.streams.append_event(appending(**fields)) for _ in range(16)]
        return await asyncio.gather(*calls, return_exceptions=True)

    lost = [each for each in await race(expected_version=0) if isinstance(each, IronflowError)]
    assert ["version conflict" in str(each) for each in lost] == [True] * 15
    assert sorted(each.entity_version for each in await race()) == list(range(2, 18))
    assert versions(rpc) == list(range(1, 18))


def test_a_stream_is_read_forwards_and_backwards(rpc):
    fill(rpc, 5)
    assert versions(rpc) == versions(rpc, from_version=1) == [1, 2, 3, 4, 5]
    assert versions(rpc, from_version=2, limit=2, direction="forward") == [2, 3]
    assert versions(rpc, direction="backward") == [5, 4, 3, 2, 1]
    assert versions(rpc, direction="backward", from_version=3, limit=2) == [3, 2]
    assert versions(rpc, direction="backward", from_version=9, limit=1) == [5]
    assert (versions(rpc, from_version=6), read(rpc, limit=1).total_count) == ([], 5)


@pytest.mark.parametrize(
    ("bound", "most"), [("REPLY_BYTES_MAX", 400), ("EVENTS_MAX", 2), ("VALUES_MAX", 2)]
)
def test_a_read_beyond_the_bound_of_a_reply_is_refused(rpc, http, monkeypatch, bound, most):
    monkeypatch.setattr(reads, bound, most)
    fill(rpc, 3)
    assert "read them in parts" in streams(http, "ReadStream", 400, entity_id="o1")["message"]
    assert versions(rpc, from_version=2) == [2, 3]


def test_old_data_is_lifted_by_its_schema_version(rpc):
    rpc.streams.append_event(appending(data={"name": "a"}))
    rpc.streams.append_event(appending(data={"title": "b"}, version=2))
    registry = UpcasterRegistry()
    registry.register("changed", 1, 2, lambda data: {"title": data["name"]})
    found = map(plain, read(rpc).events)
    lifted = [registry.upcast_to_latest(e["name"], e["data"], e["version"]) for e in found]
    assert lifted == [{"title": "a"}, {"title": "b"}]


async def test_an_append_starts_functions_and_ends_waits(sdk, rpc, client):
    @function(id="f", triggers=[{"event": "placed", "expression": "data.n > 0"}])
    async def follow(ctx):
        paid = await ctx.step.wait_for_event("pay", event="paid")

        def refuse():
            raise NonRetryableError(f"no {paid.data['by']}")

        await ctx.step.run("ship", refuse)

    def history():
        return plain(rpc.streams.get_history(v1.GetEntityHistoryRequest(entity_id="o1")))["entries"]

    async with sdk.worker(follow):
        for number in (0, 1):
            rpc.streams.append_event(appending(name="placed", data={"n": number}))
        (run,) = [each["runId"] for entry in history() for each in entry.get("runs", ())]
        await sdk.waits(run)
        rpc.streams.append_event(appending(name="paid", data={"by": "card"}))
        await sdk.error(run)
    (found,) = history()[1]["runs"]
    assert (found["functionId"], found["status"], "endedAt" in found) == ("f", "failed", True)
    steps = [(e["name"], e["stepType"], e["status"], e.get("errorMessage")) for e in found["steps"]]
    assert steps == [
        ("pay", "wait_for_event", "completed", None),
        ("ship", "invoke", "failed", "no card"),
    ]
    assert client.runs_list_streams(run) == {"entity_ids": ["o1"]}


def test_a_job_knows_its_entity_and_a_run_those_that_it_appends_to(rpc, http):
    call(http, "RegisterFunction", id="f", triggers=[{"event": "changed"}])
    fill(rpc, 1)
    job = Poller(http, "f").job()
    entity = [job["event"][f"entity_{name}"] for name in ("id", "type", "version")]
    assert (entity, job["event"]["data"]) == (["o1", "order", 1], {"n": 1})
    http.headers["X-Ironflow-Run-ID"] = job["run_id"]
    streams(http, "AppendEvent", entity_id="a/b", event_name="noted")
    assert http.get(f"/api/v1/runs/{job['run_id']}/streams").json() == {"entity_ids": ["a/b", "o1"]}
    assert read(rpc, "a/b").events[0].run_id == job["run_id"]
    assert http.get("/api/v1/runs/none/streams").status_code == 404


def test_the_history_is_read_whole_or_in_pages(rpc, http):
    fill(rpc, 3, "a/ü")
    flat = http.get(f"/api/v1/streams/{quote('a/ü', safe='')}/history").json()["events"]
    assert [(each["eventName"], each["data"], each["version"]) for each in flat] == [
        ("changed", {"n": n}, n) for n in (1, 2, 3)
    ]

    def page(**fields):
        found = streams(http, "GetEntityHistory", entity_id="a/ü", **fields)
        assert (found["totalEvents"], found["info"]["currentVersion"]) == ("3", "3")
        return [int(each["entityVersion"]) for each in found["entries"]], int(found["nextCursor"])

    assert (page(limit=2), page(limit=2, from_version=3)) == (([1, 2], 3), ([3], 0))
    assert page(limit=2, direction="backward") == ([3, 2], 1)
    assert page(from_timestamp=flat[0]["timestamp"], to_timestamp=flat[2]["timestamp"])[0][2] == 3
    assert page(to_timestamp="2020-01-01T00:00:00Z") == ([], 0)
    assert page(from_timestamp="2080-01-01T00:00:00Z") == ([], 0)


def test_the_newest_snapshot_at_or_below_a_version(rpc, http):
    def get(**fields):
        return plain(rpc.streams.get_snapshot(v1.GetSnapshotRequest(entity_id="o1", **fields)))

    fill(rpc, 5)
    made = {}
    for version in (4, 2, 4):
        fields = {"entity_type": "order", "entity_version": version, "state": {"at": version}}
        given = request(v1.CreateSnapshotRequest, entity_id="o1", **fields)
        made[version] = rpc.streams.create_snapshot(given).snapshot_id
    newest = get()
    assert newest.pop("createdAt")
    assert newest == {
        "snapshotId": made[4],
        "entityId": "o1",
        "entityType": "order",
        "entityVersion": "4",
        "state": {"at": 4},
    }
    assert [get(before_version=each)["state"]["at"] for each in (2, 3, 4, 99)] == [2, 2, 4, 4]
    streams(http, "GetSnapshot", 404, entity_id="o1", before_version=1)


def test_entities_are_listed_by_type_search_and_page(rpc, http):
    def listed(**fields):
        found = rpc.streams.list_streams(v1.ListStreamsRequest(**fields))
        return [each.entity_id for each in found.streams], found.total_count

    for entity, kind in (("o2", "order"), ("U1", "user"), ("o1", "order"), ("o3", "order")):
        fill(rpc, 2, entity, entity_type=kind)
    streams(http, "DeleteStream", entity_id="o3")
    assert listed() == (["U1", "o1", "o2"], 3)
    assert listed(entity_type="order", include_deleted=True, limit=1, offset=1) == (["o2"], 3)
    assert listed(search="u") == (["U1"], 1)
    assert http.get("/api/v1/streams").json()["streams"][0] == {
        "entityId": "U1",
        "entityType": "user",
        "version": 2,
        "eventCount": 2,
        "lastEventAt": streams(http, "GetStreamInfo", entity_id="U1")["updatedAt"],
        "deleted": False,
    }


def test_a_deletion_and_a_purge(rpc, http):
    fill(rpc, 2)
    snapshot = {"entity_id": "o1", "entity_version": 1, "state": {}}
    streams(http, "CreateSnapshot", **snapshot)
    assert streams(http, "DeleteStream", entity_id="o1") == {"entityVersion": "3"}
    assert [each.name for each in read(rpc).events] == ["changed", "changed", "$stream.deleted"]
    streams(http, "GetSnapshot", 404, entity_id="o1")
    assert streams(http, "CreateSnapshot", 400, **snapshot)["code"] == "failed_precondition"
    refusal = streams(http, "AppendEvent", 400, entity_id="o1", event_name="a", expected_version=0)
    assert refusal["code"] == "failed_precondition"
    for _ in range(2):
        assert streams(http, "DeleteStream", entity_id="o1", purge=True) == {"entityVersion": "3"}
    assert versions(rpc) == versions(rpc, direction="backward") == [3]
    info = streams(http, "GetStreamInfo", entity_id="o1")
    assert (info["version"], info["eventCount"], info["deleted"]) == ("3", "1", True)


def test_bad_input_is_named(rpc, http):
    fill(rpc, 1)
    for method, fields, said in (
        ("AppendEvent", {"entity_id": ""}, "entity id of 0 bytes"),
        ("AppendEvent", {"entity_id": "x" * 256}, "entity id of 256 bytes"),
        ("AppendEvent", {"entity_id": "a\0"}, "NUL"),
        ("AppendEvent", {"event_name": ""}, "event name of 0 bytes"),
        ("AppendEvent", {"event_name": "$stream.deleted"}, "reserved for the entity's deletion"),
        ("AppendEvent", {"entity_type": "user"}, "has the type 'order', not 'user'"),
        ("AppendEvent", {"expected_version": -2}, "expected_version of -2"),
        ("AppendEvent", {"metadata": {"a": "x" * 9000}}, "metadata of 9008 bytes"),
        ("ReadStream", {"direction": "up"}, "invalid direction 'up'"),
        ("ReadStream", {"limit": -1}, "limit of -1"),
        ("ListStreams", {"limit": 10_001}, "limit of 10001"),
        ("GetEntityHistory", {"from_version": -1}, "from_version of -1"),
        ("CreateSnapshot", {"entity_version": 2}, "is only at version 1"),
        ("CreateSnapshot", {}, "version of 0"),
        ("CreateSnapshot", {"entity_type": "user"}, "has the type 'order'"),
    ):
        body = {"entity_id": "o1", "event_name": "a"} | fields
        assert said in streams(http, method, 400, **body)["message"]
    body = json.dumps({"entity_id": "\ud800", "event_name": "a"})
    headers = {"content-type": "application/json"}
    path = "/ironflow.v1.EntityStreamService/AppendEvent"
    assert http.post(path, content=body, headers=headers).status_code == 400
    assert versions(rpc) == [1]
