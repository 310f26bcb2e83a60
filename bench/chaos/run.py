"""One run: loads, faults from a seed, an end with everything healed, and the verdict."""

import asyncio
import time
import traceback
from collections.abc import Coroutine, Iterator, Sequence
from contextlib import contextmanager

from bench.chaos.cluster_under_test import ClusterUnderTest
from bench.chaos.deploy_faults import DEPLOY_FAULTS
from bench.chaos.faults import FaultHadNoEffect
from bench.chaos.histories import liveness
from bench.chaos.histories.explain import Violation
from bench.chaos.histories.linearizable import SearchLimitExceeded
from bench.chaos.load import Load, LoadContext
from bench.chaos.loads.writes import WriteLoad
from bench.chaos.result import ChaosResult, CheckResult, CheckStatus, verdict_of
from bench.chaos.rounds import ChaosSettings, InconclusiveRun, Say, run_faults
from flo import FloError

CLUSTER = "cluster"
STATE_FILE = "state.txt"
_PROVE_NOTHING = (FaultHadNoEffect, InconclusiveRun, SearchLimitExceeded)
_FINDINGS = (Violation, AssertionError, FloError)


class ChaosRun:
    """`go` fills in the result. Setting `scene.rounds.is_over` makes the present fault the last."""

    def __init__(
        self,
        cluster: ClusterUnderTest,
        loads: Sequence[type[Load]],
        settings: ChaosSettings,
        result: ChaosResult,
    ) -> None:
        self.scene = LoadContext(cluster, settings.seed, pace=min(1.0, 2 / max(1, len(loads))))
        self.scene.has_deploys = not DEPLOY_FAULTS.keys().isdisjoint(settings.names)
        self.result = result
        self._kinds: list[type[Load]] = [WriteLoad, *loads]
        self._settings = settings
        self._loads: list[Load] = []
        self._ended: set[Load] = set()

    async def go(self, say: Say) -> ChaosResult:
        """Raises only if the cluster cannot be started or reached."""
        cluster, checks, meter = self.scene.cluster, self.result.checks, self.scene.meter
        async with cluster:
            meter.began = self.scene.rounds.began = time.monotonic()
            self._loads = [kind(self.scene) for kind in self._kinds]
            await self._work(say)
            if not checks:
                with self._noting(CLUSTER, "The replicas are equal, and no node has failed."):
                    checks += await cluster.check()
            # Always: the judges speak only when the nodes have stopped.
            (cluster.directory / STATE_FILE).write_text(await cluster.describe())
        say("checking the histories")
        await asyncio.to_thread(self._judge)
        self.result.seconds = round(time.monotonic() - meter.began, 1)
        self.result.rounds = self.scene.rounds.done
        self.result.verdict = verdict_of(checks)
        self.result.left_out = self.result.left_out | self._unreached()
        return self.result

    def _unreached(self) -> dict[str, str]:
        met = {group for each in self.result.rounds for group in each.groups}
        groups = map(self._settings.group_of, self._settings.names)
        return {
            each: "the run ended before reaching this fault group"
            for each in groups
            if each not in met
        }

    @property
    def total(self) -> int:
        """Calls that have succeeded."""
        return self.scene.meter.total

    async def more(self) -> None:
        """Returns when further calls of every load have succeeded."""
        async with asyncio.TaskGroup() as group:
            for load in self._loads:
                group.create_task(load.more())

    async def _work(self, say: Say) -> None:
        """The first failure ends it, as the faults must not continue without clients."""
        parts = [(CLUSTER, "The cluster recovers after every fault.", self._hurt(say))]
        parts += [
            (load.name, "Clients see only errors that faults explain.", self._work_on(load))
            for load in self._loads
        ]
        tasks = [asyncio.create_task(self._guarded(*each)) for each in parts]
        try:
            for task in asyncio.as_completed(tasks):
                await task
                if self.result.checks:
                    break
        finally:
            for each in tasks:
                each.cancel()
            await asyncio.wait(tasks)
            self.result.timeline = self.result.timeline or self.scene.meter.seconds()

    async def _hurt(self, say: Say) -> None:
        await self.more()
        await run_faults(self.scene.cluster, self, self._settings, self.scene.rounds, say)
        self.result.timeline = self.scene.meter.seconds()
        say("all faults are healed: reading everything back")
        self.scene.healed.set()

    async def _work_on(self, load: Load) -> None:
        await load.work()
        self._ended.add(load)

    async def _guarded(self, subject: str, claim: str, work: Coroutine[None, None, None]) -> None:
        with self._noting(subject, claim):
            await work

    def _judge(self) -> None:
        checks = self.result.checks
        for load in self._loads:
            with self._noting(load.name, "The responses to clients are consistent."):
                checks += load.judge(has_ended=load in self._ended)
        checks += liveness.checks(CLUSTER, self.scene.rounds.done)
        if self.scene.healed.is_set():
            with self._noting(CLUSTER, "The injected faults took effect."):
                checks += self.scene.rounds.checks()

    @contextmanager
    def _noting(self, subject: str, claim: str) -> Iterator[None]:
        """Turns what the block raises into checks, so that a report is written in any case."""
        try:
            yield
        except Exception as error:
            for cause in _causes(error):
                self.result.checks.append(CheckResult(subject, claim, "", *_meaning(cause)))


def _causes(error: BaseException) -> Iterator[BaseException]:
    if isinstance(error, BaseExceptionGroup):
        for each in error.exceptions:
            yield from _causes(each)
    else:
        yield error


def _meaning(error: BaseException) -> tuple[CheckStatus, str]:
    if isinstance(error, _PROVE_NOTHING):
        return CheckStatus.INCONCLUSIVE, str(error)
    if isinstance(error, Violation | AssertionError) and str(error):
        return CheckStatus.FAILED, str(error)
    status = CheckStatus.FAILED if isinstance(error, _FINDINGS) else CheckStatus.INCONCLUSIVE
    return status, "".join(traceback.format_exception(error))
