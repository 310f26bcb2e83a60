"""Workers that speak as the versions of @ironflow/node do."""

import pytest

from cluster.engine.ironflow.runs import feeds
from cluster.engine.ironflow.runs.definitions import TAKE_LEASE_MS
from tests.ironflow.kit import Poller, call, done
from tests.ironflow.streaming_kit import open_stream

OLD, NEW = ({"sdk": sdk, "runtime": "node-v22.0.0"} for sdk in ("0.22.5", "0.29.0"))
LATER = {"sdk": "0.40.0", "runtime": "node-v22.0.0"}
PYTHON = {"sdk": "0.53.0", "runtime": "python-3.11.2"}
both_versions = pytest.mark.parametrize("version", [OLD, NEW], ids=["0.22", "0.29"])


@pytest.fixture(autouse=True)
def functions(http):
    retry = {"maxAttempts": 2, "initialDelayMs": 1}
    call(http, "RegisterFunction", id="f", triggers=[{"event": "go"}], retry=retry)
    call(http, "RegisterFunction", id="child")


class OldPoller(Poller):
    """Up to 0.23: it reads one bare job, and returns only its id."""

    def __init__(self, http, name="old", version=OLD):
        super().__init__(http, "f", name=name, version=version)

    def job(self):
        answer = self._http.get(f"{self.path}/jobs", params={"wait": 25})
        assert answer.status_code == 200
        return answer.json()

    def put(self, job, **body):
        return self._http.put(f"{self.path}/jobs/{job['job_id']}", json=body)


def yields(worker, job, kind, **fields):
    given = {"step_id": f"{job['run_id']}:{kind}:0", "type": kind, **fields}
    worker.put(job, status="yielded", **{"yield": given}).raise_for_status()


async def error_after_polls(sdk, http, worker, run):
    while (await sdk.run(run))["status"] != "failed":
        assert http.get(f"{worker.path}/jobs", params={"available": 1}).status_code == 204
    return await sdk.error(run)


@pytest.mark.parametrize(
    ("kind", "child", "ms", "cause"),
    [
        ("invoke_function", "child", 60_000, "declined"),
        ("invoke_function", "child", 1, "timed out"),
        ("invoke_function", "unknown", 60_000, "not found"),
        ("invoke_function_async", "unknown", 0, "not found"),
    ],
)
async def test_a_failed_invoke_fails_the_run_and_a_resume_invokes_again(
    sdk, http, kind, child, ms, cause
):
    worker, run = Poller(http, "f", version=NEW), await sdk.start("go")
    job = worker.job()
    worker.put(job, status="progress", steps=[done(job, "a")], step_offset=0).raise_for_status()
    yields(worker, job, kind, function_id=child, invoke_timeout_ms=ms)
    if cause == "declined":
        other = Poller(http, "child", name="w2")
        other.put(other.job(), status="failed", error={"message": cause}).raise_for_status()
    error = await error_after_polls(sdk, http, worker, run)
    assert error["code"] == "INVOKE_FAILED"
    assert all(each in error["message"] for each in (child, cause, "push mode"))
    call(http, "ResumeRun", runId=run)
    assert [each["name"] for each in worker.job()["completed_steps"]] == ["a"]


async def test_a_later_worker_gets_its_failed_invoke(sdk, http):
    worker = Poller(http, "f", version=LATER)
    await sdk.start("go")
    yields(worker, worker.job(), "invoke_function", function_id="child")
    other = Poller(http, "child", name="w2")
    other.put(other.job(), status="failed", error={"message": "declined"}).raise_for_status()
    (step,) = worker.job()["completed_steps"]
    assert step["status"] == "failed"
    assert "declined" in str(step["error"])


async def test_a_later_streaming_worker_is_kept_only_from_plain_event_data(sdk, url, env):
    async with open_stream(url, env, version=LATER) as stream:
        await sdk.start("go")
        stream.step(job := await stream.job(), "a", "text")
        stream.send("jobFailed", job, error={"message": "later", "retryable": True})
        assert (await stream.job())["completedSteps"][0]["outputValue"] == "text"
        assert "the event's data" in (await sdk.error(await sdk.start("go", [1])))["message"]


