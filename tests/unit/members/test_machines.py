"""Plans and changes where machines run several members."""

from collections import Counter
from contextlib import suppress
from random import Random

import pytest

from cluster.control import changes, operator_commands
from cluster.control.changes import ChangeRefused
from cluster.control.document import CONTROL, DRAINING, LEAVING, NodeRecord, decode_document
from cluster.control.plan import planned
from cluster.control.progress import needed_machines
from flo.wire.messages import member as wire
from tests.unit.members.documents import copies, founded, of_data


def joined(document, machine, count, *, zone="", away=()):
    record = NodeRecord(zone=zone, incarnation=f"i{document.next_id}", machine=machine)
    return changes.join(document, record, away, count)


def grown(document, count):
    """Each node becomes the first of so many members."""
    for node in list(document.nodes):
        document = changes.set_machine(document, node, f"m{node}")
        for _ in range(count - 1):
            document = joined(document, f"m{node}", count)
    return document


def machines_of(document, nodes):
    return [document.nodes[node].machine or node for node in nodes]


def loads(document):
    """Replicas and preferred leaders of each node."""
    plan = of_data(document)
    return Counter(at for e in plan for at in e.nodes), Counter(e.nodes[0] for e in plan)


def changed(document, rng, away):
    node = rng.choice(list(document.nodes))
    record, zone = document.nodes[node], rng.choice(["", "a", "b", "c"])
    if record.state == LEAVING:
        return changes.forget(document, node)
    name, draw = record.machine or f"m{node}", rng.randrange(10)
    with suppress(ChangeRefused):
        if draw < 4:
            named = changes.set_machine(document, node, name)
            return joined(named, name, rng.randint(1, 3), zone=zone, away=away)
        if draw < 6:
            new = rng.choice(["", f"m{document.next_id}"])
            return joined(document, new, rng.randint(1, 2) if new else 1, zone=zone, away=away)
        if draw < 8:
            return changes.remove(document, node, away, machine=draw == 7)
        return changes.configure(document, rng.randint(1, 5), {node: zone}, away)
    return document


@pytest.mark.extended
def test_no_plan_of_10_000_layouts_has_two_replicas_on_one_machine():
    layouts = 0
    for seed in range(2_000):
        rng = Random(seed)
        document = founded(rng.choice(["-", "--", "---", "abc", "aab"]), 3, rng.choice([1, 3, 8]))
        for _ in range(10):
            away = {at for at in document.nodes if rng.random() < 0.15}
            before, document = document, changed(document, rng, away)
            layouts += document != before and len(set(document.machine_ids().values())) < len(
                document.nodes
            )
            staying = {at for at, each in document.nodes.items() if each.state != LEAVING}
            assert sorted(document.plan[CONTROL].nodes) == sorted(document.nodes), seed
            for nodes in [document.plan[CONTROL].voters, *(e.nodes for e in of_data(document))]:
                assert len(set(machines_of(document, nodes))) == len(nodes), seed
                assert staying.issuperset(nodes), seed
        if layouts >= 10_000:
            return
    raise AssertionError(f"only {layouts} layouts")


@pytest.mark.extended
def test_plans_are_full_even_within_machines_and_final():
    for seed in range(100):
        rng = Random(seed)
        document = founded(rng.choice(["-", "---", "abc"]), 3, rng.choice([4, 16, 33]))
        for _ in range(10):
            document = planned(changed(document, rng, ()))
            stored = decode_document(document.encode())
            assert planned(stored) == document, seed
            staying = [at for at, each in document.nodes.items() if each.state != LEAVING]
            count = min(document.replication, len(set(machines_of(document, staying))))
            assert {len(each.nodes) for each in of_data(document)} == {count}, seed
            for node in staying:
                siblings = [at for at in document.siblings(node) if at in staying]
                assert len({document.nodes[at].zone for at in siblings}) == 1, seed
                for load in loads(document):
                    assert all(load[node] - load[at] <= 1 for at in siblings), seed


