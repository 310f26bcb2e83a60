"""Asks the other voters of a partition to verify their states, and then to commit a new entry."""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any, Final, NamedTuple, cast

from cluster.backup.node_calls import refused
from cluster.repair.space_rules import VoterReport, new_entry_index, verified_majority
from flo.wire.shapes import Bool, Int, NamedTupleShape
from flo.wire.status import Reason, Refusal

if TYPE_CHECKING:
    from collections.abc import Iterable

    from cluster.backup.node_calls import BackupRpcClient, Tell
    from cluster.backup.service import BackupDependencies
    from cluster.partition.partition import Partition
    from cluster.raft.types import NodeId
    from cluster.routing.calls import Outcome
    from cluster.storage.pinned_snapshot import PinnedSnapshot
    from cluster.storage.wal import Wal

VERIFY: Final = 0x1F0D4
_NEEDS: Final = "a repair without free disk space needs Flo 0.19.0"
_ANSWER_S: Final = 3.0
_FORGET_S: Final = 10.0


class VerifyRequest(NamedTuple):
    partition: int
    token: int
    """Requests with the same token share one verification."""
    entry_index: int = 0
    entry_term: int = 0
    """The entry for `VoterReport.has_entry`."""
    new_index: int = 0
    """A leader whose log ends before this index appends an empty entry."""


_U64: Final = Int(0, 2**64 - 1)
_REQUEST: Final = NamedTupleShape(VerifyRequest, Int(0, 2**16 - 1), _U64, _U64, _U64, _U64)


class MajorityCheck:
    """Call `poll` periodically. A voter that fails to respond no longer counts."""

    def __init__(self, calls: BackupRpcClient, request: VerifyRequest) -> None:
        self._calls = calls
        self._request = request
        self._reports: dict[NodeId, VoterReport] = {}
        self._asked: set[NodeId] = set()

    @property
    def majority(self) -> list[VoterReport]:
        """Empty until a verified majority has applied the new entry."""
        index = self._request.new_index
        return verified_majority(self._reports.values(), index) if index else []

    def poll(self, peers: Iterable[NodeId]) -> None:
        index = new_entry_index(self._reports.values())
        if not index or not self._request.new_index:
            self._request = self._request._replace(new_index=index)
        for node in sorted({*peers, *self._reports} - self._asked):
            self._asked.add(node)
            at, done = (node, self._request.partition), partial(self._answered, node)
            self._calls.ask(at, VERIFY, tuple(self._request), _ANSWER_S, done)

    def _answered(self, node: NodeId, outcome: Outcome) -> None:
        self._asked.discard(node)
        if isinstance(outcome, Refusal):
            self._reports.pop(node, None)
        else:
            self._reports[node] = VoterReport(*cast("Any", outcome)[1:])


@dataclass(slots=True)
class _Verification:
    pin: PinnedSnapshot | None = None
    asked_at: float = 0.0


class MajorityCheckResponder:
    """Verifies one state at a time, as for a snapshot. Call `tick` periodically."""

    def __init__(self, parts: BackupDependencies, calls: BackupRpcClient, wal: Wal) -> None:
        self._parts = parts
        self._calls = calls
        self._wal = wal
        self._verifications: dict[tuple[Partition, int], _Verification] = {}
        fields = Bool(), _U64, _U64, _U64, _U64, Bool()
        calls.serve(VERIFY, _REQUEST, self._serve, *fields, needs=_NEEDS)

    def tick(self) -> None:
        for key, each in list(self._verifications.items()):
            if self._calls.now() > each.asked_at + _FORGET_S:
                del self._verifications[key]
                if each.pin is not None:
                    each.pin.close()

    def _serve(self, asked: VerifyRequest, tell: Tell) -> None:
        partition = self._parts.groups.get(asked.partition)
        if partition is None or not _is_intact_voter(partition):
            tell(refused(Reason.SHARD_BUSY, "the node has no intact, voting replica"))
            return
        group, log = partition.group, self._wal.group(asked.partition)
        if group.last_index < asked.new_index:
            partition.request_entry()
            self._parts.request_turn(asked.partition)
        is_applied = asked.entry_index <= group.applied_index
        report = VoterReport(
            self._verify(partition, asked.token),
            group.members.current.entry,
            len(group.members.current.voters),
            group.last_index,
            group.applied_index,
            is_applied and log.has_had(asked.entry_index, asked.entry_term),
        )
        tell((0, *report))

    def _verify(self, partition: Partition, token: int) -> bool:
        each = self._verifications.setdefault((partition, token), _Verification())
        each.asked_at, pins = self._calls.now(), self._parts.compaction.pins
        if each.pin is not None and each.pin.is_verified:
            each.pin.close()
            return True
        if (each.pin is None or not each.pin.is_open) and pins.may_pin(partition):
            each.pin = pins.pin(partition, max(partition.group.base_index, 1))
        return False


def _is_intact_voter(partition: Partition) -> bool:
    members = partition.group.members
    return partition.serves and not partition.damage and members.own in members.current.voters
