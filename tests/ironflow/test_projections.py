"""Projections with the official SDK's runner, and with the plain calls of a runner."""

import asyncio
import json
from contextlib import contextmanager

import ironflow
import pytest
from ironflow.projection import create_projection
from ironflow.projection._runner import ProjectionRunner
from ironflow.rpc import v1
from protobuf.wkt import Duration

from cluster.engine.ironflow.calls import ApiError
from cluster.engine.ironflow.projections import running
from flo import FloClient
from flo.functions._sourcing import log as _log
from flo.functions._sourcing import projection_leases as leases
from flo.functions._store.event_records import encode_event, new_event
from flo.wire.messages.stream import StreamAppend, StreamItem
from tests.integration.kit import eventually

REST = "/api/v1/projections"


@pytest.fixture(autouse=True)
def quick(monkeypatch):
    monkeypatch.setattr(running, "LOOK_S", 0.02)
    for name in ("standby_retry", "reconnect_base", "poll_min", "flush_interval"):
        monkeypatch.setattr(ProjectionRunner, name, 0.02)


def total(name="total", **options):
    def add(state, event, _context):
        return {"seen": [*state["seen"], event.data["n"]]}

    return create_projection(
        name=name, events=["order.*"], handler=add, initial_state=lambda: {"seen": []}, **options
    )


async def emit(sdk, *numbers, name="order.placed", **data):
    return [(await sdk.emit(name, {"n": n, **data})).event_id for n in numbers][-1]


async def state_after(sdk, event_id, partition="", name="total"):
    async def is_defined():
        found = await sdk.rpc.projections.list(v1.ListProjectionsRequest())
        return name in [each.name for each in found.projections]

    await eventually("the projection is registered", is_defined)
    wait = v1.WaitForEventRequest(event_id=event_id, projection=name, timeout=Duration(seconds=55))
    assert (await sdk.rpc.projections.wait_for_event(wait)).caught_up
    found = await sdk.rpc.projections.get(v1.GetProjectionRequest(name=name, partition=partition))
    return found.state and found.state.to_python()["seen"]


class Plain:
    """A runner whose every call the test makes, as JSON."""

    def __init__(self, http, name="total", **definition):
        self.http, self.name, self.lease = http, name, None
        self("RegisterProjection", **{"events": ["order.*"], **definition})

    def __call__(self, method, status=200, /, **body):
        body = {"name": self.name, "lease": self.lease, **body}
        answer = self.http.post(f"/ironflow.v1.ProjectionService/{method}", json=body)
        assert answer.status_code == status, answer.text
        return answer.json()

    def acquire(self):
        self.lease = self("AcquireProjectionLease").get("lease")
        return self.lease

    def emit(self, *numbers, name="order.placed", **data):
        for n in numbers:
            body = {"name": name, "data": {"n": n, **data}}
            self.http.post("/api/v1/events", json=body).raise_for_status()

    def poll(self, **body):
        return self("PollProjectionEvents", **body)["events"]

    def save(self, event, state, status=200, key=""):
        said = {"lastEventId": event["id"], "lastEventSeq": event["seq"]}
        return self("SaveProjectionState", status, state=state, partitionKey=key, **said)

    def state(self, key=""):
        return self("GetProjection", partition=key).get("state")

    @contextmanager
    def stream(self, **fields):
        body = json.dumps({"name": self.name, "lease": self.lease, **fields}).encode()
        with self.http.stream(
            "POST",
            "/ironflow.v1.ProjectionService/StreamProjectionEvents",
            content=b"\0" + len(body).to_bytes(4) + body,
            headers={"content-type": "application/connect+json"},
        ) as answer:
            yield frames(answer.iter_bytes())


def frames(parts):
    data = b""
    for part in parts:
        data += part
        while len(data) >= (size := 5 + int.from_bytes(data[1:5])):
            yield json.loads(data[5:size])
            data = data[size:]