@pytest.mark.parametrize("sdk_version", ["0.8.0", "0.23.0"])
async def test_an_old_worker_sleeps_retries_and_uses_up_its_attempts(sdk, http, sdk_version):
    worker, run = OldPoller(http, version=OLD | {"sdk": sdk_version}), await sdk.start("go")
    yields(worker, worker.job(), "sleep", until="2020-01-01T00:00:00Z")
    for attempt, names in ((1, ["sleep"]), (2, ["sleep", "a1"])):
        job = worker.job()
        assert (job["attempt"], [each["name"] for each in job["completed_steps"]]) == (
            attempt,
            names,
        )
        error = {"message": f"try {attempt}", "retryable": True}
        for _ in range(2):  # The second is a repetition.
            worker.put(job, status="failed", error=error, steps=[done(job, f"a{attempt}")])
    assert (await sdk.error(run))["message"] == "try 2"
    assert len(await sdk.steps(run)) == 3


async def test_a_stale_report_without_a_token_changes_nothing(sdk, http):
    first, run = OldPoller(http), await sdk.start("go")
    stale = first.job()
    call(http, "CancelRun", id=run)
    call(http, "ResumeRun", runId=run)
    second = OldPoller(http, "second")
    job = second.job()
    answer = first.put(stale, status="completed", output={"by": 1}, steps=[done(stale, "a")])
    assert answer.status_code == 409
    second.put(job, status="completed", output={"by": 2}, steps=[]).raise_for_status()
    assert (await sdk.output(run), await sdk.steps(run)) == ({"by": 2}, [])


async def test_the_poll_and_the_heartbeats_of_an_old_worker_extend_its_lease(
    sdk, http, monkeypatch
):
    renewed, touch = [], feeds.touch

    async def watched(gateway, *arguments, ms, release):
        lost = await touch(gateway, *arguments, ms=ms, release=release)
        if gateway.namespace == sdk.env.encode():
            renewed.append(ms > TAKE_LEASE_MS and not (lost or release))
        return lost

    monkeypatch.setattr(feeds, "touch", watched)
    worker = OldPoller(http)
    await sdk.start("go")
    jobs = [{"job_id": worker.job()["job_id"]}]
    http.post(f"{worker.path}/heartbeat", json={"jobs": jobs}).raise_for_status()
    assert renewed == [True, True]


def test_a_polling_worker_needs_no_function(http):
    worker = Poller(http, version=NEW)
    assert http.get(f"{worker.path}/jobs").status_code == 204
    http.post(f"{worker.path}/heartbeat", json={}).raise_for_status()
    assert http.get("/api/v1/workers").json()["workers"][0]["function_ids"] == []


async def test_a_streaming_worker_needs_no_function_if_it_runs_projections(url, env):
    async with open_stream(url, env, "") as stream:
        stream.send("register", workerId="w", version=PYTHON)
        await stream.get("registered")
    async with open_stream(url, env, "") as stream:
        stream.send("register", workerId="w2", version=NEW)
        assert "use createWorker" in (await stream.get("error"))["message"]


def send(stream, version, kind, job, **fields):
    if version is OLD:
        stream.send(kind, jobId=job["jobId"], **fields)
    else:
        stream.send(kind, job, **fields)


@both_versions
async def test_only_the_run_that_a_streaming_worker_drops_fails(sdk, url, env, version):
    async with open_stream(url, env, version=version) as stream:
        jobs = []
        for _ in range(2):
            await sdk.start("go")
            jobs.append(await stream.get("job"))
            send(stream, version, "jobAck", jobs[-1])
        dropped, kept = jobs
        stream.send("heartbeat", jobs=[{"jobId": kept["jobId"]}])
        error = await sdk.error(dropped["runId"])
        assert (error["code"], "createWorker" in error["message"]) == (
            "UNSUPPORTED_BY_WORKER",
            True,
        )
        send(stream, version, "jobCompleted", kept, output={"a": 1})
        assert await sdk.output(kept["runId"]) == {"a": 1}
        assert stream.inbox.empty()


