"""What the two loads with Ironflow's SDK have in common."""

import asyncio
import time
from abc import abstractmethod
from collections.abc import Awaitable, Callable

from bench.chaos.load import Load, LoadContext
from bench.chaos.loads.stored_runs import has_no_posts
from bench.chaos.result import CheckResult
from tests.chaos.evidence import check_logs
from tests.chaos.ironflow_ledger import Ledger
from tests.chaos.ironflow_traffic import Calls
from tests.histories.ironflow import CLUSTER, Span

LEASE_S = 10


class SdkLoad(Load):
    """The faults of the cluster begin only when `work` calls `_under_faults`."""

    is_long = False

    def __init__(self, scene: LoadContext) -> None:
        super().__init__(scene)
        self._urls = list(scene.cluster.ironflow_urls.values())
        self._ports = list(map(scene.cluster.ironflow_port, scene.cluster.nodes))
        self._ledger = Ledger(scene.cluster.directory)
        self._calls = Calls(self._urls, self.rng)
        self._is_ready = asyncio.Event()
        self._went_on: list[float] = []

    @abstractmethod
    async def _go_on(self) -> None:
        """Returns when further calls have succeeded."""

    @abstractmethod
    def _findings(self) -> dict[str, str]:
        """Judges, and returns the evidence of each claim."""

    async def more(self) -> None:
        await (self._go_on() if self._is_ready.is_set() else self._is_ready.wait())
        self._went_on.append(time.monotonic())

    def judge(self, *, has_ended: bool) -> list[CheckResult]:
        if not has_ended:
            return []
        check_logs(self.scene.cluster.directory)  # With what the nodes said while they stopped.
        found = self._findings()
        self.scene.rounds.check_enough(needs_new_leader=False)
        return [CheckResult(self.name, claim, evidence) for claim, evidence in found.items()]

    async def _under_faults(self, *troubles: Callable[[], Awaitable[None]]) -> None:
        """Returns when the last fault is healed. A long run has these troubles meanwhile."""
        async with asyncio.TaskGroup() as group:
            troubling = [group.create_task(each()) for each in troubles if self.is_long]
            self._is_ready.set()
            await self.scene.healed.wait()
            for each in troubling:
                each.cancel()

    async def _has_posts(self) -> bool:
        return not await has_no_posts(self.scene.cluster)

    def _cluster_faults(self) -> list[Span]:
        """Each ends when this load went on: the wait for other loads excuses nothing."""
        return [
            Span(" and ".join(names), CLUSTER, since, max(at for at in self._went_on if at <= to))
            for names, since, to in self.scene.rounds.spans
        ]