async def test_a_managed_projection_has_earlier_and_later_events_once(sdk):
    await emit(sdk, 1, 2, 3)
    await emit(sdk, 99, name="user.created")
    async with sdk.worker(projections=[total(batch_size=2)]):
        assert await state_after(sdk, await emit(sdk, 4, name="order.item.added")) == [1, 2, 3, 4]
    last = await emit(sdk, 5)
    status = await sdk.rpc.projections.get_status(v1.GetProjectionStatusRequest(name="total"))
    assert (status.status, status.mode, status.lag) == ("active", "managed", 1)
    async with sdk.worker(projections=[total()]):
        assert await state_after(sdk, last) == [1, 2, 3, 4, 5]
    (info,) = (await sdk.rpc.projections.list(v1.ListProjectionsRequest())).projections
    assert (info.events, info.last_event_seq > status.last_event_seq) == (["order.*"], True)


async def test_the_runner_polls_where_it_cannot_stream(sdk, monkeypatch):
    async def refuse(*_):
        raise ApiError("unimplemented", "as a proxy without streams would say")

    monkeypatch.setattr(running, "_open", refuse)
    async with sdk.worker(projections=[total(batch_size=2)]):
        assert await state_after(sdk, await emit(sdk, 1, 2, 3)) == [1, 2, 3]


async def test_each_partition_has_its_state(sdk, client):
    async with sdk.worker(projections=[total(partition_key="$.data.who")]):
        for n, who in enumerate(["ada", 7, "a/b", "ada", None, 7.0]):
            last = await emit(sdk, n, who=who)
        found = {key: await state_after(sdk, last, key) for key in ("ada", "7", "a/b", "", "x")}
    assert found == {"ada": [0, 3], "7": [1, 5], "a/b": [2], "": [4], "x": None}
    listed = await asyncio.to_thread(client.projections_list_partitions, "total", q="a", limit=2)
    assert listed == {"partitions": ["__global__", "a/b"], "returned": 2}


async def test_an_external_projection_gets_a_failed_event_again(sdk):
    seen = []

    def react(event, _context):
        seen.append(event.data["n"])
        if seen == [1, 2]:
            raise RuntimeError("once")

    mail = create_projection(name="mail", events=["order.placed"], handler=react, batch_size=1)
    async with sdk.worker(projections=[mail]):
        assert await state_after(sdk, await emit(sdk, 1, 2, 3), name="mail") is None
    assert seen == [1, 2, 2, 3]


async def test_a_rebuild_applies_all_events_to_a_fresh_state(sdk, http):
    projections = sdk.rpc.projections
    async with sdk.worker(projections=[total()]), sdk.worker(projections=[total()]):
        await state_after(sdk, await emit(sdk, 1, 2))
        last = await emit(sdk, 0, name="other")
        await projections.pause(v1.PauseProjectionRequest(name="total"))
        job = (await projections.rebuild(v1.RebuildProjectionRequest(name="total"))).job
        assert (job.status, job.total_events, job.events_processed) == ("running", 3, 0)
        assert (await projections.get(v1.GetProjectionRequest(name="total"))).state is None
        await projections.resume(v1.ResumeProjectionRequest(name="total"))
        assert await state_after(sdk, last) == [1, 2]

        async def has_ended():
            found = await projections.get_rebuild_job(v1.GetRebuildJobRequest(name="total"))
            return (found.job.status, found.job.progress) == ("completed", 100)

        await eventually("the rebuild ends", has_ended)
        await projections.rebuild(v1.RebuildProjectionRequest(name="total"))
        assert await state_after(sdk, await emit(sdk, 3)) == [1, 2, 3]


def test_a_rebuild_shows_its_progress_and_can_be_cancelled(http):
    runner = Plain(http)
    runner.emit(1, 2, 3, 4)
    runner.save(runner.poll()[-1], {"old": 4})
    assert runner("RebuildProjection", dryRun=True)["job"]["totalEvents"] == "4"
    late = runner("GetProjection")
    assert late["state"] == {"old": 4}
    http.post(f"{REST}/total/rebuild").raise_for_status()
    runner.save({"id": late["lastEventId"], "seq": late["stateLastEventSeq"]}, {"old": 4}, 409)
    runner.save(runner.poll(batchSize=1)[0], {"new": 1})
    job = http.get(f"{REST}/total/rebuild").json()
    assert (job["status"], job["progress"], job["events_processed"]) == ("running", 25, 1)
    assert http.get(f"{REST}/total/status").json()["status"] == "rebuilding"
    assert http.post(f"{REST}/total/cancel").json() == {"status": "cancelled"}
    assert (runner.state(), runner.poll()) == ({"old": 4}, [])
    assert http.post(f"{REST}/total/cancel").status_code == 412
    runner("RebuildProjection", fromEventId=late["lastEventId"])
    assert [each["data"]["n"] for each in runner.poll()] == [4]


