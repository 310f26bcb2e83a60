"""The replica of the control partition may be created at any moment of a node's life."""

from dataclasses import replace

from cluster.control.topology import CONTROL
from cluster.raft.messages import TERM
from tests.simulation.node import RARE_THINGS
from tests.simulation.world import World


def test_a_node_whose_log_has_just_failed_does_without_it():
    node = World(0, 3, setup=replace(RARE_THINGS, has_keys=True)).nodes[1]
    node.wal._buffer.failed = True
    node.handler.on_messages(2, [[TERM, CONTROL, 1]])
    assert CONTROL not in node.partitions
