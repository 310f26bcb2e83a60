"""Switches off each protection of the Raft layer: the simulation or a directed test must detect it.

`DESIGN.md` records how many seeds the simulation needs.
"""

from collections.abc import Callable
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING, NamedTuple, TypeAlias, cast

import pytest

from cluster.assembly import data
from cluster.partition.partition import Partition
from cluster.raft import messages
from cluster.raft.core import ConsensusCore
from cluster.raft.group import RaftGroup
from cluster.raft.inbound import InboundFilter
from cluster.raft.journal import JournalAdapter
from cluster.raft.messages import AppendReply
from cluster.raft.outbox import Outbox
from cluster.raft.reads import ReadIndex
from cluster.raft.replication import Replication
from cluster.raft.types import NodeId
from cluster.repair.installer import SnapshotInstaller
from cluster.routing.calls import Call
from cluster.routing.dispatch import Dispatcher
from cluster.routing.forwarding import CallForwarder
from cluster.routing.messages import FORWARD_REPLY
from cluster.state.commands import Result
from cluster.state.sessions import SessionTable
from cluster.storage.records import HardState
from cluster.storage.snapshots import SnapshotInfo
from cluster.storage.wal import Wal
from cluster.upkeep.compaction import Compaction
from flo.wire.status import Ran, Refusal
from tests.simulation import node
from tests.simulation.plane_ablations import (
    calls_of_transactions_are_never_in_progress,
    leases_end_by_the_local_clock,
    outcomes_of_transactions_are_forgotten,
    releases_do_not_ask_for_the_level,
    repeated_dequeues_run_again,
)
from tests.support.memory_files import Crash
from tests.support.memory_snapshots import MemoryIncoming, MemorySnapshots
from tests.support.snapshot_crashes import Disk
from tests.unit.node import compaction_kit
from tests.unit.node import test_compaction as compaction
from tests.unit.node import test_snapshot_crashes as crashes
from tests.unit.raft import test_read_index as reads
from tests.unit.raft import test_rows_elections as elections
from tests.unit.raft import test_rows_replication as replication

if TYPE_CHECKING:
    from cluster.storage.group_log import GroupLog

SwitchOff: TypeAlias = Callable[[pytest.MonkeyPatch], None]


class Ablation(NamedTuple):
    """A protection to switch off. It needs a directed test here if the simulation of three nodes
    misses it."""

    name: str
    switch_off: SwitchOff
    directed_test: Callable[[], None] | None = None


def inner(owner: object, name: str) -> object:
    """A private attribute of one of our objects, which only ablations may use."""
    return getattr(owner, name)


def core_of(inbound: InboundFilter) -> ConsensusCore:
    return cast("ConsensusCore", inner(inbound, "_core"))


def truncate_unconditionally(patch: pytest.MonkeyPatch) -> None:
    """Truncates as the library does, for each message whose previous entry is not the last
    one."""

    def delete(self: JournalAdapter, entryFrom: int) -> None:
        log = cast("GroupLog", inner(self, "_log"))
        index = log.first_index + entryFrom
        if index <= log.last_index:
            log.truncate_from(index)
        self.end_message()

    patch.setattr(JournalAdapter, "deleteEntriesFrom", delete)


def hide_nothing(patch: pytest.MonkeyPatch) -> None:
    """The core treats entries as verified that the message did not mention."""

    def delete(self: JournalAdapter, entryFrom: int) -> None:
        pass

    patch.setattr(JournalAdapter, "deleteEntriesFrom", delete)


def replies_without_term(patch: pytest.MonkeyPatch) -> None:
    """Replies of any term count."""

    def about_me(self: InboundFilter, term: int) -> bool:
        return core_of(self).is_leader

    patch.setattr(InboundFilter, "_is_about_my_leadership", about_me)


def resets_without_cause(patch: pytest.MonkeyPatch) -> None:
    """A reset counts, whichever message it answers."""
    take = Replication.on_reply

    def on_reply(self: Replication, peer: NodeId, reply: AppendReply, number: int) -> None:
        reply.sequence = 1 << 60
        take(self, peer, reply, number)

    patch.setattr(Replication, "on_reply", on_reply)


