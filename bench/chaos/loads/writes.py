"""One writer for each partition, whose responses show when the partition was available."""

import asyncio
import time
from bisect import bisect_left, bisect_right
from contextlib import suppress
from itertools import count, pairwise

from bench.chaos.load import Load, LoadContext
from bench.chaos.result import CheckResult, RoundResult
from bench.chaos.waiting import EXPECTED, eventually
from flo import FloClient
from flo.wire.routing import partition_of

PAUSE_S = 0.1
"""Between two writes of a partition; gaps are no more exact than this."""
_TIMEOUT_MS = 5_000


class WriteLoad(Load):
    """Every run has it."""

    name = "writes"

    def __init__(self, scene: LoadContext) -> None:
        super().__init__(scene)
        self._answered: list[list[float]] = [[] for _ in range(scene.cluster.partitions)]
        """By partition, in seconds since the loads began."""
        self._ended_s = 0.0

    async def work(self) -> None:
        try:
            async with (
                self.scene.cluster.reach.client(_TIMEOUT_MS) as client,
                asyncio.TaskGroup() as group,
            ):
                for partition in range(len(self._answered)):
                    group.create_task(self._write(client, partition))
        finally:
            self._ended_s = self._now_s()

    async def more(self) -> None:
        before = list(map(len, self._answered))

        async def has_grown() -> bool:
            return all(len(each) > was for each, was in zip(self._answered, before, strict=True))

        await eventually("every partition acknowledges a write", has_grown)

    def judge(self, *, has_ended: bool) -> list[CheckResult]:
        rounds = self.scene.rounds.done
        ends_s = [*(each.began_s for each in rounds[1:]), self._ended_s]
        for each, until_s in zip(rounds, ends_s, strict=False):
            measure(each, until_s, self._answered)
        if not has_ended:
            return []
        slowest_s = max((each.recovery_s or 0.0 for each in rounds), default=0.0)
        claim = "After every fault, every partition accepts writes again."
        evidence = f"{len(rounds)} rounds; at most {slowest_s:.1f} s after the fault was healed"
        return [CheckResult(self.name, claim, evidence)]

    async def _write(self, client: FloClient, partition: int) -> None:
        namespace, partitions = client.namespace.encode(), len(self._answered)
        keys = (f"writes-{number}" for number in count())
        key = next(k for k in keys if partition_of(namespace, k.encode(), partitions) == partition)
        while not self.scene.healed.is_set():
            start, is_ok = time.monotonic(), False
            with suppress(*EXPECTED):
                await client.kv.put(key, b"")
                is_ok = True
                self._answered[partition].append(self._now_s())
            self.scene.meter.note(self.name, start, is_ok=is_ok)
            await asyncio.sleep(PAUSE_S)

    def _now_s(self) -> float:
        return time.monotonic() - self.scene.meter.began


def measure(one: RoundResult, until_s: float, answered: list[list[float]]) -> None:
    """Fills in gap and recovery, from the moments at which each partition has answered."""
    gaps_s, firsts_s = [0.0], []
    for moments in answered:
        within = moments[bisect_left(moments, one.began_s) : bisect_right(moments, until_s)]
        gaps_s += (b - a for a, b in pairwise([one.began_s, *within, until_s]))
        if one.healed_s is not None and moments and moments[-1] >= one.healed_s:
            firsts_s.append(moments[bisect_left(moments, one.healed_s)] - one.healed_s)
    one.gap_s = round(max(gaps_s), 2)
    if len(firsts_s) == len(answered):
        one.recovery_s = round(max(firsts_s), 2)
