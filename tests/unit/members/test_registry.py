"""Which changes raise the level of a cluster that has not been upgraded yet."""

from functools import partial
from types import SimpleNamespace

import pytest

from cluster import NodeConfig
from cluster.control import changes
from cluster.control.topology import Topology
from cluster.membership import registry
from cluster.membership.registry import MembershipEdit, MembershipStore
from tests.support.builds import interpreted_only

pytestmark = interpreted_only("the registry gets stand-ins for the parts of a node")

DRAIN = partial(changes.drain, node_id=2)


@pytest.fixture
def tried(tmp_path, monkeypatch):
    """The outcome of a dry run at level 13, which must not create the control partition."""
    monkeypatch.setattr(registry, "control_relay", lambda _dispatcher: None)
    config = NodeConfig(tmp_path, node_id=1, members="a:1,b:1,c:1", secret=bytes(range(64)))
    founding = SimpleNamespace(
        cluster_id="c1",
        zones={1: "", 2: "", 3: ""},
        replicas=((1, 2, 3),),
        replication=3,
        partition_count=1,
    )

    def dry_run(edit, *, lacking=None, may_raise_level=True):
        outcome = []
        MembershipStore(
            Topology(config, founding),
            founding,
            SimpleNamespace(timeout_s=1),
            groups={0: SimpleNamespace(replica=SimpleNamespace(level=13))},
            upgrade=SimpleNamespace(lacking=lambda _level: lacking),
            audit=None,
            open_control=pytest.fail,
        ).change(
            MembershipEdit(edit, "x", is_dry=True, may_raise_level=may_raise_level), outcome.append
        )
        return outcome[0]

    return dry_run


def test_a_change_of_members_raises_the_level_unless_something_forbids_it(tried):
    assert tried(DRAIN).after.level == 14
    assert tried(DRAIN, lacking="node 3 is old").message == "node 3 is old"
    assert (
        "wait until the cluster is upgraded to level 14"
        in tried(DRAIN, may_raise_level=False).message
    )
    assert "is held" in tried(lambda it: DRAIN(it)._replace(is_held=True)).message


@pytest.mark.parametrize(
    "edit",
    [
        partial(changes.set_address, node_id=2, address="d:1"),
        partial(changes.set_zone, node_id=2, zone="b"),
        lambda document: document._replace(is_held=True),
    ],
)
def test_what_moves_nothing_keeps_the_way_back_open(tried, edit):
    before, after = tried(edit, lacking="node 3 is old")
    assert after != before
    assert after.level == 0


def test_a_machine_needs_its_own_level(tried):
    name = partial(changes.set_machine, node_id=1, machine="m")
    assert tried(name).after.level == 18
    assert tried(name, lacking="node 3 is old").message == "node 3 is old"
