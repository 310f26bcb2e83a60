"""Random plans on a cluster whose API keys come and go."""

from collections import Counter
from dataclasses import replace

import pytest

from cluster.control.topology import CONTROL
from cluster.gate.callers import ConnectionOrigin
from cluster.gate.request import ClientRequest, ProtocolLimits
from cluster.services.access import ApiKeySync
from flo._util.api_keys import digest_of
from flo.wire.messages.access import WRITE, AccessKeyCreate, AccessKeyRemove, AccessKeysChanged
from flo.wire.messages.core import CallContext, KvPut
from tests.simulation.key_run import KeyRun
from tests.simulation.node import SimData
from tests.simulation.plan import SIZES, plan_of
from tests.support.builds import interpreted_only
from tests.support.resting import rest_everywhere

FIXED_SEEDS = 3
ABLATION_SEEDS = 300
AT_LEAST = {"let in": 100, "put with a removed key": 50, "behind": 10, "removed": 15}


def run(seed, size):
    simulation = KeyRun(plan_of(seed, size))
    simulation.execute()
    return simulation.met


@pytest.mark.parametrize("seed", [1, 2])
def test_a_change_is_not_missed_while_its_store_rests(seed, monkeypatch):
    rest_everywhere(monkeypatch, store_bytes=1)
    assert run(seed, 3)["let in"]


def test_fixed_seeds_meet_every_case():
    met = sum((run(seed, size) for seed in range(FIXED_SEEDS) for size in SIZES), Counter())
    assert not {name: met[name] for name, least in AT_LEAST.items() if met[name] < least}


@pytest.mark.parametrize(("seed", "size"), [(26, 4), (26, 5), (35, 3)])
def test_a_repeated_change_that_meets_its_first_try(seed, size):
    assert run(seed, size)["removed"]


@pytest.mark.parametrize("size", SIZES)
def test_fresh_or_named_seed(size, fresh_or_named_seed):
    run(fresh_or_named_seed, size)


def nobody_is_waited_for(patch):
    patch.setattr(ApiKeySync, "unconfirmed", lambda _self, _version: ([], False))


def keys_are_not_stored(patch):
    patch.setattr(SimData, "store_keys", lambda _self, _table: None)


def missed_changes_are_not_noticed(patch):
    patch.setattr(ApiKeySync, "_heard_version", lambda _self, _version, is_first: None)


@pytest.mark.long
@interpreted_only("it replaces functions of the server")
@pytest.mark.parametrize(
    "ablation", [nobody_is_waited_for, keys_are_not_stored, missed_changes_are_not_noticed]
)
def test_each_protection_is_missed(ablation, monkeypatch):
    ablation(monkeypatch)

    def run_seeds():
        for seed in range(ABLATION_SEEDS):
            run(seed, 3)

    with pytest.raises(AssertionError, match=r"removed keys|Key\(name"):
        run_seeds()


def test_a_removal_waits_until_a_node_that_only_others_reach_has_stopped_serving():
    simulation = KeyRun(replace(plan_of(0, 3), steps=0, events=()))
    world, answers = simulation.world, []
    simulation.crowd.drains()

    def change(body):
        answers.clear()
        leader.ask(
            ClientRequest(body, CallContext(deadline_ms=10_000), ProtocolLimits()), answers.append
        )
        simulation._until(lambda: bool(answers), "no answer")
        return answers[0]

    for pair in world.pairs:
        world.connect(*pair)
    leader = world.nodes[1]
    assert change(AccessKeyCreate(b"k", digest_of(b"k"), WRITE)) == AccessKeysChanged(True)
    leader = next(each for each in world.nodes.values() if each.partitions[CONTROL].group.is_leader)
    far = world.nodes[2 if leader.node_id == 3 else 3]
    world.parted.add(tuple(sorted((leader.node_id, far.node_id))))
    world.disconnect(leader.node_id, far.node_id)
    assert change(AccessKeyRemove(b"k")) == AccessKeysChanged(True, (far.node_id,))
    caller = far.router.admission.gate.enter("flo", ConnectionOrigin("10.0.0.1"))
    assert caller.present(b"k") or caller.refuse(KvPut(b"n", b"k", b"v"))
