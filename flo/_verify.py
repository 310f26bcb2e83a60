"""Has a cluster compare its replicas, and waits for the repairs: `flo cluster verify`."""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final, NamedTuple, cast

from flo._rpc.endpoints import Endpoint, parse_endpoint
from flo.client import FloClient
from flo.exceptions import FloError, ServerError, ValidationError
from flo.wire.messages import comparison as wire
from flo.wire.messages.backup import BackupSources, BackupSourcesRequest
from flo.wire.status import Reason

REPAIR_WAIT_S: Final = 600.0
LEADER_WAIT_S: Final = 10.0
_AT_ONCE: Final = 8
_PAUSE_MIN_S: Final = 0.02
_PAUSE_MAX_S: Final = 2.0
_POLL_TIMEOUT_MS: Final = 8000
_INTERRUPTIONS_MAX: Final = 5
_WORST_FIRST: Final = ("differs", "damaged", "repairing", "unchecked", "repaired", "intact")


class ReplicaReport(NamedTuple):
    node: int
    status: str
    """intact, repaired, unchecked, repairing, damaged or differs."""
    detail: str


class PartitionReport(NamedTuple):
    partition: int
    status: str
    """The worst of its replicas."""
    rows: int
    nbytes: int
    replicas: tuple[ReplicaReport, ...]


class VerifyReport(NamedTuple):
    partitions: tuple[PartitionReport, ...]

    @property
    def status(self) -> str:
        return _worst([each.status for each in self.partitions])

    @property
    def ok(self) -> bool:
        """Whether all replicas are intact and equal now."""
        return self.status in ("intact", "repaired")


class VerifyProgress(NamedTuple):
    finished: int
    partitions: int
    rows: int
    nbytes: int
    repairing: tuple[ReplicaReport, ...]


async def verify_cluster(
    client: FloClient,
    partitions: Sequence[int] = (),
    *,
    repair_wait_s: float = REPAIR_WAIT_S,
    leader_wait_s: float = LEADER_WAIT_S,
    on_progress: Callable[[VerifyProgress], None] = lambda _: None,
) -> VerifyReport:
    """Compares the given partitions, or all with the control partition. Raises FloError."""
    plan = cast(BackupSources, await client._open_caller().call(BackupSourcesRequest()))
    holders = {each.partition: each.nodes for each in plan.partitions}
    for number in partitions:
        if number not in holders:
            last = plan.partition_count - 1
            raise ValidationError(f"the cluster has no partition {number}: choose 0 to {last}")
    wanted = {number: holders[number] for number in sorted(partitions or holders)}
    run = _ReplicaVerificationJob(
        _ReplicaComparisonClient(client, plan), wanted, repair_wait_s, leader_wait_s, on_progress
    )
    tasks = [asyncio.create_task(run.work()) for _ in range(_AT_ONCE)]
    try:
        await asyncio.gather(*tasks)
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
    return VerifyReport(tuple(sorted(run.reports)))


class _ReplicaComparisonClient:
    """During an upgrade, the node that the client asks first may not know the request."""

    def __init__(self, client: FloClient, plan: BackupSources) -> None:
        self._caller = client._open_caller()
        self._nodes: list[Endpoint] = [
            parse_endpoint(each.address.decode()) for each in plan.nodes if each.address
        ]

    async def send(self, body: wire.ReplicasCompare) -> wire.ReplicasCompared:
        try:
            answer = await self._caller.call(body, timeout_ms=_POLL_TIMEOUT_MS)
        except ServerError as error:
            if error.reason is not Reason.UNKNOWN_OP:
                raise
            answer = wire.ReplicasCompared(wire.UNSUPPORTED, b"comparing replicas needs Flo 0.18.0")
            for node in self._nodes:
                with suppress(FloError):
                    answer = await self._caller.call_node(node, body, timeout_ms=_POLL_TIMEOUT_MS)
                    break
        return cast(wire.ReplicasCompared, answer)


