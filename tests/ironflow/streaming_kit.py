"""A streaming worker whose every message the test sends, as JSON."""

import asyncio
import json
from contextlib import asynccontextmanager

import pyqwest

from cluster.engine.ironflow.http.connect import frame
from tests.integration.kit import PATIENCE_S


class Stream:
    def __init__(self):
        self.outbox, self.inbox = asyncio.Queue(), asyncio.Queue()

    def send(self, kind, job=None, **fields):
        fence = {name: job[name] for name in ("jobId", "executionSeq", "leaseToken") if job}
        self.outbox.put_nowait(frame(json.dumps({kind: fence | fields}).encode()))

    def step(self, job, name, output=None):
        self.send("stepCompleted", job, stepId=f"{job['runId']}:{name}:0", output=output)

    async def get(self, kind):
        async with asyncio.timeout(PATIENCE_S):
            message = await self.inbox.get()
        assert kind in message, message
        return message[kind]

    async def job(self):
        self.send("jobAck", job := await self.get("job"))
        return job

    async def requests(self):
        while data := await self.outbox.get():
            yield data

    async def listen(self, answer):
        data = b""
        async for part in answer.content:
            data += bytes(part)
            while len(data) >= (end := 5 + int.from_bytes(data[1:5])):
                message, data = json.loads(data[5:end]), data[end:]
                self.inbox.put_nowait(message or {"end": True})


@asynccontextmanager
async def open_stream(url, env, name="w", **fields):
    """Registers the worker for the function "f", unless `name` is empty."""
    headers = {"content-type": "application/connect+json", "x-ironflow-environment": env}
    stream = Stream()
    if name:
        stream.send("register", workerId=name, functionIds=["f"], **fields)
    async with (
        pyqwest.HTTPTransport(http_version=pyqwest.HTTPVersion.HTTP2) as transport,
        pyqwest.Client(transport).stream(
            "POST", f"{url}/ironflow.v1.WorkerService/Connect", headers, stream.requests()
        ) as answer,
    ):
        listening = asyncio.create_task(stream.listen(answer))
        try:
            if name:
                assert (await stream.get("registered"))["workerId"] == name
            yield stream
        finally:
            listening.cancel()
            await asyncio.wait([listening])
