"""The status of a replica changes only as its diagram says."""

import re
from itertools import product
from pathlib import Path
from random import Random

import pytest

from cluster.partition.status import (
    NO_CAUSE,
    TRANSITIONS,
    ReplicaStatus,
    StopCause,
    damage_cause,
    describe_stop,
    error_cause,
)
from cluster.raft.types import InvariantBrokenError
from cluster.state.errors import CorruptState
from cluster.storage.snapshots import SnapshotDamaged
from cluster.util.failure import ApplyFailure, entry_in
from tests.unit.node.compaction_kit import Keeper

S = ReplicaStatus
SERVING = (S.RUNNING, S.DEGRADED)
SERVER = Path(__file__).parents[3] / "cluster"


def replica_that_is(status):
    partition = Keeper(1).node.partitions[0]
    for step in {S.RUNNING: [], S.REBUILDING: [S.DAMAGED, status]}.get(status, [status]):
        partition.transition(step, StopCause("first"))
    return partition


def test_the_diagram_has_exactly_the_allowed_transitions():
    # A compiled checkout has only what the wheel has.
    pages = (each / "cluster/repair/DESIGN.md" for each in SERVER.parents)
    page = next(each for each in pages if each.exists()).read_text()
    groups = {"SERVING": SERVING, "ANY": set(S) - {S.CLOSED}}
    drawn = {
        (source, S[target])
        for name, target in re.findall(r"(\w+) --> (\w+)", page)
        for source in groups.get(name) or [S[name]]
    }
    assert drawn == {(source, target) for source in S for target in TRANSITIONS[source]}


@pytest.mark.parametrize("source", S)
def test_only_allowed_transitions_change_a_replica(source):
    for target in S:
        partition, is_allowed = replica_that_is(source), target in TRANSITIONS[source]
        if is_allowed or source is S.CLOSED:
            partition.transition(target)
        else:
            with pytest.raises(InvariantBrokenError, match=f"{source.name} to {target.name}"):
                partition.transition(target)
        assert partition.status is (target if is_allowed else source)
        assert partition.serves == (partition.status in SERVING) == (partition.stop_reason is None)


def test_a_stopped_replica_never_serves_again():
    assert [each for each in S if TRANSITIONS[each] & set(SERVING)] == [S.RUNNING]


@pytest.mark.parametrize("status", S)
def test_a_second_fault_interrupts_no_repair(status):
    failing, damaged = replica_that_is(status), replica_that_is(status)
    failing._fail(AssertionError("second"))
    damaged.stop_damaged("second")
    assert failing.status is (S.FAILED if status in SERVING else status)
    assert damaged.status is (S.DAMAGED if status in (*SERVING, S.FAILED) else status)
    assert damaged.damage == "second"


def test_reports_keep_the_sentences_of_earlier_releases():
    damage, awaits = (
        damage_cause("x"),
        "its state is damaged; it gets a copy from the other replicas",
    )
    assert damage == error_cause(CorruptState("x"))
    assert describe_stop(S.DAMAGED, damage) == "CorruptState: x"
    assert describe_stop(S.AWAITING_COPY, damage) == f"{awaits}. CorruptState: x"
    assert describe_stop(S.AWAITING_COPY, NO_CAUSE) == awaits
    assert describe_stop(S.INSTALLING, NO_CAUSE) == "a snapshot is being installed"
    assert describe_stop(S.REBUILDING, NO_CAUSE) == "its state was damaged and is being rebuilt"
    for last, entry in [(7, 7), (9, 0)]:
        cause = error_cause(AssertionError(), ApplyFailure(KeyError(), 7, last))
        assert (cause.error_type, cause.entry, entry_in(cause.text)) == (KeyError, entry, entry)


def test_only_the_partition_sets_its_status_and_only_findings_parse_it():
    def files_with(pattern):
        found = [each for each in SERVER.rglob("*.py") if re.search(pattern, each.read_text())]
        return [str(each.relative_to(SERVER)) for each in found]

    assert not files_with(r"(?<!self)(?<!_jobs)\.(is_stopped|damage|_status|_stop_cause) = ")
    parsing = r"(?<!def )\b(awaits_copy|entry_in)\(|startswith\(DAMAGED|stop_reason\."
    assert files_with(parsing) == ["findings/partitions.py"]


@pytest.mark.parametrize(("has_peers", "has_checkpoints"), list(product([False, True], repeat=2)))
def test_faults_at_any_moment_end_in_a_replacement_or_a_decision(has_peers, has_checkpoints):
    errors = [None, OSError("full"), CorruptState("page"), SnapshotDamaged("digest")]
    for seed in range(40):
        rng, keeper = Random(seed), Keeper(1)
        keeper.can_rebuild, keeper.executor.slow = True, True
        keeper.has_peers, keeper.has_checkpoints = has_peers, has_checkpoints
        partition = keeper.node.partitions[0]
        if seed % 2:
            keeper.installer.reinstall(0)
        for _ in range(12):
            keeper.reopen_error = rng.choice(errors)
            if rng.random() < 0.3:
                partition._fail(rng.choice([CorruptState("row"), AssertionError("bug")]))
            keeper.tick(rng.randrange(2))
        keeper.reopen_error = None
        partition.stop_damaged("last")
        keeper.tick(60)
        assert not keeper.failures, seed
        assert not keeper.installer.has_work, seed
        if keeper.replaced != [0]:
            assert partition.status is (S.AWAITING_COPY if has_peers else S.DAMAGED), seed
            assert has_peers or keeper.installer.cannot_rebuild(0), seed
