"""Workers that are killed and paused, between a queue, a stream and counters."""

import asyncio
import json
from contextlib import suppress
from dataclasses import asdict

from bench.chaos.load import Load, LoadContext
from bench.chaos.loads import pipeline_app
from bench.chaos.loads.callers import LoadClient, open_callers
from bench.chaos.loads.pipeline_accounts import GROUP, Pipeline
from bench.chaos.loads.run_workers import WorkerPool
from bench.chaos.loads.tags import tags_of
from bench.chaos.result import CheckResult
from bench.chaos.rounds import InconclusiveRun
from bench.chaos.waiting import eventually
from flo import FloClient

HISTORY_FILE = "pipeline.json"
_MESSAGES_PER_S = 30
_ATTEMPTS = 255


class PipelineLoad(Load):
    name = "pipeline"

    def __init__(self, scene: LoadContext) -> None:
        super().__init__(scene)
        tags = tags_of(scene.cluster, self.name)
        self._pipeline = pipeline = Pipeline(f"{tags[0]}queue", f"{tags[-1]}stream")
        command = [pipeline_app.__name__, pipeline.queue, pipeline.stream]
        self._workers = WorkerPool(scene, self.name, self.rng, command)

    async def work(self) -> None:
        async with open_callers(self.scene.cluster, self.scene.meter, self.name) as (caller, *_):
            await caller.insist(self._configure)
            with self._workers:
                async with asyncio.TaskGroup() as group:
                    faults = group.create_task(self._workers.hurt())
                    await self._produce(caller)
                    faults.cancel()
                with suppress(AssertionError):  # The judge tells what has not come.
                    await eventually("all is counted", lambda: caller.insist(self._is_done))
                self._workers.check_alive()

    async def more(self) -> None:
        before = len(self._pipeline.enqueued)

        async def has_grown() -> bool:
            return len(self._pipeline.enqueued) > before

        await eventually("a message enters the pipeline", has_grown)

    def judge(self, *, has_ended: bool) -> list[CheckResult]:
        (self.scene.cluster.directory / HISTORY_FILE).write_text(json.dumps(asdict(self._pipeline)))
        if not has_ended:
            return []
        self._pipeline.check()
        if not self._pipeline.records:
            raise InconclusiveRun("no message has passed the pipeline")
        evidence = (
            f"{len(self._pipeline.records)} messages; {len(self._workers.said())} messages and "
            f"records delivered again; {self._workers}"
        )
        claim = "Each message reached the stream and its counter exactly once."
        return [CheckResult(self.name, claim, evidence)]

    async def _configure(self, client: FloClient) -> None:
        queue, stream, ms = self._pipeline.queue, self._pipeline.stream, pipeline_app.LEASE_MS
        await client.queue.configure(queue, max_attempts=_ATTEMPTS, max_backoff="1s")
        await client.stream.group_create(stream, GROUP)
        await client.stream.group_configure(
            stream, GROUP, ack_timeout=f"{ms}ms", max_deliver=_ATTEMPTS, max_backoff="1s"
        )

    async def _produce(self, caller: LoadClient) -> None:
        while not self.scene.healed.is_set():
            ended = await caller.ended(caller.client.queue.enqueue(self._pipeline.queue, b"job"))
            if ended.answer is not None:
                self._pipeline.enqueued.append(int(ended.answer))
            await asyncio.sleep(self.rng.expovariate(_MESSAGES_PER_S * self.scene.pace))

    async def _is_done(self, client: FloClient) -> bool:
        """What is still unacknowledged could be processed again."""
        queue = await client.queue.info(self._pipeline.queue)
        pending = await client.stream.group_pending(self._pipeline.stream, GROUP)
        is_complete = await self._pipeline.read(client.kv, client.stream)
        return is_complete and not (queue.ready or queue.leased or queue.delayed or pending)
