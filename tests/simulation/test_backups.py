"""Random plans on a cluster that is being backed up."""

from collections import Counter
from dataclasses import replace

import pytest

from bench.chaos.histories.explain import Violation
from cluster.control.topology import CONTROL
from cluster.gate.request import ClientRequest, ProtocolLimits
from flo._util.api_keys import digest_of
from flo.wire.messages.access import READ, AccessKeyCreate, AccessKeysChanged
from flo.wire.messages.backup import RestorePointCreate, RestorePointCreated
from flo.wire.messages.core import CallContext
from flo.wire.status import Reason
from tests.simulation import backup_ablations as ablations
from tests.simulation.backup_aims import AIMS, late_order, lost_entry, there_and_back
from tests.simulation.backup_run import BackupRun
from tests.simulation.kit import run
from tests.simulation.node import WITH_RUNS
from tests.simulation.plan import SIZES, from_text, plan_of, to_text
from tests.simulation.releases import PRESENT
from tests.simulation.run import Run
from tests.simulation.world import World

FIXED_SEEDS = (0, 1, 3, 4, 6)
ABLATION_SEEDS = 40
AT_LEAST = {
    "cut during the faults": 25,
    "cut with API keys": 15,
    "cut with a write that began after it was asked for": 8,
    "digest": 60,
    "known by a read": 20,
    "post pending": 40,
    "post delivered and still pending": 40,
    "two cuts at once": 20,
    "hold of a partition that the asked node lacks": 30,
    "deposed during a hold": 1,
    "the log was compacted": 10,
    "snapshot installed": 3,
    **{f"aimed: {each.__name__}": 1 for each in AIMS},
}
"""Minimum counts of judged cases and of faults, over all fixed seeds."""


def test_fixed_seeds_meet_every_case():
    met = Counter()
    for seed in FIXED_SEEDS:
        for size in SIZES:
            simulation = run(plan_of(seed, size, has_backups=True))
            met += simulation.met + simulation.world.faults
    assert not {name: met[name] for name, least in AT_LEAST.items() if met[name] < least}


@pytest.mark.parametrize("size", SIZES)
def test_fresh_or_named_seed(size, fresh_or_named_seed):
    run(plan_of(fresh_or_named_seed, size, has_backups=True))


def test_a_hand_over_to_a_node_whose_disk_is_replaced_meanwhile():
    run(plan_of(70088791017036, 3, has_backups=True))


def test_a_plan_can_be_stored():
    plan = plan_of(1, 5, has_backups=True)
    assert from_text(to_text(plan, "")) == plan


def aimed(seed, size, aim):
    """A run without other faults."""
    plan = replace(plan_of(seed, size, has_backups=True), events=(), workers=())
    simulation = BackupRun(plan, [aim])
    simulation.execute()
    return simulation.met


def test_a_leader_that_was_deposed_and_is_back_within_its_hold():
    met = sum((aimed(seed, 3, there_and_back) for seed in range(2)), Counter())
    assert met["deposed and back within a hold"] >= 2
    assert met["cut during the faults"]


@pytest.mark.parametrize(
    ("ablation", "aim", "size", "verdict"),
    [
        pytest.param(ablations.NO_HOLD, late_order, 3, "chain|without its source", id="hold"),
        pytest.param(
            ablations.APPEND_AFTER_THE_HOLD, late_order, 3, "chain|without its source", id="late"
        ),
        pytest.param(
            ablations.NO_CHECK_OF_THE_TERM, there_and_back, 3, "chain|without its source", id="term"
        ),
        pytest.param(ablations.ANSWER_BEFORE_THE_COMMIT, lost_entry, 5, "lacks a cut", id="commit"),
        pytest.param(ablations.NO_TIMER, late_order, 3, "still held", id="timer"),
    ],
)
def test_each_protection_is_missed(ablation, aim, size, verdict, monkeypatch):
    ablations.switch_off(monkeypatch, *ablation)

    def run_seeds():
        for seed in range(ABLATION_SEEDS):
            aimed(seed, size, aim)

    with pytest.raises((Violation, AssertionError), match=verdict):
        run_seeds()


def test_a_node_that_has_missed_the_first_key_makes_no_cut_without_it():
    simulation = Run(replace(plan_of(0, 5), workers=(), steps=0, events=()))
    setup = replace(WITH_RUNS, has_keys=True, release=PRESENT)
    world = simulation.world = World(
        0, 5, log_bytes_max=1 << 20, replicas=((1, 2, 3),), setup=setup
    )
    simulation.crowd.drains()

    def ask(node, body):
        answers = []
        world.nodes[node].ask(
            ClientRequest(body, CallContext(deadline_ms=10_000), ProtocolLimits()), answers.append
        )
        simulation._until(lambda: bool(answers), "no answer")
        return answers[0]

    for pair in world.pairs:
        world.connect(*pair)
    simulation._until(lambda: world.nodes[1].group.is_ready, "no leader")
    before = ask(5, RestorePointCreate())
    assert [each.partition for each in before.marks] == [0]

    # Without space it cannot create its replica of the control partition.
    world.nodes[5].storage.space_bytes = 0
    assert isinstance(ask(1, AccessKeyCreate(b"k", digest_of(b"k"), READ)), AccessKeysChanged)
    assert CONTROL not in world.nodes[5].partitions
    assert ask(5, RestorePointCreate()).reason is Reason.SHARD_BUSY

    world.nodes[5].storage.heal()
    simulation._until(lambda: CONTROL in world.nodes[5].partitions, "no control partition")
    after = ask(5, RestorePointCreate())
    assert isinstance(after, RestorePointCreated)
    assert [each.partition for each in after.marks] == [0, CONTROL]
