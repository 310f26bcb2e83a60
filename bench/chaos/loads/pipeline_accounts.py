"""The check of a pipeline, which the simulation shares. The first stage appends the number of each
message to a stream, and the second adds each record's number to a counter."""

from collections import Counter
from dataclasses import dataclass, field

from bench.chaos.histories.explain import Violation
from flo.kv import KVOperations
from flo.stream_types import FIRST_ID
from flo.streams import StreamOperations

GROUP = "counting"
_COUNTERS = 8


@dataclass
class Pipeline:
    queue: str
    stream: str
    enqueued: list[int] = field(default_factory=list[int])
    records: list[int] = field(default_factory=list[int])
    counters: dict[str, int] = field(default_factory=dict[str, int])

    def counter_of(self, number: int) -> str:
        return f"{{{number % _COUNTERS}}}{self.stream}"

    async def read(self, kv: KVOperations, streams: StreamOperations) -> bool:
        """Whether nothing is missing. Counters are read first, so that none is ahead of the
        records. Raises FloError."""
        keys = map(self.counter_of, range(_COUNTERS))
        counters = {key: await kv.counter(key) or 0 for key in keys}
        records: list[int] = []
        start = FIRST_ID
        while page := (await streams.read(self.stream, start=start, count=1000)).records:
            records += [each.into(int) for each in page]
            start = page[-1].id.next()
        self.counters, self.records = counters, records
        return set(records) >= set(self.enqueued) and not self._sums() - Counter(counters)

    def check(self) -> None:
        """Raises Violation."""
        if twice := [number for number, times in Counter(self.records).items() if times > 1]:
            raise Violation(f"messages were processed twice: {twice[:10]}")
        if excess := Counter(self.counters) - self._sums():
            raise Violation(f"records were processed twice: counters are too high by {excess}")
        if lost := sorted(set(self.enqueued) - set(self.records)):
            raise Violation(f"messages never reached the stream: {lost[:10]}")
        if missing := self._sums() - Counter(self.counters):
            raise Violation(f"records were not counted: counters are too low by {missing}")

    def _sums(self) -> Counter[str]:
        sums: Counter[str] = Counter()
        for number in self.records:
            sums[self.counter_of(number)] += number
        return sums