def promises_leave_early(patch: pytest.MonkeyPatch) -> None:
    """Acknowledgements and votes leave before the sync."""
    patch.setattr(Outbox, "send_synced", Outbox.send_early)


def leader_counts_what_it_has_not_synced(patch: pytest.MonkeyPatch) -> None:
    """The leader counts its own unsynced entries."""

    def count(self: RaftGroup) -> None:
        core = cast("ConsensusCore", inner(self, "_core"))
        index = cast("Replication", inner(self, "_replication")).majority_index(self.last_index)
        if index >= core.noop_index:
            core.commit(index)

    patch.setattr(RaftGroup, "_count", count)


def votes_counted_by_message(patch: pytest.MonkeyPatch) -> None:
    """Repeated votes of one voter count."""

    def on_vote_reply(self: InboundFilter, sender: NodeId, fields: list[object]) -> None:
        term = messages.decode_vote_reply(fields)[0]
        core_of(self).receive(sender, {"type": "response_vote", "term": term})

    patch.setattr(InboundFilter, "_on_vote_reply", on_vote_reply)


def votes_forgotten(patch: pytest.MonkeyPatch) -> None:
    """A restarted node knows its term, but not its vote."""

    def set_term(self: JournalAdapter, term: int, votedForNodeId: int | None) -> None:
        log = cast("GroupLog", inner(self, "_log"))
        log.set_hard_state(HardState(term, 0, self.committed))

    patch.setattr(JournalAdapter, "setCurrentTerm", set_term)


def commit_index_goes_back(patch: pytest.MonkeyPatch) -> None:
    """A short message lowers the commit index."""

    def commit(self: ConsensusCore, index: int) -> None:
        self.commit_index = index

    patch.setattr(ConsensusCore, "commit", commit)


def campaign_without_asking(patch: pytest.MonkeyPatch) -> None:
    """Candidates skip the pre-vote."""

    def campaign(self: RaftGroup, now: float) -> None:
        cast("ConsensusCore", inner(self, "_core")).campaign(self.members.peers)

    patch.setattr(RaftGroup, "_campaign", campaign)


def old_leaders_are_not_told(patch: pytest.MonkeyPatch) -> None:
    """A leader of an old term is not told about the new one."""

    def tell(self: InboundFilter, peer: NodeId) -> None:
        pass

    patch.setattr(InboundFilter, "_send_term", tell)


def reads_without_confirmation(patch: pytest.MonkeyPatch) -> None:
    """A node that believes it is the leader answers reads."""

    def init(self: ReadIndex, node_id: NodeId, majority: int) -> None:
        build(self, node_id, 1)

    build, reset_acks = ReadIndex.__init__, ReadIndex.reset_acks
    patch.setattr(ReadIndex, "reset_acks", lambda self, _majority: reset_acks(self, 1))
    patch.setattr(ReadIndex, "__init__", init)


def read_confirmed_by_any_reply(patch: pytest.MonkeyPatch) -> None:
    """A reply to an earlier probe confirms a later read."""
    confirm = ReadIndex.confirm

    def any_round(self: ReadIndex, peer: NodeId, number: int) -> None:
        confirm(self, peer, 1 << 60)

    patch.setattr(ReadIndex, "confirm", any_round)


def reads_before_the_first_entry_of_the_term(patch: pytest.MonkeyPatch) -> None:
    """A new leader reads at an old commit index."""

    def can_start(self: RaftGroup) -> bool:
        return cast("ReadIndex", inner(self, "_reads")).has_waiting and self.is_leader

    patch.setattr(RaftGroup, "reads_can_start", property(can_start))


def dirty_replies_to_reads(patch: pytest.MonkeyPatch) -> None:
    """A follower confirms reads for any leader, even one of an old term."""

    def on_probe(self: InboundFilter, sender: NodeId, fields: list[object]) -> None:
        probe = messages.decode_probe(fields)
        reply = (messages.PROBE_REPLY, 0, probe.term, probe.round)
        cast("Outbox", inner(self, "_outbox")).send_early((sender, reply))

    patch.setattr(InboundFilter, "_on_probe", on_probe)


