"""Deletes old states and files that were set aside, if a repair has no space without that."""

from __future__ import annotations

import logging
import secrets
import shlex
from typing import TYPE_CHECKING, Final

from cluster.findings.cluster_view import SPACE_CRITICAL
from cluster.findings.partitions import LACKS_SPACE
from cluster.levels import CHECKPOINTS
from cluster.partition.status import ReplicaStatus, StopCause
from cluster.repair.majority_check import MajorityCheck, MajorityCheckResponder, VerifyRequest
from cluster.repair.node_quarantine import delete_set_aside
from cluster.repair.old_files import (
    NO_ENTRY,
    Candidate,
    set_aside_candidates,
    set_aside_paths,
    state_candidate,
)
from cluster.repair.space_rules import OldFiles, SpaceAction, when_space_lacks
from cluster.upkeep.snapshot_jobs import NO_PARTITION

if TYPE_CHECKING:
    from pathlib import Path

    from cluster.backup.node_calls import BackupRpcClient
    from cluster.backup.service import BackupDependencies
    from cluster.control.devices import NodeStorage
    from cluster.control.topology import Topology
    from cluster.findings.cluster_view import NodeHealth
    from cluster.partition.partition import Partition
    from cluster.repair.installer import SnapshotInstaller
    from cluster.upkeep.snapshot_jobs import SnapshotJobs

logger = logging.getLogger("flo.snapshot")

_POLL_S: Final = 0.25