def test_one_machine_with_eight_members_has_one_copy_and_one_voter():
    document = grown(founded("-", partitions=32), 8)
    assert {each.nodes[1:] for each in of_data(document)} == {()}
    assert loads(document)[1] == dict.fromkeys(range(1, 9), 4)
    assert document.plan[CONTROL].voters == (1,)
    assert needed_machines(document) == ((tuple(range(1, 9)), (*range(32), CONTROL)),)
    with pytest.raises(ChangeRefused, match="needs 2 machines, and the cluster has 1"):
        changes.configure(document, 2, {})
    with pytest.raises(ChangeRefused, match="the machine of node 3 is the last machine"):
        changes.remove(document, 3, machine=True)
    assert 3 not in loads(changes.remove(document, 3))[0]


def test_further_members_take_replicas_only_from_their_own_machine():
    before = founded("abc", partitions=24)
    after = grown(before, 4)
    assert loads(after) == (dict.fromkeys(range(1, 13), 6), dict.fromkeys(range(1, 13), 2))
    assert len(copies(before, after)) == 3 * 18
    assert after.plan[CONTROL].voters == (1, 2, 3)
    assert not needed_machines(after)
    assert not needed_machines(founded("-")), "nobody takes one node for several"


def test_a_machine_gets_its_replicas_when_its_last_member_joins():
    before = grown(founded("---", partitions=16), 2)
    half = joined(before, "new", 2, zone="z")
    assert of_data(half) == of_data(before)
    assert half.plan[CONTROL].nodes[-1] == 7
    whole = joined(half, "new", 2, away={7})
    assert whole.nodes[8].zone == "z"
    assert [loads(whole)[0][node] for node in (7, 8)] == [8, 8], "node 7 is only starting"


def test_a_member_that_is_away_gets_nothing_that_its_sibling_can_take():
    before = grown(founded("----", partitions=16), 2)
    assert 5 not in copies(before, changes.remove(before, 4, {5}, machine=True))


@pytest.mark.parametrize("undo", [False, True])
def test_draining_a_machine_does_not_cancel_the_removal_of_a_member(undo):
    document = changes.remove(grown(founded("----"), 2), 6)
    assert changes.drain(document, 2, undo=undo, machine=True).nodes[6].state == LEAVING


def test_a_machine_is_drained_removed_renamed_and_zoned_as_a_whole():
    document = grown(founded("----"), 2)
    scene = operator_commands.ClusterView(
        frozenset(document.nodes), {at: e.voters for at, e in document.plan.items()}, {}, 18, 18
    )

    def states(kind, start=document):
        after = operator_commands.carry_out(start, wire.MembersChange(kind, 6), scene)
        return after, {at: each.state for at, each in after.nodes.items() if each.state != "active"}

    drained, found = states(wire.DRAIN_MACHINE)
    assert found == {2: DRAINING, 6: DRAINING}
    assert states(wire.UNDRAIN_MACHINE, drained)[1] == {}
    left, found = states(wire.REMOVE_MACHINE)
    assert found == {2: LEAVING, 6: LEAVING}
    with pytest.raises(ChangeRefused, match="2 machines would be left for 3 replicas"):
        changes.remove(left, 1, machine=True)
    renamed = changes.set_machine(document, 6, "moved")
    assert (renamed.siblings(2), renamed.plan) == ((2, 6), document.plan)
    with pytest.raises(ChangeRefused, match=r"node 1 is on another machine than .* named m1"):
        changes.set_machine(document, 6, "m1")
    assert changes.set_zone(document, 6, "z").nodes[2].zone == "z"
    with pytest.raises(ChangeRefused, match="nodes 2 and 6 are on one machine"):
        changes.configure(document, 0, {2: "y", 6: "z"})


def test_a_document_without_machines_is_stored_as_before():
    assert b"machine" not in joined(founded("---"), "", 1).encode()