def test_one_runner_has_the_lease_and_a_former_one_saves_nothing(http, monkeypatch):
    first, second = Plain(http), Plain(http)
    first.emit(1, 2)
    assert first.acquire()
    one, two = first.poll()
    assert not second.acquire()
    second.save(one, {}, 409)
    monkeypatch.setattr(leases, "LEASE_MS", 1)
    first("RenewProjectionLease")
    first.save(one, {"by": 1})  # Its time may be over, but nobody has taken it.
    monkeypatch.undo()
    while not second.acquire():
        pass
    assert int(second.lease["epoch"]) > int(first.lease["epoch"])
    first.save(two, {"by": 1}, 409)
    first("RenewProjectionLease", 409)
    first("ReleaseProjectionLease")
    assert second.poll() == [two]
    second("ReleaseProjectionLease")
    assert first.acquire()


def test_a_save_that_lands_before_the_next_stream_ends_the_lease(http):
    """The runner may have loaded its state before that save, and would miss the event."""
    runner = Plain(http)
    runner.emit(1, 2)
    runner.acquire()
    for _ in range(2):  # Without a save the lease continues.
        with runner.stream() as events:
            one = next(events)
    runner.save(one, {"seen": [1]})
    with runner.stream() as events:
        assert next(events)["error"]["code"] == "aborted"
    assert runner.acquire()
    with runner.stream() as events:
        assert next(events)["data"] == {"n": 2}


def test_a_repeated_save_does_nothing_and_a_different_one_ends_the_lease(http):
    runner = Plain(http, partitionKey="$.data.who")
    runner.emit(1, who="ada")
    runner.acquire()
    (event,) = runner.poll()
    for _ in range(2):
        runner.save(event, {"seen": [1]}, key="ada")
    runner.save(event, {"seen": [1, 1]}, 409, key="ada")
    assert runner.state("ada") == {"seen": [1]}


def test_a_runner_without_a_lease_saves_its_partitions_in_any_order(http):
    runner = Plain(http, partitionKey="$.data.who")
    runner.emit(1, who="ada")
    runner.emit(2, who="bob")
    one, two = runner.poll()
    assert one["metadata"] == {"__partition": "ada"}
    runner.save(two, {"n": 2}, key="bob")
    runner.save(one, {"n": 1}, key="ada")
    runner.save(one, {"n": 0}, key="bob")
    assert (runner.state("ada"), runner.state("bob"), runner.poll()) == ({"n": 1}, {"n": 2}, [])
    found = http.get(f"{REST}/total", params={"partition": "ada"}).json()
    assert (found["state"]["state"], found["last_event_seq"]) == ({"n": 1}, int(two["seq"]))
    assert "state" not in http.get(f"{REST}/total").json()
    assert [each["lastEventSeq"] for each in http.get(REST).json()] == [int(two["seq"])]


def test_a_stream_sends_heartbeats_and_ends_with_a_pause(http, monkeypatch):
    monkeypatch.setattr(running, "HEARTBEAT_S", 0)
    runner = Plain(http)
    with runner.stream(acceptHeartbeats=True) as events:
        assert next(events) == {"kind": "PROJECTION_EVENT_KIND_HEARTBEAT"}
        http.post(f"{REST}/total/pause").raise_for_status()
        assert [*events][-1]["error"]["code"] == "aborted"
    runner.emit(1)
    assert runner.poll() == []
    http.post(f"{REST}/total/resume").raise_for_status()
    assert len(runner.poll()) == 1