def log_forgets_what_no_snapshot_holds(patch: pytest.MonkeyPatch) -> None:
    """Compacts the log up to the applied index, without a snapshot."""

    def take(self: Compaction, number: int, partition: Partition) -> None:
        cast("Wal", inner(self, "_wal")).group(number).compact(partition.group.applied_index)

    patch.setattr(Compaction, "_take", take)


def start_leaves_the_log_behind_its_snapshot(patch: pytest.MonkeyPatch) -> None:
    """The start ignores a received snapshot that the log was not reset to before the crash."""

    def restore(wal: Wal, number: int, latest: SnapshotInfo | None, applied_index: int) -> bool:
        base_index = wal.group(number).base_index
        return latest is not None and applied_index < max(base_index, 1)

    patch.setattr(node, "restore_point", restore)
    patch.setattr(data, "restore_point", restore)


def install_with_power_cuts() -> None:
    """Runs the directed test, which needs a folder."""
    with TemporaryDirectory() as folder:
        disk = Disk(Path(folder) / "data")
        try:
            crashes.test_crash_at_every_point_of_an_install_leaves_the_old_state_or_the_new(
                disk, Path(folder), "machine"
            )
        finally:
            disk.close()


def state_replaced_before_the_log_is_durable(patch: pytest.MonkeyPatch) -> None:
    """After a power cut, the old log is behind the state."""

    def installable(self: SnapshotInstaller) -> int | None:
        return next(iter(cast("dict[int, int]", inner(self, "_installing"))), None)

    patch.setattr(SnapshotInstaller, "_installable", installable)


def snapshots_are_installed_below_the_commit_index(patch: pytest.MonkeyPatch) -> None:
    """The log continued while the last pieces arrived, or while the snapshot was renamed."""
    partitions: list[Partition] = []

    def commit_index(self: RaftGroup) -> int:
        return 0 if self is partitions[-1].group else real.__get__(self)

    def unchecked(method: Callable[[SnapshotInstaller, int, object], None]) -> object:
        def run(self: SnapshotInstaller, number: int, argument: object) -> None:
            partitions.append(cast("dict[int, Partition]", inner(self, "_partitions"))[number])
            with pytest.MonkeyPatch.context() as now:
                now.setattr(RaftGroup, "commit_index", property(commit_index))
                method(self, number, argument)

        return run

    real = cast("property", RaftGroup.commit_index)
    for name in ("_publish_received", "_begin_install"):
        patch.setattr(SnapshotInstaller, name, unchecked(getattr(SnapshotInstaller, name)))


def snapshots_are_believed(patch: pytest.MonkeyPatch) -> None:
    """Installs snapshots that were damaged in transit, without checking the digest."""

    def publish(self: MemoryIncoming) -> None:
        snapshots = cast("MemorySnapshots", inner(self, "_snapshots"))
        snapshots.adopt(self.info, self.content)

    patch.setattr(MemoryIncoming, "publish", publish)


def repeated_commands_run_again(patch: pytest.MonkeyPatch) -> None:
    """Sessions do not store their responses."""

    def keep(self: SessionTable, session_id: int, sequence: int, result: Result) -> None:
        pass

    patch.setattr(SessionTable, "keep", keep)


def new_tries_take_new_sequences(patch: pytest.MonkeyPatch) -> None:
    """Retries of clients without a session get new sequence numbers, so the node's session does not
    protect them."""
    again = Dispatcher.try_again

    def try_again(self: Dispatcher, call: Call, leader: NodeId) -> None:
        if call.node_session is not None:
            call.node_session.assign(call)
        again(self, call, leader)

    patch.setattr(Dispatcher, "try_again", try_again)


def unknown_is_told_as_not_run(patch: pytest.MonkeyPatch) -> None:
    """Reports commands as not run although leadership or a connection was lost after they were
    sent."""

    def on_unknown(self: Call) -> None:
        self.on_not_leader(0)

    patch.setattr(Call, "on_unknown", on_unknown)


def late_answers_are_told_as_not_run(patch: pytest.MonkeyPatch) -> None:
    """Reports commands as not run although they reached the leader before the deadline."""
    refusal = Dispatcher.timeout_refusal

    def timeout_refusal(self: Dispatcher, call: Call) -> Refusal:
        return refusal(self, call)._replace(ran=Ran.NO)

    patch.setattr(Dispatcher, "timeout_refusal", timeout_refusal)


