"""Random plans on a cluster whose members change."""

from collections import Counter
from functools import partial

import pytest

from tests.simulation import member_ablations as ablations
from tests.simulation.kit import run
from tests.simulation.member_aims import AIMS, cut_off, lost_witness, rival_change
from tests.simulation.member_run import MemberRun, SwingRun
from tests.simulation.plan import SIZES_OF_MEMBERS, from_text, plan_of, to_text
from tests.support.builds import interpreted_only
from tests.support.resting import rest_everywhere

FIXED = ((0, 1), (1, 5), (2, 3), (3, 1), (4, 5), (5, 3), (6, 5))
"""Seeds and sizes."""
ABLATION_SEEDS = 40
AT_LEAST = {
    "node joined": 8,
    "node removed": 4,
    "ordered: remove": 2,
    "ordered: remove dead": 1,
    "ordered: drain": 1,
    "ordered: replication": 6,
    "ordered: zone": 3,
    "plan changed during a move": 6,
    "voter added": 25,
    "voter removed": 25,
    "replica deleted": 15,
    "deleted replica returns": 4,
    "disk lost": 4,
    "loss during a move": 3,
    "emptied founder refused": 1,
    "former directory returns": 2,
    "removed node returns": 1,
    "removed node refused": 2,
    "removed node stops": 4,
    "level raised after members changed": 1,
    "snapshot installed": 20,
}
"""Minimum counts over the fixed seeds."""
_TWO_HISTORIES = r"entry \d+ is RaftLogEntry|led by|contradicts committed entry"


def test_a_document_is_not_missed_while_its_store_rests(monkeypatch):
    rest_everywhere(monkeypatch, store_bytes=1)
    assert run(plan_of(0, 3, has_members=True)).answered


def test_fixed_seeds_meet_every_case():
    runs = [run(plan_of(seed, size, has_members=True)) for seed, size in FIXED]
    met = sum((each.world.faults for each in runs), Counter())
    assert not {name: met[name] for name, least in AT_LEAST.items() if met[name] < least}
    assert sum(each.answered for each in runs) > 500


@pytest.mark.parametrize("size", SIZES_OF_MEMBERS)
def test_fresh_or_named_seed(size, fresh_or_named_seed):
    run(plan_of(fresh_or_named_seed, size, has_members=True))


def test_a_plan_can_be_stored():
    plan = plan_of(1, 1, has_members=True)
    assert from_text(to_text(plan, "")) == plan


def test_seed_replays_exactly():
    one, other = (run(plan_of(1, 3, steps=200, has_members=True)) for _ in range(2))
    assert (one.trace, one.world.faults) == (other.trace, other.world.faults)


@pytest.mark.long
@pytest.mark.parametrize("voters", [3, 4, 5])
@pytest.mark.parametrize("aim", AIMS)
def test_aimed_faults_do_no_harm(aim, voters):
    simulation = SwingRun(0, aim, voters=voters)
    simulation.execute()
    assert simulation.world.faults[f"aimed: {aim.__name__}"]


def random_run(seed):
    return MemberRun(plan_of(seed, 5, has_members=True))


def run_of_the_former_release(seed):
    return random_run(5 * seed + 4)


def swing(aim, voters, low=1):
    return partial(SwingRun, aim=aim, voters=voters, low=low)


def case(ablation, make_run, verdict=_TWO_HISTORIES, marks=()):
    return pytest.param(ablation, make_run, verdict, id=ablation.__name__, marks=marks)


@interpreted_only("it replaces methods of the server")
@pytest.mark.parametrize(
    ("ablation", "make_run", "verdict"),
    [
        case(ablations.own_term_is_not_awaited, swing(rival_change, 4)),
        case(ablations.last_change_is_not_awaited, swing(cut_off, 3)),
        case(ablations.voters_change_at_once, swing(cut_off, 5)),
        case(ablations.nodes_count_in_place_of_replicas, swing(lost_witness, 4, low=3)),
        case(ablations.ids_outlive_a_deletion, swing(cut_off, 0), "after its data was deleted"),
        case(ablations.the_plan_deletes_replicas, random_run, "a voter was deleted"),
        case(ablations.nodes_are_removed_at_once, random_run, "a removed node counts"),
        case(ablations.members_change_before_the_upgrade, run_of_the_former_release, "not know"),
    ],
)
def test_each_protection_is_missed(ablation, make_run, verdict, monkeypatch):
    ablation(monkeypatch)

    def run_seeds():
        for seed in range(ABLATION_SEEDS):
            make_run(seed).execute()

    with pytest.raises(AssertionError, match=verdict):
        run_seeds()