class RepairSpaceFreer:
    """Call `tick` often."""

    def __init__(
        self,
        topology: Topology,
        parts: BackupDependencies,
        calls: BackupRpcClient,
        data: NodeStorage,
        data_dir: Path,
        *,
        installer: SnapshotInstaller,
        jobs: SnapshotJobs,
    ) -> None:
        self._topology = topology
        self._parts = parts
        self._calls = calls
        self._data = data
        self._data_dir = data_dir.absolute()
        self._installer = installer
        self._jobs = jobs
        self._responder = MajorityCheckResponder(parts, calls, data.wal)
        self._poll_at = 0.0
        self._lacking_bytes = 0
        self._waiting: list[tuple[SpaceAction, Candidate]] = []
        self._listed: list[Path] = []
        self._set_aside: list[Candidate] = []
        """The candidates among the paths in `_listed`."""
        self._checks: dict[tuple[int, tuple[int, int]], MajorityCheck] = {}

    def describe(self, vitals: NodeHealth) -> NodeHealth:
        """Names only the largest candidate, since that may be enough."""
        blocking = [each for action, each in self._waiting if action is SpaceAction.ASK_OPERATOR]
        largest = max(
            [each for _, each in self._waiting], key=lambda each: each.nbytes, default=None
        )
        paths = shlex.join(map(str, largest.paths)) if largest and largest in blocking else ""
        return vitals._replace(
            repair_lacks_bytes=self._lacking_bytes,
            repair_awaits_majority=any(each is SpaceAction.VERIFY for each, _ in self._waiting),
            blocking_files=paths.encode(errors="backslashreplace").decode(),
        )

    def tick(self) -> None:
        if self._calls.now() < self._poll_at:
            return
        self._poll_at = self._calls.now() + _POLL_S
        self._responder.tick()
        lacking = {number: self._lacked_by(each) for number, each in self._parts.groups.items()}
        lacking = {number: nbytes for number, nbytes in lacking.items() if nbytes}
        self._lacking_bytes = max(lacking.values(), default=0)
        if not lacking:
            self._checks, self._waiting, self._listed, self._set_aside = {}, [], [], []
        elif self._list_set_aside():
            self._free_space(lacking)
            for (number, _), check in self._checks.items():
                check.poll(
                    self._topology.peers_of(number) if number in self._topology.groups else ()
                )

    def _lacked_by(self, partition: Partition) -> int:
        marks = self._parts.compaction.pins.marks
        if marks is None:
            return 0
        if _was_refused_snapshot(partition):
            return partition.snapshots.lacking_bytes(margin=marks.reserve // 4)
        # A new replica also needs space for the leader's entries.
        members = partition.group.members
        is_new = not partition.is_stopped and members.own not in members.current.voters
        plan = self._topology.document.plan[partition.partition_id]
        is_new = is_new and members.own.node in plan.voters
        is_full = partition.disk_full or marks.pressure(was_full=True) == SPACE_CRITICAL
        return max(1, marks.reserve // 4 - marks.free) if is_new and is_full else 0

    def _list_set_aside(self) -> bool:
        """False while `_set_aside` is outdated."""
        paths = set_aside_paths(self._data_dir)

        def listed(candidates: list[Candidate]) -> None:
            self._listed, self._set_aside, self._checks = paths, candidates, {}

        if paths != self._listed and not self._jobs.is_busy:
            self._jobs.run(lambda: list(set_aside_candidates(self._data_dir)), listed)
        return paths == self._listed

    def _free_space(self, lacking: dict[int, int]) -> None:
        """Deletes at most one candidate. Old states go first, since the repair replaces them."""
        groups, self._waiting = self._parts.groups, []
        # A repair that fits without the margin is better than none.
        needed = {at: groups[at].snapshots.lacking_bytes() or lacking[at] for at in lacking}
        for number, nbytes in needed.items():
            if _was_refused_snapshot(groups[number]) and self._data.directory.level >= CHECKPOINTS:
                state = state_candidate(self._data_dir, number)
                self._waiting.append((self._decide(state, nbytes, state.nbytes), state))
        if all(action is SpaceAction.KEEP for action, _ in self._waiting):
            kept, least = [each for each in self._set_aside if each.nbytes], min(needed.values())
            freeable = sum([each.nbytes for each in kept] + [e.nbytes for _, e in self._waiting])
            self._waiting = [(self._decide(each, least, freeable), each) for each in kept]
        deletable = [each for action, each in self._waiting if action is SpaceAction.DELETE]
        if deletable and not self._jobs.is_busy:
            self._delete(max(deletable, key=lambda each: each.nbytes))

    def _decide(self, candidate: Candidate, lacking: int, freeable: int) -> SpaceAction:
        keys = list((candidate.entries or dict.fromkeys(self._parts.groups, NO_ENTRY)).items())
        found = {key: self._checks[key].majority if key in self._checks else [] for key in keys}
        is_contained = all(
            entry == NO_ENTRY or any(each.has_entry for each in majority)
            for (_, entry), majority in found.items()
        )
        facts = OldFiles(
            lacking_bytes=lacking,
            freeable_bytes=freeable,
            confirmed=tuple(map(bool, found.values())),
            may_have_other_writes=not (candidate.is_comparable and is_contained),
        )
        action = when_space_lacks(facts)
        if action is SpaceAction.VERIFY:
            for number, entry in keys - self._checks.keys():
                request = VerifyRequest(number, secrets.randbits(63), *entry)
                self._checks[number, entry] = MajorityCheck(self._calls, request)
        return action

    def _delete(self, candidate: Candidate) -> None:
        number = candidate.state_of
        if number is None:
            what = ", ".join(map(str, candidate.paths))
        elif self._installer.receives(number):
            return
        else:
            partition, what = self._parts.groups[number], f"the old state of partition {number}"
            if not partition.is_stopped:
                partition.transition(ReplicaStatus.AWAITING_COPY, StopCause(LACKS_SPACE))
                self._parts.request_turn(number)
        logger.warning(
            "deleting %s: a repair needs the space, and a majority has verified its data",
            what,
        )

        def delete() -> None:
            delete_set_aside(candidate.paths)
            if number is not None:
                self._data.delete_state(number)

        for key in candidate.entries.items():
            del self._checks[key]
        self._jobs.run(delete, lambda _: None, NO_PARTITION if number is None else number)


def _was_refused_snapshot(partition: Partition) -> bool:
    """Whether a replica still needs a snapshot for which its disk had no space."""
    refused = partition.snapshots.refused
    if refused is None or partition.status is ReplicaStatus.AWAITING_COPY:
        return refused is not None
    return not partition.is_stopped and refused.last_index > partition.group.commit_index
