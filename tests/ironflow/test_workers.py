"""The protocol of polling workers: registration, leases, fences, and reports that are repeated."""

import asyncio
import gzip
import random
import weakref
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest
from ironflow import UpcasterRegistry
from ironflow.worker import function

import flo
from cluster.engine.ironflow.runs import feeds, reports
from cluster.engine.ironflow.runs.workers import REPORT_BYTES_MAX, _WorkerTaskFeedCache
from tests.integration.kit import eventually
from tests.ironflow.kit import Poller, call, done

GO = [{"event": "go"}]


@pytest.fixture
def poller(http):
    call(http, "RegisterFunction", id="f", triggers=GO)
    call(http, "Trigger", event="go")
    return Poller(http, "f")


def names_of(http, job):
    found = call(http, "GetRunSteps", runId=job["run_id"]).get("steps", [])
    assert {each["attempt"] for each in found} <= {1}
    return [each["stepId"].split(":")[1] for each in found]


async def test_a_worker_is_listed_keeps_to_its_seats_and_drains(sdk, client, endpoint, env):
    inside, most, gate = set(), [], asyncio.Event()

    async def handle(ctx):
        inside.add(ctx.run.id)
        most.append(len(inside))
        await gate.wait()
        inside.remove(ctx.run.id)

    served = [function(id=f"f{n}", triggers=GO)(handle) for n in range(6)]
    options = {"worker_id": "w", "max_concurrent_jobs": 2, "labels": {"zone": "a"}, "api_key": "k"}
    async with sdk.worker(*served, **options) as worker:
        runs = (await sdk.emit("go")).run_ids

        async def is_full():
            return len(inside) == 2

        await eventually("two jobs run", is_full)
        (listed,) = client.workers_list()["workers"]
        assert (listed["id"], listed["labels"], listed["max_concurrent"]) == ("w", {"zone": "a"}, 2)
        assert (listed["version"]["sdk"], len(listed["function_ids"])) == ("0.53.0", 6)
        async with flo.FloClient(endpoint, namespace=env) as own:
            assert [each.worker_id for each in (await own.worker.list()).workers] == ["w"]
        draining = asyncio.create_task(worker.drain())
        await asyncio.sleep(0)
        gate.set()
        await draining
    assert [(await sdk.run(each))["status"] for each in runs].count("completed") == 2
    # What the API server had taken for the first worker goes to the next.
    async with sdk.worker(*served, max_concurrent_jobs=2):
        for run in runs:
            await sdk.until(run, "completed")
    assert (max(most), len(most)) == (2, 6)


async def test_upcasters_get_the_version_of_the_event(sdk):
    upcasters = UpcasterRegistry()
    upcasters.register("go", 1, 2, lambda data: {"new": data["old"]})

    @function(id="f", triggers=GO)
    async def echo(ctx):
        return ctx.event.data

    async with sdk.worker(echo, upcasters=upcasters):
        runs = [await sdk.start("go", {"old": "a"}), await sdk.start("go", {"new": "b"}, version=2)]
        assert [await sdk.output(each) for each in runs] == [{"new": "a"}, {"new": "b"}]


def test_an_unknown_worker_is_told_to_register(http):
    Poller(http, "f", name="w10")
    for name in ("w", "w1", "w11"):
        assert http.get(f"/api/v1/workers/{name}/jobs").status_code == 404
        assert http.post(f"/api/v1/workers/{name}/heartbeat", json={}).status_code == 404
    empty = http.get("/api/v1/workers/w10/jobs")
    assert (empty.status_code, "ironflow-poll-wait" in empty.headers) == (204, False)
    assert http.get("/api/v1/workers/w10/jobs?wait=1").headers["ironflow-poll-wait"] == "1"


