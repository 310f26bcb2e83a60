"""The part of the load `DurableRunLoad` that deploys hit: orders, with workers of their own."""

import asyncio
import json
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from random import Random

from bench.chaos.histories.deploys import judge_deploys
from bench.chaos.load import LoadContext
from bench.chaos.loads import deploy_app
from bench.chaos.loads.deploy_app import FIRST, order
from bench.chaos.loads.run_calls import RetryingCaller, ScenarioRunner
from bench.chaos.loads.run_workers import WorkerPool
from bench.chaos.loads.stored_runs import ENDS
from bench.chaos.waiting import eventually
from flo import ConflictError, FloClient, RunFailedError, RunInfo

_PLACES = 2
_CUSTOMERS = 4
_PAUSE_S = 0.5
_LOOK_S = 0.1


class DeployLoad:
    """The `WorkerFleet` of a run. `calls` has its callers before `work` begins."""

    def __init__(self, scene: LoadContext, calls: RetryingCaller, rng: Random) -> None:
        self._scene, self._calls, self._rng = scene, calls, rng
        places = [("worker", FIRST)] * _PLACES
        self._workers = WorkerPool(scene, "deploys", rng, [deploy_app.__name__], places)
        self._stories = ScenarioRunner(rng)
        self._ends: dict[str, list[str] | str | None] = {}
        self._is_working = asyncio.Event()
        self._may_start = asyncio.Event()
        self._witness = "", ""
        """Key and id of the order that was begun before the latest deploy."""
        self._deploys = self._blocked = 0

    async def work(self) -> None:
        with self._workers:
            self._is_working.set()
            self._may_start.set()
            async with asyncio.TaskGroup() as group:
                for _ in range(_CUSTOMERS):
                    group.create_task(self._stories.tell(self.order, _PAUSE_S))
                await self._scene.healed.wait()
                await self._stories.close()
            self._workers.check_alive()

    async def order(self, key: str) -> None:
        """The story of one run."""
        await self._may_start.wait()
        run_id = await self._start(key)
        await asyncio.sleep(self._rng.uniform(0, 2 * _PAUSE_S))
        await self._ship(run_id)
        await self._finish(key, run_id)

    async def deploy(self, build: str) -> None:
        await self._is_working.wait()
        self._deploys += 1
        key = f"before-{self._deploys}"
        run_id = await self._start(key)
        self._witness = key, run_id
        await self._status(run_id, "an order's run is waiting", lambda it: it.state == "waiting")
        for place in range(_PLACES):
            await self._workers.replace(place, ("worker", build))
        await self._ship(run_id)
        status = await self._status(
            run_id, "an order's run is replayed by the newly deployed code", lambda it: it.blocked
        )
        self._blocked += bool(status.blocked)

    async def roll_back(self) -> None:
        """The last changed worker stays until the open orders have ended, since some fit only its
        code. No order begins meanwhile."""
        self._may_start.clear()
        for place in range(_PLACES - 1):
            await self._workers.replace(place, ("worker", FIRST))
        key, run_id = self._witness
        await self._status(run_id, "a blocked run continues after the rollback", lambda _: False)
        await self._finish(key, run_id)

        async def have_ended() -> bool:
            return None not in self._ends.values()

        await eventually("all orders finish while workers of both builds are running", have_ended)
        await self._workers.replace(_PLACES - 1, ("worker", FIRST))
        self._may_start.set()

    def judge(self, *, has_ended: bool) -> list[tuple[str, str]]:
        """Claims with their evidence. Raises Violation."""
        if not self._ends:
            return []
        (self._scene.cluster.directory / "deploys-history.json").write_text(json.dumps(self._ends))
        steps = judge_deploys(self._ends, self._workers.said(), has_ended=has_ended)
        if not self._deploys:
            return []
        claim = "No deploy repeats a stored step or causes a compensation, and all runs end."
        evidence = (
            f"{len(self._ends):,} sagas with {steps:,} steps; deploys and rollbacks: "
            f"{self._deploys:,}, seen to block a run: {self._blocked:,}"
        )
        return [(claim, evidence)]

    async def _start(self, key: str) -> str:
        self._ends[key] = None
        return (await self._calls.insist(lambda client: client.start(order, key, key=key))).id

    async def _ship(self, run_id: str) -> None:
        async def send(client: FloClient) -> None:
            with suppress(ConflictError):  # An earlier attempt has ended the run.
                await client.runs.get(run_id).send("ship", None)

        await self._calls.insist(send)

    async def _finish(self, key: str, run_id: str) -> None:
        async def end(client: FloClient) -> list[str] | str:
            try:
                return await client.runs.get(run_id, order).result(timeout="3s")
            except RunFailedError as error:
                return str(error)

        self._ends[key] = await self._calls.wait(end)

    async def _status(self, run_id: str, what: str, holds: Callable[[RunInfo], object]) -> RunInfo:
        """The first one that holds, or has an end. Raises AssertionError."""
        found: list[RunInfo] = []

        async def is_there() -> bool:
            self._workers.check_alive()
            await asyncio.sleep(_LOOK_S)
            found[:] = [await self._calls.insist(partial(_status_of, run_id))]
            return bool(holds(found[0])) or found[0].state in ENDS

        await eventually(what, is_there)
        return found[0]


async def _status_of(run_id: str, client: FloClient) -> RunInfo:
    return await client.runs.get(run_id).status()
