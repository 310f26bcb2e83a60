"""A leader's part in a comparison: it asks all replicas for one range after the other, and sends
them the verdict."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, Final, NamedTuple, cast

from cluster.comparison.ranges import END, LATE, RANGE_S, RangeDigest, RowRange, no_digest
from cluster.comparison.tally import DigestTally
from flo.wire.messages import comparison as wire
from flo.wire.status import Reason, Refusal

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.backup.node_calls import BackupRpcClient
    from cluster.partition.partition import Partition
    from cluster.raft.types import NodeId
    from cluster.routing.calls import Outcome

DIGEST: Final = 0x1F0C8
VERDICT: Final = 0x1F0C9

RANGE_BYTES = 8 << 20
_ATTEMPTS: Final = 4
_RETRY_S: Final = 0.1
_VERDICT_S: Final = 3.0
_IDLE_FACTOR: Final = 20
"""In the background, the pause after a range is so many times its duration."""
_IDLE_MAX_S: Final = 30.0


class ComparisonResult(NamedTuple):
    partition: int
    is_complete: bool
    """Whether all replicas were checked."""
    is_unresolved: bool
    """Whether replicas differ or are damaged, and none is being replaced."""
    replaced: int
    instance: int
    """The node that is to replace its state, and which state that is; 0 for none."""
    status: bytes
    detail: bytes
    """What is wrong with that state."""
    sources: tuple[int, ...]


class ReplicaComparison:
    """One pass over the rows of a partition that this node leads. Call `tick` until `progress` is
    no longer `RUNNING`; it then calls `on_end`."""

    def __init__(
        self,
        partition: Partition,
        calls: BackupRpcClient,
        serial: int,
        on_end: Callable[[], None],
        *,
        is_background: bool,
    ) -> None:
        self.is_background = is_background
        self._partition = partition
        self._calls = calls
        self._on_end = on_end
        members = partition.group.members
        self._term, self._configuration = partition.group.term, members.current
        # A node with a lost disk is a voter and a learner; the learner answers.
        learners = {each.node for each in members.current.learners}
        voters = [-node if node in learners else node for node in members.voters]
        self._tally = DigestTally(dict.fromkeys([members.own.node, *members.current.nodes]), voters)
        self.progress = wire.ReplicasCompared(wire.RUNNING, b"", members.own.node, serial)
        self._after = 0, b""
        self._instances: dict[NodeId, int] = {}
        self._digests: dict[NodeId, RangeDigest] = {}
        self._is_waiting = self._has_verdict = False
        self._attempts = 0
        self._asked_at = self._ask_at = 0.0

    @property
    def is_running(self) -> bool:
        return self.progress.stage == wire.RUNNING

    def tick(self) -> None:
        if self._continues() and not self._is_waiting and self._calls.now() >= self._ask_at:
            self._ask()

    def cancel(self, why: bytes) -> None:
        self._end(self.progress._replace(stage=wire.INTERRUPTED, detail=why))

    def _continues(self) -> bool:
        if not self.is_running or self._has_verdict:
            return False
        group = self._partition.group
        if self._partition.is_stopped or group.leads_term != self._term:
            self.cancel(b"the leader has changed")
        elif group.members.current != self._configuration:
            self.cancel(b"the replicas have changed")
        return self.is_running

    def _ask(self) -> None:
        """Links keep their order, so the request reaches a follower before any later entry."""
        number = self._partition.partition_id
        asked = tuple(RowRange(number, self._partition.group.last_index, *self._after, RANGE_BYTES))
        self._digests, self._is_waiting, self._asked_at = {}, True, self._calls.now()
        for node in list(self._tally.agreeing):
            self._calls.ask((node, number), DIGEST, asked, RANGE_S, partial(self._answered, node))

    def _answered(self, node: NodeId, outcome: Outcome) -> None:
        if self._continues():
            self._digests[node] = self._digest_of(node, outcome)
            if len(self._digests) == len(self._tally.agreeing):
                self._is_waiting = False
                self._count()

    def _digest_of(self, node: NodeId, outcome: Outcome) -> RangeDigest:
        if isinstance(outcome, Refusal):
            is_down = node not in self._instances and not self._calls.reaches(node)
            is_final = is_down or outcome.reason != Reason.SHARD_BUSY
            return no_digest(wire.UNCHECKED if is_final else LATE, outcome.message)
        _, self._tally.releases[node], instance, fields = cast("Any", outcome)
        if self._instances.setdefault(node, instance) != instance:
            return no_digest(wire.UNCHECKED, "the replica has restarted during the comparison")
        return RangeDigest(*fields)

    def _count(self) -> None:
        now, progress = self._calls.now(), self.progress
        self._attempts += 1
        if self._attempts < _ATTEMPTS and any(e.status == LATE for e in self._digests.values()):
            self._ask_at = now + _RETRY_S * self._attempts**2
            return
        self._attempts = 0
        digest = self._tally.count(self._digests)
        if digest is not None:
            self._after = digest.table, digest.key
            rows, nbytes = progress.rows + digest.rows, progress.nbytes + digest.nbytes
            self.progress = progress._replace(rows=rows, nbytes=nbytes)
        if digest is None or digest.table == END:
            self._decide()
        elif self._tally.having(wire.REPAIRING):
            left = no_digest(
                wire.UNCHECKED, "the comparison is postponed until a replica is repaired"
            )
            self._tally.count(dict.fromkeys(self._tally.agreeing, left))
            self._decide()
        elif self.is_background:
            self._ask_at = now + min(_IDLE_FACTOR * (now - self._asked_at), _IDLE_MAX_S)
        else:
            self._ask()

    def _decide(self) -> None:
        tally, number = self._tally, self._partition.partition_id
        self._has_verdict = True
        replaced = tally.to_replace(may_interrupt=not self.is_background)
        is_repairing = bool(replaced or tally.having(wire.REPAIRING))
        verdict = ComparisonResult(
            number,
            not tally.having(wire.UNCHECKED, wire.REPAIRING),
            bool(tally.having(wire.DIFFERS, wire.DAMAGED)) and not is_repairing,
            replaced,
            self._instances.get(replaced, 0),
            *tally.fault_of(replaced)[1:],
            tuple(tally.agreeing),
        )

        def delivered(node: NodeId, outcome: Outcome) -> None:
            if node == (replaced or self.progress.node):
                results = tally.results(0 if isinstance(outcome, Refusal) else replaced)
                self._end(self.progress._replace(stage=wire.FINISHED, replicas=results))

        for node in tally.nodes:
            done = partial(delivered, node)
            self._calls.ask((node, number), VERDICT, tuple(verdict), _VERDICT_S, done)

    def _end(self, progress: wire.ReplicasCompared) -> None:
        if self.is_running:
            self.progress = progress
            self._on_end()