def test_a_poll_without_a_wait_gets_what_is_ready(http, poller):
    (run,) = call(http, "Trigger", event="go")["runIds"]
    call(http, "GetRun", id=run)
    for _ in range(20):  # On a stalled machine the response may come before the take's.
        if (answer := http.get(f"{poller.path}/jobs?available=5")).status_code == 200:
            break
    assert len(answer.json()["jobs"]) == 2


def test_a_silent_worker_loses_its_job_and_the_next_gets_its_steps(http, poller, monkeypatch):
    first = poller.job()
    steps = [done(first, "a", 1), done(first, "compensate:a")]
    assert poller.put(first, status="progress", steps=steps, step_offset=0).status_code == 200
    with monkeypatch.context() as patched:
        patched.setattr(feeds, "LEASE_MS_MAX", 100)
        for _ in range(3):
            http.post(f"{poller.path}/heartbeat", json={"jobs": [{"job_id": first["job_id"]}]})
    second = (other := Poller(http, "f", name="w2")).job()
    assert (second["run_id"], second["attempt"], second["step_sequence_base"]) == (
        first["run_id"],
        1,
        2,
    )
    assert [each["step_id"] for each in second["completed_steps"]] == [each["id"] for each in steps]
    for late in (
        poller.put(first, "/ack"),
        poller.put(first, status="progress", steps=[done(first, "b")], step_offset=2),
        poller.put(first, status="completed", output="old", step_offset=2),
    ):
        assert (late.status_code, late.json()["error"]) == (409, "STALE_EXECUTION")
    other.put(second, status="completed", output="new")
    assert call(http, "GetRun", id=first["run_id"])["outputValue"] == "new"


@pytest.mark.parametrize("seed", range(3))
def test_reports_that_are_repeated_and_overlap_store_each_step_once(http, poller, seed):
    """The SDK sends steps again, and more of them, when it has had no response."""
    call(http, "RegisterFunction", id="child")
    chance, job = random.Random(seed), poller.job()
    steps, offset = [done(job, f"s{number}", number) for number in range(24)], 0
    child = {
        "type": "invoke_function_async",
        "function_id": "child",
        "step_id": f"{job['run_id']}:child:0",
    }

    def send(end):
        body = (
            {"status": "yielded", "yield": child} if end == len(steps) else {"status": "progress"}
        )
        return poller.put(job, steps=steps[offset:end], step_offset=offset, **body).status_code

    with ThreadPoolExecutor(3) as pool:
        while offset < len(steps):
            ends = [min(len(steps), offset + chance.randint(1, 6)) for _ in range(3)]
            ends = [*ends, max(ends)]
            statuses = dict(zip(ends, pool.map(send, ends), strict=True))
            assert statuses[max(ends)] == 200
            assert set(statuses.values()) <= {200, 409}
            offset = max(ends)
    assert names_of(http, job) == [*[each["name"] for each in steps], "child"]
    Poller(http, "child", name="w2").job()
    assert call(http, "ListRuns", functionId="child")["totalCount"] == 1


def test_a_last_report_is_stored_although_a_checkpoint_has_had_no_answer(http, poller):
    job = poller.job()
    poller.put(job, status="progress", steps=[done(job, "a")], step_offset=0)
    poller.put(job, status="completed", steps=[done(job, "a"), done(job, "b")], step_offset=0)
    assert names_of(http, job) == ["a", "b"]
    assert call(http, "GetRun", id=job["run_id"])["status"] == "RUN_STATUS_COMPLETED"


def test_steps_with_equal_ids_do_not_confuse_later_reports(http, poller):
    job = poller.job()
    poller.put(job, status="progress", steps=[done(job, "a")] * 80, step_offset=0)
    assert poller.put(job, status="progress", steps=[done(job, "b")], step_offset=80).is_success
    assert poller.put(job, status="completed", steps=[done(job, "c")]).is_success
    found = call(http, "GetRunSteps", runId=job["run_id"])["steps"]
    assert [each["attempt"] for each in found] == [80, 1, 1]


