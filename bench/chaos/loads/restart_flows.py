"""Checks in each round of planned restarts that no delivery is stranded."""

import asyncio
import time
from collections.abc import AsyncGenerator
from contextlib import asynccontextmanager

from bench.chaos.histories.explain import Violation
from bench.chaos.loads.queue_accounts import BLOCK_MS
from bench.chaos.loads.stranded import BOUND_S, MessageFlow, through_group, through_queue
from bench.chaos.rounds import FaultRounds
from flo import FloClient

_KINDS = (through_queue, through_group) * 3
_AFTERMATH_S = 2 * BLOCK_MS / 1000
"""For so long after another fault, a node may hold a take of a connection that it has broken."""


class RestartMessageTraffic:
    """Their producers rest in other rounds, where consumers are not connected all the time."""

    def __init__(self, rounds: FaultRounds) -> None:
        self._flows = [MessageFlow(f"flow-{number}") for number in range(len(_KINDS))]
        self._calm_at = 0.0
        self._is_on = False
        self._checked = 0
        self._violation: Violation | None = None
        rounds.before_round.append(self._begin)
        rounds.after_fault.append(self._end)

    @asynccontextmanager
    async def running(self, client: FloClient) -> AsyncGenerator[None]:
        async with asyncio.TaskGroup() as group:
            pairs = zip(_KINDS, self._flows, strict=True)
            tasks = [group.create_task(run(client, flow)) for run, flow in pairs]
            yield
            for task in tasks:
                task.cancel()

    def judge(self) -> list[tuple[str, str]]:
        """Claim and evidence, if there was such a round. Raises Violation."""
        if self._violation is not None:
            raise self._violation
        handled = sum(len(each.handled) for each in self._flows)
        claim = f"After a planned restart, every delivery reaches its handler within {BOUND_S:g} s."
        return (
            [(claim, f"{handled:,} deliveries; rounds: {self._checked}")] if self._checked else []
        )

    async def _begin(self, groups: set[str]) -> None:
        self._is_on = groups == {"restart"} and self._violation is None
        if self._is_on:
            await asyncio.sleep(self._calm_at - time.monotonic())
            for flow in self._flows:
                flow.pending.clear()
                flow.is_on.set()

    async def _end(self) -> None:
        if not self._is_on:
            self._calm_at = time.monotonic() + _AFTERMATH_S
            return
        await asyncio.gather(*map(self._check, self._flows))
        self._checked += 1

    async def _check(self, flow: MessageFlow) -> None:
        try:
            await flow.check()
        except Violation as violation:
            self._violation = violation
        flow.is_on.clear()