def test_waits_count_only_the_events_of_the_projection_and_partition(http, rpc):
    runner = Plain(http, partitionKey="$.data.who")
    runner.emit(1, who="ada")
    runner.emit(2, who="bob")
    one, two = runner.poll()

    def wait(seq, **more):
        return http.get(f"{REST}/total/catchup", params={"minSeq": seq, "timeout": 1, **more})

    late = wait(two["seq"]).json()
    assert (late["caughtUp"], late["timedOut"], late["behindByEvents"]) == (False, True, 2)
    runner.save(one, {"n": 1}, key="ada")
    assert wait(two["seq"], partition="ada", timeout=55_000).json()["caughtUp"]
    assert not wait(int(two["seq"]) + 1, partition="ada").json()["caughtUp"]
    items = [{"name": "total", "minSeq": one["seq"]}, {"name": "none", "minSeq": "1"}]
    good, bad = http.post(f"{REST}/catchup/batch", json={"items": items}).json()["results"]
    assert (good["result"]["caughtUp"], "projection not found" in bad["error"]) == (True, True)
    request = v1.WaitProjectionCatchupRequest(name="total", min_seq=int(two["seq"]))
    steps = rpc.projections.wait_catchup_stream(request)
    assert next(iter(steps)).behind_by_events == 1
    runner.save(two, {"n": 2}, key="bob")
    assert [*steps][-1].caught_up
    body = {"eventId": two["id"], "projection": "total"}
    assert http.post(f"{REST}/wait-for-event", json=body).json()["caughtUp"]


async def test_events_that_share_a_sequence_are_each_applied_once(http, endpoint, env, monkeypatch):
    monkeypatch.setattr(_log, "_PER_MS", 2)
    runner = Plain(http)
    async with FloClient(endpoint, namespace=env) as flo:
        gateway = flo.runs._gateway
        events = [new_event("order.placed", n, gateway.now_ms()) for n in range(5)]
        records = tuple(StreamItem(encode_event(each)) for each in events)
        append = StreamAppend(gateway.namespace, b"@events", records)
        await gateway.write(append, gateway.home(b"@events"))
    for n in range(5):
        (event,) = runner.poll(batchSize=1)
        assert event["dataValue"] == n
        runner.save(event, {"n": n})
    assert runner.poll() == []


def test_a_higher_version_begins_anew_and_a_lower_one_changes_nothing(http, client):
    runner = Plain(http)
    runner.emit(1)
    runner.save(runner.poll()[0], {"n": 1})
    Plain(http, events=["order.*", "refund.*"])
    assert runner.state() == {"n": 1}
    Plain(http, version=2)
    Plain(http, version=1)
    assert (runner.state(), runner("GetProjection")["version"]) == (None, "2")
    runner("CancelRebuild", 409)
    for _ in range(2):
        assert client.projections_delete("total") == {"status": "deleted"}
    assert "projection not found" in runner("GetProjection", 404)["message"]


@pytest.mark.parametrize(
    ("method", "body", "said"),
    [
        ("RegisterProjection", {"events": []}, "pass 1 to 256"),
        ("RegisterProjection", {"events": ["a b"]}, "no spaces"),
        ("RegisterProjection", {"events": ["a"], "mode": "x"}, "expected managed or external"),
        ("RegisterProjection", {"events": ["a"], "partitionKey": "$.a[0]"}, "plain path"),
        ("RegisterProjection", {"events": ["a"], "name": ""}, "projection name"),
        ("PollProjectionEvents", {"partition": "ada"}, "omit partition"),
        ("SaveProjectionState", {"lastEventSeq": 2**53}, "beyond the last event"),
        ("SaveProjectionState", {"state": "x" * (512 << 10)}, "Split it"),
        ("AckProjectionEvents", {}, "call SaveProjectionState"),
        ("WaitProjectionCatchupBatch", {"items": [{}] * 17}, "number of items"),
    ],
)
def test_a_mistake_is_named(http, method, body, said):
    assert said in Plain(http)(method, 400, **body)["message"]


def test_another_environment_has_none_of_it(http, url):
    Plain(http)
    with (
        ironflow.IronflowRPC(url, environment="elsewhere") as other,
        pytest.raises(ironflow.IronflowRPCError, match="projection not found"),
    ):
        other.projections.get(v1.GetProjectionRequest(name="total"))
