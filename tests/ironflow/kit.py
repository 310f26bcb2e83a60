"""Drives functions with the official SDK, and with the plain calls of a polling worker."""

import asyncio
import json
from contextlib import asynccontextmanager

import ironflow
from ironflow.rpc import v1
from ironflow.worker import Worker

from tests.integration.kit import PATIENCE_S, eventually

ENDS = ("completed", "failed", "cancelled")
QUICK = {"initial_delay": "10ms"}
"""A rule of retries for tests that need no pause."""


def plain(message):
    """A reply as JSON, with a status in lower case and the twins of payloads merged."""
    return _plain(json.loads(message.to_json()))


def _plain(fields):
    for name, value in list(fields.items()):
        if name in ("status", "stepType"):
            fields[name] = value.split("_", 2)[2].lower()
        elif name.endswith("Value"):
            fields[name.removesuffix("Value")] = fields.pop(name)
        elif name in ("runs", "steps", "results"):
            fields[name] = list(map(_plain, value))
    return fields


def request(kind, **fields):
    if not isinstance(fields.get("data", {}), dict):
        fields["data_value"] = fields.pop("data")
    return kind.from_json(json.dumps(fields))


async def _patiently(method, given):
    """On a stalled machine a run may start later than the server waits for it."""
    for _ in range(5):
        try:
            return plain(await method(given))
        except ironflow.IronflowError as error:
            if "run not found" not in str(error):
                raise
    return plain(await method(given))


class Official:
    """The SDK's asynchronous client and its workers, in one environment."""

    def __init__(self, url, env):
        self.url = url
        self.env = env
        self.rpc = ironflow.AsyncIronflowRPC(url, timeout=PATIENCE_S, environment=env)

    @asynccontextmanager
    async def worker(self, *functions, **options):
        worker = Worker(functions=functions, server_url=self.url, environment=self.env, **options)
        serving = asyncio.create_task(worker.start())

        async def is_connected():
            return worker.state == "connected" or serving.done()

        await eventually("the worker connects", is_connected)
        try:
            if serving.done():
                await serving
            yield worker
        finally:
            await worker.stop()
            await serving

    async def emit(self, event, data=None, **fields):
        given = request(v1.TriggerRequest, event=event, data={} if data is None else data, **fields)
        return await self.rpc.events.emit(given)

    async def start(self, event, data=None, **fields):
        (run,) = (await self.emit(event, data, **fields)).run_ids
        return run

    async def run(self, run):
        return await _patiently(self.rpc.runs.get, v1.GetRunRequest(id=run))

    async def steps(self, run):
        found = await _patiently(self.rpc.runs.get_steps, v1.GetRunStepsRequest(run_id=run))
        return found.get("steps", [])

    async def until(self, run, *statuses):
        found = {}

        async def has_status():
            found.clear()
            found.update(await self.run(run))
            assert found["status"] in statuses or found["status"] not in ENDS, found
            return found["status"] in statuses

        await eventually(f"the run is {' or '.join(statuses)}", has_status)
        return found

    async def output(self, run):
        return (await self.until(run, "completed")).get("output")

    async def error(self, run):
        return (await self.until(run, "failed"))["error"]

    async def waits(self, run, count=1):
        """Returns when the run has opened so many waits, and the last is open."""

        async def is_open():
            found = [each for each in await self.steps(run) if each["stepType"] != "invoke"]
            return len(found) == count and found[-1]["status"] in ("waiting", "sleeping")

        await eventually("the run waits", is_open)

    async def once(self, function, data=None, **options):
        """Serves one run of a function with the trigger "go" to its end."""
        async with self.worker(function, **options):
            return await self.until(await self.start("go", data), *ENDS)


def call(http, method, status=200, /, **body):
    """Connect with JSON, as the JavaScript SDK speaks it."""
    answer = http.post(f"/ironflow.v1.IronflowService/{method}", json=body)
    assert answer.status_code == status, answer.text
    return answer.json()


class Poller:
    """A worker whose every call the test makes."""

    def __init__(self, http, *functions, name="w1", **fields):
        self._http = http
        self.path = f"/api/v1/workers/{name}"
        http.post(
            f"{self.path}/register", json={"function_ids": functions, **fields}
        ).raise_for_status()

    def take(self):
        for _ in range(4):
            answer = self._http.get(f"{self.path}/jobs", params={"available": 1, "wait": 15})
            if answer.raise_for_status().status_code == 200:
                (job,) = answer.json()["jobs"]
                return job
        raise AssertionError("no job came")

    def put(self, job, suffix="", **body):
        fence = {name: job[name] for name in ("execution_seq", "lease_token")}
        return self._http.put(f"{self.path}/jobs/{job['job_id']}{suffix}", json=fence | body)

    def job(self):
        """Takes and acknowledges one."""
        while self.put(job := self.take(), "/ack").status_code == 409:
            pass  # The machine has stalled for the whole lease.
        return job


def done(job, name, output=None):
    return {
        "id": f"{job['run_id']}:{name}:0",
        "name": name,
        "status": "completed",
        "output": output,
    }
