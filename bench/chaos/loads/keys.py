"""Registers and counters, whose every call must fit one order."""

import asyncio
from functools import cache

from bench.chaos.histories.judge import Verdict, judge
from bench.chaos.histories.operations import HistoryRecorder, OpKind, OpOutcome, load
from bench.chaos.load import Load, LoadContext
from bench.chaos.loads.callers import open_callers
from bench.chaos.loads.key_traffic import KeyTraffic
from bench.chaos.result import CheckResult
from bench.chaos.rounds import InconclusiveRun
from bench.chaos.waiting import eventually
from flo.wire.routing import partition_of

HISTORY_FILE = "keys.jsonl"
_MORE_WRITES = 5


class KeyLoad(Load):
    """Gets, puts, conditional puts, deletions and increments, through all nodes and each alone."""

    name = "keys"

    def __init__(self, scene: LoadContext) -> None:
        super().__init__(scene)
        self._traffic = KeyTraffic(self.rng, scene.pace)
        self._history = scene.cluster.directory / HISTORY_FILE
        self._namespace = scene.cluster.reach.namespace.encode()
        scene.rounds.before_fault.append(self._traffic.pacer.rush)

    async def work(self) -> None:
        scene, traffic, recorder = self.scene, self._traffic, HistoryRecorder(self._history)
        try:
            async with open_callers(scene.cluster, scene.meter, self.name) as callers:
                async with asyncio.TaskGroup() as group:
                    group.create_task(traffic.run(callers, recorder))
                    await scene.healed.wait()
                    traffic.close()
                await traffic.read_back(callers, recorder)
        finally:
            recorder.close()

    async def more(self) -> None:
        wanted = self._traffic.writes + _MORE_WRITES

        async def has_grown() -> bool:
            return self._traffic.writes >= wanted

        self._traffic.pacer.wake()
        await eventually("writes of keys succeed", has_grown)

    def judge(self, *, has_ended: bool) -> list[CheckResult]:
        @cache
        def partition(key: str) -> int:
            return partition_of(self._namespace, key.encode(), self.scene.cluster.partitions)

        verdict = judge(load(self._history), partition, ended=has_ended)
        if not has_ended:
            return []
        check_enough(verdict)
        return [CheckResult(self.name, *each) for each in self._claims(verdict)]

    def _claims(self, verdict: Verdict) -> list[tuple[str, str]]:
        answered, refused, unknown = (
            sum(verdict.count(kind, outcome) for kind in OpKind)
            for outcome in (OpOutcome.OK, OpOutcome.FAILED, OpOutcome.UNKNOWN)
        )
        return [
            (
                "Every key is linearizable.",
                (
                    f"{answered:,} completed calls on {verdict.keys:,} keys, "
                    f"{self._traffic.single_reads:,} of them by readers pinned to one node; "
                    f"{unknown:,} writes without a response"
                ),
            ),
            (
                "Versions increase in real-time order across all keys of a partition.",
                f"{self._traffic.writes:,} completed writes",
            ),
            (
                "No increment counts twice, and none that was acknowledged is missing.",
                (
                    f"{verdict.count(OpKind.INCR, OpOutcome.OK):,} acknowledged, "
                    f"{verdict.count(OpKind.INCR, OpOutcome.UNKNOWN):,} without a response"
                ),
            ),
            (
                "Clients see only errors that faults explain, and can use every node afterwards.",
                f"{refused + unknown:,} calls failed with an expected error",
            ),
        ]


def check_enough(verdict: Verdict) -> None:
    """Raises InconclusiveRun unless each kind of call was answered."""
    for kind in OpKind:
        if not verdict.count(kind, OpOutcome.OK):
            raise InconclusiveRun(f"no {kind} succeeded: let the run last longer")