class _ReplicaVerificationJob:
    def __init__(
        self,
        requests: _ReplicaComparisonClient,
        holders: dict[int, tuple[int, ...]],
        repair_wait_s: float,
        leader_wait_s: float,
        on_progress: Callable[[VerifyProgress], None],
    ) -> None:
        self.reports: list[PartitionReport] = []
        self._requests = requests
        self._holders = holders
        self._left = iter(holders)
        self._repair_wait_s = repair_wait_s
        self._leader_wait_s = leader_wait_s
        self._on_progress = on_progress
        self._now = asyncio.get_running_loop().time
        self._answers: dict[int, wire.ReplicasCompared] = {}
        self._has_waited_in_vain = False
        """After that, no further partition waits for its first leader: there may be hundreds."""

    async def work(self) -> None:
        for number in self._left:
            self.reports.append(await self._verify(number))

    async def _verify(self, number: int) -> PartitionReport:
        """Each comparison replaces at most one replica, and the next one checks the result."""
        faults: dict[int, str] = {}
        answer = await self._compare(number, 0 if self._has_waited_in_vain else self._leader_wait_s)
        replicas, began_at = self._replicas(number, answer), self._now()
        # A partition may have no leader until its repair has ended.
        while repairing := [each for each in replicas if each.status == "repairing"]:
            faults = {each.node: each.detail for each in repairing} | faults
            left_s = began_at + self._repair_wait_s - self._now()
            if left_s <= 0:
                break
            await self._pause(began_at)
            later = await self._compare(number, left_s)
            if later.stage != wire.INTERRUPTED:
                answer, replicas = later, self._replicas(number, later)
        for at, (node, status, _) in enumerate(replicas):
            if node in faults and status == "intact":
                replicas[at] = ReplicaReport(node, "repaired", faults[node])
        status = _worst([each.status for each in replicas])
        return PartitionReport(number, status, answer.rows, answer.nbytes, tuple(replicas))

    async def _compare(self, number: int, wait_s: float) -> wire.ReplicasCompared:
        """Begins again after an interruption; waits for a leader for `wait_s`."""
        body, since, interruptions = wire.ReplicasCompare(number), self._now(), 0
        while True:
            answer = self._answers[number] = await self._requests.send(body)
            self._show()
            if answer.stage == wire.RUNNING:
                body = wire.ReplicasCompare(number, answer.node, answer.comparison)
                continue
            if answer.stage != wire.INTERRUPTED:
                return answer
            if body.comparison:
                since, wait_s, interruptions = self._now(), self._leader_wait_s, interruptions + 1
            if self._now() >= since + wait_s or interruptions >= _INTERRUPTIONS_MAX:
                self._has_waited_in_vain = True
                return answer
            body = wire.ReplicasCompare(number)
            await self._pause(since)

    async def _pause(self, since: float) -> None:
        await asyncio.sleep(min(max((self._now() - since) / 8, _PAUSE_MIN_S), _PAUSE_MAX_S))

    def _replicas(self, number: int, answer: wire.ReplicasCompared) -> list[ReplicaReport]:
        nodes = sorted(self._holders[number])
        unchecked = [
            wire.ReplicaComparisonResult(node, wire.UNCHECKED, answer.detail) for node in nodes
        ]
        return [_report(each) for each in answer.replicas or unchecked]

    def _show(self) -> None:
        answers = self._answers.values()
        rows, nbytes = sum([e.rows for e in answers]), sum([e.nbytes for e in answers])
        repairing = [_report(r) for e in answers for r in e.replicas if r.status == wire.REPAIRING]
        counts = len(self.reports), len(self._holders)
        self._on_progress(VerifyProgress(*counts, rows, nbytes, tuple(repairing)))


def _report(result: wire.ReplicaComparisonResult) -> ReplicaReport:
    status = result.status.decode(errors="replace")
    known = status if status in _WORST_FIRST else "unchecked"
    return ReplicaReport(result.node, known, result.detail.decode(errors="replace"))


def _worst(statuses: list[str]) -> str:
    return min(statuses, key=_WORST_FIRST.index, default="unchecked")