def test_a_report_may_be_larger_than_other_bodies(http, poller):
    job = poller.job()
    steps = [done(job, f"s{number}", "x" * 1_000_000) for number in range(9)]
    assert poller.put(job, status="completed", steps=steps).is_success


@pytest.mark.parametrize(
    ("content", "status"), [(b"[" * 101 + b"]" * 101, 400), (None, 413)], ids=["deep", "long"]
)
def test_a_report_that_cannot_be_read_fails_its_run(http, poller, content, status):
    job, headers = poller.job(), {} if content else {"content-encoding": "gzip"}
    content = content or gzip.compress(bytes(REPORT_BYTES_MAX + 1), 1)
    answer = http.put(f"{poller.path}/jobs/{job['job_id']}", content=content, headers=headers)
    assert answer.status_code == status
    assert answer.json()["message"] in call(http, "GetRun", id=job["run_id"])["error"]["message"]


def test_an_overloaded_cluster_has_the_worker_report_again(poller, monkeypatch):
    async def overloaded(*_):
        raise flo.OverloadedError("too many")

    job = poller.job()
    monkeypatch.setattr(reports.StepReportWriter, "write", overloaded)
    assert poller.put(job, status="completed").status_code == 503


@pytest.mark.parametrize(
    ("beats", "lease_s"),
    [([0, 1], 120), ([0, 1, 2], 10), ([0, 5, 10], 20), ([0, 25, 25], 100), ([0, 50, 100], 120)],
)
async def test_a_lease_fits_the_heartbeats(beats, lease_s):
    feed = feeds.WorkerTaskFeed(None, None, b"w")
    feed._loop = SimpleNamespace(time=iter(beats).__next__)
    for _ in beats:
        feed.beat()
    assert feed.lease_ms == 1000 * lease_s


async def test_an_engine_forgets_workers_that_are_gone():
    cache, gateway = _WorkerTaskFeedCache(None), SimpleNamespace(namespace=b"default")
    lasting = cache.use(gateway, b"lasting", 0, is_new=True)
    gone = weakref.ref(cache.use(gateway, b"gone", 1, is_new=True))
    assert cache.use(gateway, b"lasting", 600, is_new=False) is lasting
    assert gone() is not None
    assert cache.use(gateway, b"lasting", 602, is_new=False) is lasting
    assert gone() is None


def test_the_worker_of_a_cancelled_run_hears_of_it(http, poller):
    job = poller.job()
    call(http, "CancelRun", id=job["run_id"])
    assert poller.put(job, status="progress", steps=[done(job, "a")]).status_code == 409


@pytest.mark.parametrize(
    ("body", "words", "status"),
    [
        ({"status": "asleep"}, "progress, completed", "RUNNING"),
        ({"status": "completed", "step_offset": "1"}, "a whole number", "RUNNING"),
        ({"status": "completed", "steps": [1]}, "an object", "FAILED"),
        ({"status": "completed", "steps": [{"id": "other:a:0"}]}, "the id of its run", "FAILED"),
        ({"status": "yielded", "yield": {"type": "dance"}}, "unknown yield type 'dance'", "FAILED"),
        ({"status": "yielded", "yield": {"type": "sleep", "until": "soon"}}, "a time", "FAILED"),
    ],
)
def test_a_wrong_report_is_refused(http, poller, body, words, status):
    job = poller.job()
    if "yield" in body:
        body = {**body, "yield": {**body["yield"], "step_id": f"{job['run_id']}:a:0"}}
    answer = poller.put(job, **body)
    assert (answer.status_code, words in answer.json()["message"]) == (400, True)
    assert call(http, "GetRun", id=job["run_id"])["status"] == f"RUN_STATUS_{status}"


@pytest.mark.parametrize(
    "body", [{}, {"function_ids": "f"}, {"function_ids": [1]}, {"function_ids": ["f"] * 257}]
)
def test_a_wrong_registration_is_refused(http, body):
    assert http.post("/api/v1/workers/w/register", json=body).status_code == 400
