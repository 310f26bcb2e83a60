"""The document of members, its changes, and the checks of an operator's commands."""

import json

import pytest

from cluster.control import changes, operator_commands
from cluster.control.changes import ChangeRefused
from cluster.control.document import CONTROL, NodeRecord, decode_document
from flo.wire.messages import member as wire
from flo.wire.messages.member import MembersChange
from tests.unit.members.documents import founded, of_data


def scene_of(document, *, away=(), old=(), level=14, elsewhere=()):
    return operator_commands.ClusterView(
        frozenset(document.nodes) - set(away),
        {number: each.voters for number, each in document.plan.items()},
        {node: 13 if node in old else 14 for node in document.nodes},
        level,
        14,
        frozenset(elsewhere),
    )


def carried_out(document, *order, **scene):
    return operator_commands.carry_out(document, MembersChange(*order), scene_of(document, **scene))


def notes_of(document, *order, **scene):
    after = carried_out(document, *order, **scene)
    return " ".join(
        operator_commands.notes(document, after, MembersChange(*order), scene_of(document, **scene))
    )


def test_a_document_is_read_back_without_fields_of_later_releases():
    document = changes.drain(founded("abc"), 2)._replace(level=14, is_held=True)
    content = json.loads(document.encode())
    content["later"] = content["nodes"]["1"]["later"] = 1
    assert decode_document(json.dumps(content).encode()) == document


def test_an_id_is_given_once_and_never_again():
    record = NodeRecord(incarnation="new")
    document = changes.join(founded("---"), record)._replace(version=1)
    assert changes.join(document, record) is document
    document = changes.forget(changes.remove(document, 4), 4)
    assert document.is_removed(4)
    assert not document.is_removed(5)
    assert changes.remove(document, 4) is document
    assert list(changes.join(document, NodeRecord(incarnation="next")).nodes) == [1, 2, 3, 5]


def test_the_end_of_a_removal_moves_no_data():
    leaving = changes.remove(founded("-----"), 1, {5})
    assert of_data(changes.forget(leaving, 1)) == of_data(leaving)


@pytest.mark.parametrize(
    "order",
    [
        (wire.REMOVE, 2),
        (wire.SET, 0, 4, ((1, b"a"),)),
        (wire.DRAIN, 2),
        (wire.REBALANCE,),
        (wire.UPGRADE,),
        (wire.HOLD,),
    ],
)
def test_a_repeated_command_changes_nothing(order):
    once = carried_out(founded("-----"), *order, level=13)
    assert carried_out(once, *order, level=13) == once


@pytest.mark.parametrize(
    ("zones", "order", "scene", "said"),
    [
        ("---", (wire.REMOVE, 3), {}, "flo node --join.*flo cluster set replication=2"),
        ("-", (wire.REMOVE, 1), {}, "the last node"),
        ("---", (wire.REMOVE, 4), {}, "there is no node 4: the cluster has the nodes 1, 2, 3"),
        ("---", (wire.SET, 0, 4), {}, "needs 4 nodes, and the cluster has 3"),
        ("---", (wire.SET, 0, 0, ((1, b"a b"),)), {}, "is not a valid zone name"),
        ("---", (wire.SET, 0, 0, ((1, b"\xff"),)), {}, "is not a valid zone name"),
        ("----", (wire.REMOVE, 1), {"away": (2, 3)}, "no majority in .*first start nodes 2 and 3"),
        (
            "-",
            (wire.DRAIN, 1),
            {},
            "no other node could lead .* and 3 more: first grow the cluster",
        ),
        ("---", (wire.DRAIN, 1), {"away": (2, 3)}, "first start nodes 2 and 3"),
        ("---", (wire.UPGRADE,), {"level": 13, "away": (3,)}, "node 3.*--force"),
        ("---", (wire.FORCE_UPGRADE,), {"level": 13, "old": (3,)}, "not supported by node 3"),
        (
            "---",
            (wire.FORCE_UPGRADE,),
            {"level": 13, "old": (3,), "away": (3,), "elsewhere": (3,)},
            "not supported by node 3",
        ),
    ],
)
def test_a_refusal_says_what_to_do(zones, order, scene, said):
    with pytest.raises(ChangeRefused, match=said):
        carried_out(founded(zones), *order, **scene)


def test_a_plan_whose_voters_are_away_is_refused():
    document = founded("aaabc", 3, 1)
    document = document._replace(
        plan={**document.plan, 0: document.plan[0]._replace(nodes=(1, 2, 3))}
    )
    with pytest.raises(ChangeRefused, match=r"leave partition 0 without a majority.*nodes 4 and 5"):
        carried_out(document, wire.REBALANCE, away=(4, 5))


def test_the_hundred_and_first_node_is_refused():
    with pytest.raises(ChangeRefused, match="the limit is 100"):
        changes.join(founded("-" * wire.NODES_MAX, 1, 1), NodeRecord(incarnation="new"))


@pytest.mark.parametrize("zones", ["---", "aab", "abc"])
@pytest.mark.parametrize("dead", [1, 2, 3])
def test_a_dead_one_of_three_nodes_can_be_removed_as_the_refusal_says(zones, dead):
    document = carried_out(founded(zones), wire.SET, 0, 2, away=(dead,))
    document = carried_out(document, wire.REMOVE, dead, away=(dead,))
    assert all(dead not in each.nodes for each in of_data(document))
    assert dead not in document.plan[CONTROL].voters


def test_force_passes_over_an_old_node_that_is_away_and_ends_a_hold():
    held = carried_out(founded("---"), wire.HOLD, level=13, old=(2, 3))
    assert (held.is_held, held.level) == (True, 0)
    scene = {"level": 13, "old": (3,), "away": (3,)}
    raised = carried_out(held, wire.FORCE_UPGRADE, **scene)
    assert (raised.is_held, raised.level) == (False, 14)
    assert "node 3 must run Flo 0.12.0" in notes_of(held, wire.FORCE_UPGRADE, **scene)


def test_notes_tell_who_votes():
    assert "each partition has one voter" in notes_of(founded("---"), wire.SET, 0, 2)
    assert "does not vote" in notes_of(founded("----"), wire.SET, 0, 4)
    assert "keep voting" in notes_of(founded("---", 2), wire.REBALANCE)
    assert not notes_of(founded("---"), wire.REBALANCE)