@both_versions
async def test_a_failed_saga_of_a_streaming_worker_shows_all_steps(sdk, url, env, version):
    async with open_stream(url, env, version=version) as stream:
        run, job = await sdk.start("go"), await stream.get("job")
        ran = [("a", "invoke", "completed"), ("b", "invoke", "failed")]
        ran.append(("compensate:a", "compensate", "completed"))
        steps = [{"id": f"{run}:{n}:0", "name": n, "type": t, "status": s} for n, t, s in ran]
        send(stream, version, "jobFailed", job, error={"message": "declined"}, steps=steps)
        assert (await sdk.error(run))["message"] == "declined"
    assert [(each["stepType"], each["status"]) for each in await sdk.steps(run)] == [
        each[1:] for each in ran
    ]


async def test_a_new_stream_keeps_the_job_of_a_worker_that_streams_no_steps(sdk, url, env):
    async with open_stream(url, env, version=NEW) as stream:
        await sdk.start("go")
        job = await stream.job()
    async with open_stream(url, env, version=NEW) as stream:
        stream.send("heartbeat", jobs=[{"jobId": job["jobId"]}])
        stream.send("jobFailed", job, error={"message": "later", "retryable": True})
        assert (await stream.get("job"))["attempt"] == 2


async def test_a_streaming_worker_gets_no_job_with_a_value_that_it_would_lose(sdk, http, url, env):
    poller, replayed = Poller(http, "f"), await sdk.start("go")
    job, error = poller.job(), {"message": "later", "retryable": True}
    poller.put(job, status="failed", error=error, steps=[done(job, "a", "text")]).raise_for_status()
    async with open_stream(url, env, version=NEW) as stream:
        assert "the output of 'a' is not a JSON object" in (await sdk.error(replayed))["message"]
        assert "createWorker" in (await sdk.error(await sdk.start("go", [1])))["message"]
        assert stream.inbox.empty()


async def test_a_wait_may_give_null_at_its_timeout(sdk, http):
    worker, run = Poller(http, "f"), await sdk.start("go")
    wanted = {"event": "paid", "timeout": "1ms", "on_timeout": "return-null"}
    yields(worker, worker.job(), "wait_for_event", event_filter=wanted)
    step = {"step_id": f"{run}:wait_for_event:0", "name": "paid", "status": "completed"}
    job = worker.job()
    assert job["completed_steps"] == [step | {"output": None}]
    worker.put(job, status="failed", error={"retryable": True}).raise_for_status()
    job = worker.job()
    assert job["completed_steps"] == [step | {"output": None}]
    worker.put(job, status="completed", output="went on").raise_for_status()
    assert await sdk.output(run) == "went on"
    assert [each["status"] for each in await sdk.steps(run)] == ["completed"]


async def test_an_unknown_on_timeout_fails_the_run(sdk, http):
    worker, run = Poller(http, "f"), await sdk.start("go")
    wanted = {"event": "paid", "on_timeout": "skip"}
    given = {"step_id": f"{run}:w:0", "type": "wait_for_event", "event_filter": wanted}
    assert worker.put(worker.job(), status="yielded", **{"yield": given}).status_code == 400
    assert "invalid on_timeout 'skip'" in (await sdk.error(run))["message"]


async def test_a_streamed_wait_may_give_null_too(sdk, url, env):
    async with open_stream(url, env, version=LATER) as stream:
        run, job = await sdk.start("go"), await stream.job()
        wait = {"eventName": "paid", "timeout": "2020-01-01T00:00:00Z", "onTimeout": "return-null"}
        stream.send("stepYielded", job, stepId=f"{run}:w:0", waitEvent=wait)
        (step,) = (await stream.job())["completedSteps"]
    assert (step["stepId"], step["status"], step["outputValue"]) == (
        f"{run}:w:0",
        "completed",
        None,
    )
