"""The decisions of repair, for every combination of their facts."""

from dataclasses import fields
from itertools import product

import pytest

from cluster.partition.status import ReplicaStatus, StopCause
from cluster.raft.types import InvariantBrokenError
from cluster.repair import rules
from cluster.repair.rules import Action, DamageFacts, FailedEntry, Voters
from cluster.storage.wal_errors import WalDamaged, WalFailed

BOTH = (False, True)


def every(kind, **fixed):
    names = [each.name for each in fields(kind) if each.name not in fixed]
    choices = product(BOTH, repeat=len(names))
    return [kind(**dict(zip(names, values, strict=True)), **fixed) for values in choices]


def repairs(**fixed):
    return {rules.after_damage(facts) for facts in every(DamageFacts, **fixed)}


def test_damage_needs_no_operator_while_there_are_peers():
    assert repairs(has_peers=True) == {Action.REBUILD, Action.COPY}
    assert Action.COPY not in repairs(has_peers=False)


def test_a_first_damage_is_rebuilt_from_a_kept_snapshot_or_the_whole_log():
    first = {"was_rebuilt": False, "cannot_rebuild": False}
    assert repairs(**first, has_snapshot=True, is_replaceable=False) == {Action.REBUILD}
    assert repairs(**first, has_snapshot=False, has_whole_log=True) == {Action.REBUILD}


@pytest.mark.parametrize(
    "facts",
    [
        {"has_snapshot": False, "has_whole_log": False},
        {"has_snapshot": True, "is_replaceable": True},
        {"cannot_rebuild": True},
        {"was_rebuilt": True, "is_same_damage": True},
        {"was_rebuilt": True, "is_replaceable": True},
    ],
)
def test_no_rebuild_lacks_a_source_or_repeats_for_ever(facts):
    assert Action.REBUILD not in repairs(**facts)


def test_an_only_replica_without_an_intact_source_is_degraded():
    assert repairs(has_peers=False, cannot_rebuild=True) == {Action.DEGRADE}
    assert repairs(has_peers=False, was_rebuilt=False) == {Action.REBUILD, Action.DEGRADE}


def test_no_replica_is_degraded_while_an_intact_copy_may_exist():
    degraded = {
        (status, cannot_rebuild, voters)
        for status, cannot_rebuild, voters in product(ReplicaStatus, BOTH, product(BOTH, BOTH))
        if rules.without_repair(status, cannot_rebuild=cannot_rebuild, voters_damaged=voters)
        is Action.DEGRADE
    }
    assert degraded == {
        (ReplicaStatus.DAMAGED, True, (True, True)),
        (ReplicaStatus.AWAITING_COPY, True, (True, True)),
        (ReplicaStatus.AWAITING_COPY, False, (True, True)),
    }
    assert rules.while_degraded(rules.INTACT_FOR_S - 1) is Action.WAIT
    assert rules.while_degraded(rules.INTACT_FOR_S) is Action.COPY


@pytest.mark.parametrize("was_degraded", BOTH)
def test_only_an_entry_whose_result_nobody_can_have_seen_is_truncated(was_degraded):
    unseen = FailedEntry(is_known=True, is_applied=False, is_of_own_term=True, has_peers=False)
    for entry in [None, *every(FailedEntry)]:
        action = rules.before_degrading(entry, was_degraded=was_degraded)
        assert (action is Action.TRUNCATE_AND_DEGRADE) == (entry == unseen)
        would_stop_again = was_degraded or (entry and not (entry.is_known and entry.is_applied))
        assert (action is Action.DEGRADE) == (not would_stop_again)


@pytest.mark.parametrize(
    ("alive", "agreed", "differs", "sources"),
    [
        ([2, 3], [], False, [3, 2]),
        ([2], [], False, [2]),
        ([2, 3], [2], False, [2]),
        ([3], [2], False, [3]),
        ([3], [2], True, []),
        ([3], [9], True, [3]),
    ],
)
def test_a_copy_comes_from_the_best_peer_that_is_alive(alive, agreed, differs, sources):
    found = rules.copy_sources([2, 3], alive=alive, leaders=[3], agreed=agreed, differs=differs)
    assert found == sources


def test_a_second_damaged_snapshot_makes_a_follower_ask_other_peers():
    assert rules.after_damaged_snapshots(1, is_replaceable=True) is Action.WAIT
    assert rules.after_damaged_snapshots(2, is_replaceable=False) is Action.WAIT
    assert rules.after_damaged_snapshots(2, is_replaceable=True) is Action.COPY


def test_no_entries_are_compacted_during_a_repair():
    moved = {
        (status, has_damage)
        for status, has_damage in product(ReplicaStatus, BOTH)
        if rules.may_compact_stopped(status, has_damage=has_damage)
    }
    assert moved == {(ReplicaStatus.FAILED, False), (ReplicaStatus.CLOSED, False)}


def test_a_copy_cures_no_error_of_the_log():
    for error, leads in product([KeyError, InvariantBrokenError, WalDamaged, WalFailed], BOTH):
        action = rules.after_unmovable_log(StopCause("", error), peer_leads=leads)
        assert (action is Action.COPY) == (error is KeyError and leads)


def test_data_is_set_aside_only_if_every_partition_keeps_a_majority():
    healthy = Voters(planned=3, present=3, running_elsewhere=2)
    for planned, present, running in product(range(1, 6), range(1, 6), range(5)):
        has_spare = planned - 1 > planned // 2
        action = rules.after_lost_entries([3, planned], is_member=True)
        assert action is (Action.SET_ASIDE if has_spare else Action.ASK_OPERATOR)
        voters = Voters(planned=planned, present=present, running_elsewhere=running)
        action = rules.after_log_damage([healthy, voters])
        assert action is (Action.SET_ASIDE if has_spare and running > present // 2 else Action.WAIT)
    assert rules.after_lost_entries([3], is_member=False) is Action.ASK_OPERATOR
