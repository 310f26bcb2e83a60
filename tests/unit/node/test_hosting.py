"""Simulated nodes follow a plan: reconfiguration, hosting, topology and levels together."""

from collections.abc import Callable
from dataclasses import replace

import pytest

from cluster.control.document import CONTROL, MembershipDocument, Placement
from cluster.levels import MEMBERS, NEWEST
from cluster.membership.registry import MembershipChangeResult, MembershipEdit
from cluster.partition.status import ReplicaStatus
from cluster.raft.types import NodeId
from tests.simulation.devices import SimStorage
from tests.simulation.node import Setup, SimNode
from tests.simulation.world import World
from tests.support.memory_files import Crash

SETUP = Setup(is_new_cluster=True, has_keys=True)


class Four:
    """Four nodes; partition 0 begins on the first three."""

    def __init__(self) -> None:
        wal = replace(SETUP.wal, segment_bytes=20_000, batch_bytes_max=10_000)
        setup = replace(SETUP, wal=wal)
        self.world = World(1, 4, replicas=((1, 2, 3),), setup=setup, log_bytes_max=1 << 20)
        self.nodes = self.world.nodes
        self.until(lambda: all(CONTROL in each.partitions for each in self.nodes.values()))
        self.until(lambda: self.nodes[1].replica.level == NEWEST)

    def step(self) -> None:
        world = self.world
        world.clock.now += 0.05
        for pair in world.pairs:
            world.connect(*pair)
        running = [each for each in self.nodes.values() if each.runs]
        for node in running:
            node.tick()
        for _ in range(3):
            for node in running:
                node.run_callbacks()
            for a, b in world.links:
                world.deliver(a, b, 1000)
        world.check()

    def until(self, is_reached: Callable[[], object]) -> None:
        for _ in range(1000):
            if is_reached():
                return
            self.step()
        raise AssertionError("not reached in 50 s")

    def run(self, seconds: float) -> None:
        end = self.world.clock.now + seconds
        self.until(lambda: self.world.clock.now >= end)

    def plan(self, *nodes: NodeId, voters: int = 3) -> None:
        def edit(old: MembershipDocument) -> MembershipDocument:
            plan = {**old.plan, 0: Placement(nodes, voters)}
            return old._replace(plan=plan, plan_version=old.plan_version + 1)

        outcomes: list[object] = []
        registry = self.nodes[2].parts.members.registry
        assert registry is not None
        registry.change(MembershipEdit(edit, "plan"), outcomes.append)
        self.until(lambda: outcomes)
        assert isinstance(outcomes[0], MembershipChangeResult)

    def arrive(self, *nodes: NodeId) -> None:
        self.until(
            lambda: all(
                each.topology.document.plan[0].nodes == nodes
                and each.topology.is_settled(0)
                and (0 in each.partitions) == (each.node_id in nodes)
                for each in self.nodes.values()
                if each.runs
            )
        )

    def restart(self, node_id: NodeId, *, loses_disk: bool = False) -> SimNode:
        self.world.crash(node_id, Crash.SYNCED)
        if loses_disk:
            self.world.replace_disk(node_id)
        self.world.restart(node_id)
        return self.nodes[node_id]


@pytest.fixture
def four() -> Four:
    return Four()


def test_replica_is_deleted_and_returns_with_another_id(four: Four) -> None:
    first = four.nodes[1]
    four.plan(4, 2, 3)
    four.arrive(4, 2, 3)
    assert 0 not in first.wal.used_groups
    assert 0 not in first.directory.replica_numbers
    four.plan(1, 2, 3)
    four.arrive(1, 2, 3)
    assert first.group.members.own.number
    assert first.group.members.is_voter


def test_node_without_a_replica_knows_the_leader_by_its_pulse(four: Four) -> None:
    dispatcher = four.nodes[4].dispatcher
    four.nodes[1].group.transfer_leadership(3)
    four.nodes[1].parts.request_turn(0)
    four.until(lambda: four.nodes[3].group.is_leader)
    four.run(0.3)
    assert dispatcher.leader_of(0) == 3


@pytest.mark.parametrize("steps", range(0, 24, 3))
def test_move_ends_after_a_power_cut_of_both_nodes(four: Four, steps: int) -> None:
    four.plan(4, 2, 3)
    four.run(steps * 0.05)
    four.restart(1)
    four.restart(4)
    four.arrive(4, 2, 3)
    four.until(lambda: 0 not in four.nodes[1].wal.used_groups)


def test_replica_whose_install_waits_is_deleted(four: Four) -> None:
    third = four.nodes[3]
    third.partition.transition(ReplicaStatus.INSTALLING)
    third.parts.installer._installing[0] = 1 << 60
    four.plan(1, 2, 4)
    four.arrive(1, 2, 4)
    assert not third.parts.installer.has_work


def test_log_of_a_new_replica_is_added_before_another_thread_looks_for_it(
    four: Four, monkeypatch: pytest.MonkeyPatch
) -> None:
    fourth, had_log = four.nodes[4], list[bool]()
    open_replica = fourth.open_replica

    def opened(number: int) -> None:
        had_log.append(number in fourth.wal._groups)
        open_replica(number)

    monkeypatch.setattr(fourth, "open_replica", opened)
    four.plan(1, 2, 4)
    four.until(lambda: had_log)
    assert had_log == [True]


def test_learner_that_is_rebuilt_finds_its_resting_leader(four: Four) -> None:
    four.plan(1, 2, 3, 4)
    four.arrive(1, 2, 3, 4)
    four.run(2)
    fourth = four.nodes[4]
    fourth.parts.replace(0)
    assert not fourth.group.leader
    four.until(lambda: fourth.group.leader == 1)


def test_emptied_founder_gives_up_its_replicas_and_gets_new_ones(four: Four) -> None:
    third = four.restart(3, loses_disk=True)
    four.until(lambda: not third.directory.is_founder)
    assert third.directory.level >= MEMBERS
    four.until(
        lambda: (
            len(third.partitions) == 2
            and all(
                each.serves and each.group.members.is_voter for each in third.partitions.values()
            )
        )
    )
    assert all(third.directory.replica_numbers.values())


def test_founder_keeps_replicas_that_have_been_in_use(four: Four) -> None:
    assert not four.nodes[3].parts.members.hosting.succeed()
    assert four.nodes[3].partition.serves


def test_replica_that_could_not_be_recorded_is_not_left_behind(four: Four) -> None:
    fourth = four.nodes[4]
    four.until(lambda: fourth.directory.level == NEWEST)
    fourth.directory._storage = SimStorage(four.world.faults)
    fourth.directory._storage.space_bytes = 0
    four.plan(1, 2, 4)
    four.until(lambda: fourth.parts.members.hosting.failure)
    four.run(1.0)
    assert 0 not in fourth.replicas
    assert 0 not in fourth.all_snapshots
    assert "ENOSPC" in fourth.parts.members.hosting.failure
    fourth.directory._storage.heal()
    four.arrive(1, 2, 4)
    assert not fourth.parts.members.hosting.failure
