"""Random plans with clients of Redis databases."""

from collections import Counter

import pytest

from cluster.partition.script_rounds import ScriptBatchScheduler
from cluster.primitives.redis import operations
from cluster.primitives.redis.scripts import rounds
from cluster.primitives.table import RULES
from cluster.storage.records import JOIN_KIND
from tests.simulation import ablations
from tests.simulation.kit import run
from tests.simulation.plan import SIZES, from_text, plan_of, to_text
from tests.simulation.shrink import failure_of
from tests.support.builds import interpreted_only
from tests.support.resting import rest_everywhere

FIXED_SEEDS = 5
ABLATION_SEEDS = 100
AT_LEAST = {
    **dict.fromkeys(("INCR", "ZPOPMIN", "XADD", "PEXPIRE", "script ended"), 30),
    **dict.fromkeys(("ZADD", "SADD", "HINCRBY", "LPOP", "drawn"), 70),
    **dict.fromkeys(("BLPOP", "BLMOVE", "BZPOPMIN", "XREADGROUP", "woken", "timed out"), 30),
    "EVAL": 250,
    "ZRANGE": 300,
    "FLUSHDB": 10,
    "watched": 80,
    "aborted": 30,
    "expired": 15,
    "not yet expired": 20,
    "not run": 20,
    "unknown, applied": 10,
    "unknown, not applied": 10,
    "snapshot installed": 2,
}
"""Minimum counts of judged cases and of faults, over all fixed seeds."""


@pytest.mark.nightly
def test_fixed_seeds_meet_every_case() -> None:
    met: Counter[str] = Counter()
    for seed in range(FIXED_SEEDS):
        for size in SIZES:
            simulation = run(plan_of(seed, size, has_redis=True))
            assert simulation.crowd.redis is not None
            met += simulation.crowd.redis.evidence + simulation.world.faults
    assert not {name: met[name] for name, least in AT_LEAST.items() if met[name] < least}


@pytest.mark.parametrize("size", SIZES)
def test_fresh_or_named_seed(size: int, fresh_or_named_seed: int) -> None:
    run(plan_of(fresh_or_named_seed, size, has_redis=True))


@pytest.mark.parametrize(
    "seed", [0, 1, *[pytest.param(n, marks=pytest.mark.long) for n in range(2, 40)]]
)
def test_work_that_takes_many_turns(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Scripts, entries, reads and stores rest all the time, so faults meet them halfway."""
    rest_everywhere(monkeypatch, steps=(2, 9)[seed % 2], store_bytes=6000)
    simulation = run(plan_of(seed, 3, has_redis=True))
    assert simulation.crowd.redis.evidence["EVAL"]


@pytest.mark.parametrize(
    "seed", [0, 1, 2, *[pytest.param(n, marks=pytest.mark.long) for n in range(3, 60)]]
)
def test_batches_in_parts(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Most requests count as large, so crashes, elections and snapshots meet them halfway."""
    monkeypatch.setattr("cluster.partition.proposing.WHOLE_BYTES_MAX", 120)
    monkeypatch.setattr("cluster.partition.staging.PART_BYTES", 40)
    simulation = run(plan_of(seed, 3, has_redis=True))
    entries = [entry for log in simulation.world.committed.values() for entry in log.values()]
    assert any(entry.data[0] == JOIN_KIND for entry in entries)


@pytest.mark.parametrize(
    "seed", [101, *[pytest.param(n, marks=pytest.mark.long) for n in range(20)]]
)
def test_batches_in_parts_that_rest(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    rest_everywhere(monkeypatch, steps=(2, 9, 0)[seed % 3])
    monkeypatch.setattr("cluster.partition.proposing.WHOLE_BYTES_MAX", 160)
    monkeypatch.setattr("cluster.partition.staging.PART_BYTES", 80)
    assert run(plan_of(seed, 3, has_redis=True)).crowd.redis.evidence["EVAL"]


def test_stored_plan_replays_exactly() -> None:
    plan = plan_of(5, 4, has_redis=True)
    assert run(plan).trace == run(from_text(to_text(plan, ""))).trace


def watched_keys_are_ignored(patch: pytest.MonkeyPatch) -> None:
    real = operations._transaction
    patch.setattr(
        operations, "_transaction", lambda db, commands, _, context: real(db, commands, (), context)
    )


def rounds_do_not_wait_for_the_log(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(ScriptBatchScheduler, "may_begin", True)


def effects_ignore_their_place(patch: pytest.MonkeyPatch) -> None:
    def apply(context, command):
        context.effects_run = command[6]
        return rounds.apply_effects(context, command)

    patch.setitem(RULES.handlers, rounds.EFFECTS, apply)


def replicas_draw_anew(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(rounds, "draw_of", lambda _place, _effect: -1)


@interpreted_only("it replaces functions of the server")
@pytest.mark.parametrize(
    ("switch_off", "verdict"),
    [
        (ablations.new_tries_take_new_sequences, "applied twice"),
        (ablations.unknown_is_told_as_not_run, "refused, yet applied"),
        (watched_keys_are_ignored, "a transaction ran although"),
        (rounds_do_not_wait_for_the_log, "is lost"),
        (replicas_draw_anew, "a script drew"),
        pytest.param(effects_ignore_their_place, "AssertionError", marks=pytest.mark.long),
        pytest.param(
            ablations.reads_without_confirmation, "a stale request", marks=pytest.mark.long
        ),
    ],
)
@pytest.mark.nightly(after=2)
def test_judge_notices(
    switch_off: ablations.SwitchOff, verdict: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    switch_off(monkeypatch)
    failures = (failure_of(plan_of(seed, 3, has_redis=True)) for seed in range(ABLATION_SEEDS))
    assert any(verdict in str(each) for each in failures)
