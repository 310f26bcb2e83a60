"""Queues, streams, groups and workers: everything that their clients were told must add up."""

from collections import Counter
from collections.abc import Callable
from itertools import count

from bench.chaos.histories.deliveries import DeliveryCheckCounts
from bench.chaos.histories.timing import ClockAssumptions
from bench.chaos.load import Load, LoadContext
from bench.chaos.loads.callers import open_callers
from bench.chaos.loads.queue_accounts import KINDS, DeliveryTarget, QueueTarget, StreamTarget
from bench.chaos.loads.queue_load import QueueTraffic
from bench.chaos.loads.queue_verdict import (
    FinalStreamContents,
    collect,
    judge_traffic,
    reading,
    store,
    timing_of,
)
from bench.chaos.loads.restart_flows import RestartMessageTraffic
from bench.chaos.loads.worker_load import WorkerLoad, working
from bench.chaos.result import CheckResult
from bench.chaos.rounds import InconclusiveRun
from flo.wire.routing import partition_of, stream_home

HISTORY_FILE = "queues.jsonl"
_QUEUES_MAX = 4
_ADDS_PER_S = 24
"""At the full pace. Each makes three or four further calls of consumers and readers."""
_WORKED_PER_S = 5
"""At the full pace, for the queue and for the stream of the workers."""


class QueueLoad(Load):
    """Every client adds, takes, acknowledges, gives back, and lets leases run out."""

    name = "queues"

    def __init__(self, scene: LoadContext) -> None:
        super().__init__(scene)
        targets = targets_in(scene.cluster.reach.namespace, scene.cluster.partitions)
        self.traffic = QueueTraffic(targets, self.rng)
        self.evidence: dict[str, DeliveryCheckCounts] = {}
        """By target, once it is judged."""
        self._worked = (WorkerLoad("worked-queue", self.rng), WorkerLoad("worked-stream", self.rng))
        self._flows = RestartMessageTraffic(scene.rounds)
        self._logs: list[FinalStreamContents] | None = None
        scene.rounds.before_fault.append(self.traffic.rush)

    async def work(self) -> None:
        scene, traffic = self.scene, self.traffic
        async with (
            open_callers(scene.cluster, scene.meter, self.name) as callers,
            reading(callers[0].client, traffic.readers),
        ):
            patient, _, *singles = callers
            pause_s = len(callers) * len(traffic.accounts) / (_ADDS_PER_S * scene.pace)
            async with (
                working(patient, *self._worked, 1 / (_WORKED_PER_S * scene.pace)),
                traffic.running(callers, pause_s),
                self._flows.running(patient.client),
            ):
                await scene.healed.wait()
            self._logs = await collect(traffic, [patient, *singles])

    async def more(self) -> None:
        await self.traffic.more()

    def judge(self, *, has_ended: bool) -> list[CheckResult]:
        cluster, accounts = self.scene.cluster, self.traffic.accounts
        timing = timing_of(accounts, cluster.clocks, is_local=cluster.is_local)
        store(cluster.directory / HISTORY_FILE, accounts, timing)
        self.evidence = judge_traffic(self.traffic, self._logs if has_ended else None, timing)
        for each in self._worked:
            each.judge(has_ended=has_ended)
        of_restarts = self._flows.judge()
        if not has_ended:
            return []
        counts = sum((account.counts for account in accounts), Counter[str]())
        evidence = DeliveryCheckCounts(*map(sum, zip(*self.evidence.values(), strict=True)))
        check_enough(counts, evidence, timing)
        if not all(each.certain for each in self._worked):
            raise InconclusiveRun("the workers received no messages: let the run last longer")
        claims = [*_of_deliveries(counts, evidence, timing), self._of_logs(), self._of_workers()]
        return [CheckResult(self.name, *each) for each in (*claims, *of_restarts)]

    def _of_logs(self) -> tuple[str, str]:
        logs = self._logs or []
        records = sum(len(log.records) for log in logs)
        followed = sum(len(seen) for log in logs for _, seen in log.read)
        return (
            "Streams hold each record once and in order, and their readers miss none.",
            f"{records:,} records; {len(self.traffic.readers)} readers followed {followed:,}",
        )

    def _of_workers(self) -> tuple[str, str]:
        handled = sum(len(each.handled) for each in self._worked)
        again = sum(each.handled.total() for each in self._worked) - handled
        return (
            "Workers handle exactly the messages that were sent, and leave no dead letter.",
            f"{handled:,} messages and records; {again:,} were handled again",
        )


def _of_deliveries(
    counts: Counter[str], evidence: DeliveryCheckCounts, timing: ClockAssumptions
) -> list[tuple[str, str]]:
    return [
        (
            "No message is lost, duplicated or fabricated, and batches are atomic.",
            (
                f"{evidence.delivered:,} messages and records, {counts['batch']:,} batches; "
                f"{counts['unknown']:,} calls without a response"
            ),
        ),
        (
            "No message is leased to two consumers at once.",
            (
                f"{evidence.sure:,} of {evidence.delivered + evidence.again:,} deliveries with a "
                f"provably valid lease, {counts['held']:,} held for seconds, {evidence.again:,} "
                f"repeated; {timing}"
            ),
        ),
        (
            "No message is acknowledged twice, or delivered after its acknowledgement.",
            f"{evidence.certain:,} acknowledgements within a provably valid lease",
        ),
    ]


def check_enough(
    counts: Counter[str], evidence: DeliveryCheckCounts, timing: ClockAssumptions
) -> None:
    """Raises InconclusiveRun if a claim would rest on nothing."""
    for kind in KINDS:
        if not counts[kind]:
            raise InconclusiveRun(
                f"no call of the kind {kind!r} succeeded: let the run last longer"
            )
    if not evidence.sure or not evidence.certain:
        raise InconclusiveRun(
            "cannot check acknowledgements: no lease was provably valid when its message was "
            f"acknowledged ({timing})"
        )


def targets_in(namespace: str, partitions: int) -> list[DeliveryTarget]:
    """A queue in each of the first partitions, so that most changes of a leader meet a long lease,
    and a stream in every other one."""

    def name_in(partition: int, prefix: str, home: Callable[[bytes], bytes]) -> str:
        names = (f"{prefix}-{partition}-{attempt}" for attempt in count())
        return next(
            name
            for name in names
            if partition_of(namespace.encode(), home(name.encode()), partitions) == partition
        )

    first = range(min(partitions, _QUEUES_MAX))
    return [
        *(QueueTarget(name_in(partition, "queue", bytes)) for partition in first),
        *(StreamTarget(name_in(partition, "stream", stream_home)) for partition in first[::2]),
    ]