def answers_find_the_wrong_calls(patch: pytest.MonkeyPatch) -> None:
    """Forwarded calls outlive their connection, so a response on the next one may match a wrong
    call."""
    receive = CallForwarder.receive

    def peer_lost(self: CallForwarder, node: NodeId) -> None:
        for call in (
            cast("dict[NodeId, dict[int, Call]]", inner(self, "_out")).get(node, {}).values()
        ):
            call.on_unknown()

    def received(self: CallForwarder, node: NodeId, message: list[object]) -> None:
        out = cast("dict[NodeId, dict[int, Call]]", inner(self, "_out")).get(node, {})
        if message[0] == FORWARD_REPLY and out:
            message = [*message[:2], min(out), *message[3:]]
        receive(self, node, message)

    patch.setattr(CallForwarder, "peer_lost", peer_lost)
    patch.setattr(CallForwarder, "receive", received)


ABLATIONS = [
    Ablation("leases end by the local clock", leases_end_by_the_local_clock),
    Ablation("repeated dequeues run again", repeated_dequeues_run_again),
    Ablation("a release does not ask for the level", releases_do_not_ask_for_the_level),
    Ablation("outcomes of transactions are forgotten", outcomes_of_transactions_are_forgotten),
    Ablation("a late commit is told as not run", calls_of_transactions_are_never_in_progress),
    Ablation("repeated commands run again", repeated_commands_run_again),
    Ablation("new tries take new sequences", new_tries_take_new_sequences),
    Ablation("unknown is told as not run", unknown_is_told_as_not_run),
    Ablation("late answers are told as not run", late_answers_are_told_as_not_run),
    Ablation("answers find the wrong calls", answers_find_the_wrong_calls),
    Ablation("unconditional truncation", truncate_unconditionally),
    Ablation("hidden entries are seen", hide_nothing),
    Ablation("resets not tied to a send", resets_without_cause),
    Ablation("promises leave before the sync", promises_leave_early),
    Ablation("the leader counts what it has not synced", leader_counts_what_it_has_not_synced),
    Ablation("the commit index goes back", commit_index_goes_back),
    Ablation("reads without confirmation", reads_without_confirmation),
    Ablation("reads before the term's first entry", reads_before_the_first_entry_of_the_term),
    Ablation("the log forgets what no snapshot holds", log_forgets_what_no_snapshot_holds),
    Ablation("the state before the log", state_replaced_before_the_log_is_durable),
    Ablation("snapshots are believed", snapshots_are_believed),
    Ablation(
        "snapshots are installed below the commit index",
        snapshots_are_installed_below_the_commit_index,
        lambda: compaction.test_received_snapshot_older_than_the_log_is_discarded(
            compaction_kit.Keeper()
        ),
    ),
    Ablation(
        "a start leaves the log behind",
        start_leaves_the_log_behind_its_snapshot,
        install_with_power_cuts,
    ),
    Ablation(
        "replies without a term",
        replies_without_term,
        replication.test_row_03_reply_of_an_old_leadership_counts_nothing,
    ),
    Ablation(
        "votes counted by message",
        votes_counted_by_message,
        elections.test_row_14_repeated_vote_counts_once,
    ),
    Ablation(
        "votes forgotten",
        votes_forgotten,
        partial(elections.test_row_15_restarted_voter_keeps_its_vote, Crash.SYNCED),
    ),
    Ablation(
        "no pre-vote",
        campaign_without_asking,
        partial(elections.test_row_26_one_way_loss_burns_no_terms, ((1, 3), (2, 3))),
    ),
    Ablation(
        "old leaders are not told",
        old_leaders_are_not_told,
        elections.test_row_32_old_leader_is_told_and_steps_down,
    ),
    Ablation(
        "reads confirmed by any reply",
        read_confirmed_by_any_reply,
        reads.test_row_25_same_term_reply_held_while_another_leader_writes_is_not_served,
    ),
    Ablation(
        "followers confirm any leader",
        dirty_replies_to_reads,
        reads.test_probe_of_an_old_leader_is_answered_with_the_term,
    ),
]
