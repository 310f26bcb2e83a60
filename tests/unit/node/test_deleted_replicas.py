"""A node deletes a replica only if that cannot hold the last copy of a write, or a needed vote."""

from concurrent.futures import Future
from types import SimpleNamespace as Fake
from unittest.mock import Mock

import pytest

from cluster.control.document import CONTROL, Placement
from cluster.control.hosting import ReplicaManager
from cluster.levels import NEWEST
from cluster.raft.configuration import Configuration, ReplicaId
from cluster.storage.missing_store import PlaceholderStore
from cluster.storage.sealed_files import DataDirectoryError

OWN, OTHERS = ReplicaId(1, 0), tuple(ReplicaId(node, 0) for node in (2, 3, 4))
WITH = Configuration((OWN, *OTHERS[:2]), term=1, entry=5)
WITHOUT = Configuration(OTHERS, term=1, entry=7)


class Host:
    """Node 1 with one replica, which the plan and a committed configuration no longer name."""

    def __init__(self, number=0):
        self.partition = Mock(partition_id=number, commands_applied=0, is_idle=True)
        self.partition.group = Fake(last_index=9, members=Fake(own=OWN, current=WITH, peers=()))
        self.groups, self.is_busy = {number: self.partition}, False
        self.plan, self.committed = {number: Placement((2, 3, 4), 3)}, {number: WITHOUT}
        self.data = Mock(is_new=True, wal=Mock(lsn=8, durable_lsn=7))
        self.data.directory = Mock(replica_numbers={number: 0}, is_founder=True)
        topology = Fake(node_id=1, version=1, partition_count=1, configurations=self.committed)
        topology.document = Fake(plan=self.plan)
        devices = Mock(clock=Fake(monotonic=lambda: 0.0), rng=Fake(getrandbits=lambda _: 1))
        self.submit = devices.snapshot_executor.submit = Mock(return_value=Future())
        self.manager = ReplicaManager(topology, self.data, devices, self, has_control=True)

    def is_busy_with(self, _number):
        return self.is_busy

    def end_replica(self, number):
        del self.groups[number], self.data.directory.replica_numbers[number]

    def deletes(self):
        self.manager.tick()
        return self.data.wal.group().drop.called or self.data.detach_replica.called


def test_a_replica_that_has_left_is_deleted():
    assert Host().deletes()


def test_the_control_replica_stays():
    assert not Host(CONTROL).deletes()


@pytest.mark.parametrize(
    "why",
    [
        "the plan names it",
        "the configuration names it",
        "the configuration names its former id",
        "no configuration is committed",
        "it knows a later configuration",
        "its state is unreadable",
        "a job uses it",
        "the deletion cannot be recorded",
    ],
)
def test_a_replica_stays_if(why):
    host = Host()
    members = host.partition.group.members
    match why:
        case "the plan names it":
            host.plan[0] = Placement((1, 2, 3), 3)
        case "the configuration names it":
            host.committed[0] = WITH
        case "the configuration names its former id":
            host.committed[0], members.own = WITH, ReplicaId(1, 1)
        case "no configuration is committed":
            host.committed[0] = members.current = Configuration(OTHERS)
        case "it knows a later configuration":
            members.current = WITH._replace(entry=8)
        case "its state is unreadable":
            host.partition.replica.backing = PlaceholderStore(NEWEST, "a page")
        case "a job uses it":
            host.is_busy = True
        case _:
            host.data.directory.set_replica.side_effect = DataDirectoryError("the disk is full")
    assert not host.deletes()


def test_a_new_replica_waits_until_the_old_log_is_durably_dropped():
    host = Host()
    assert host.deletes()
    host.submit.return_value.set_result(None)
    host.plan[0] = Placement((1, 2, 3), 3)
    for durable_lsn, jobs in ((7, 1), (8, 2)):
        host.data.wal.durable_lsn = durable_lsn
        host.manager.hurry()
        host.manager.tick()
        assert host.submit.call_count == jobs


@pytest.mark.parametrize(
    "why",
    [
        None,
        "the directory is no founder's",
        "it is from an earlier start",
        "it has peers",
        "it has applied commands",
        "it has commands in progress",
        "the control partition has more than an identity",
        "another replica is in use",
    ],
)
def test_a_founder_keeps_its_replicas_if(why):
    host = Host(CONTROL if why and "control" in why else 0)
    partition = host.partition
    match why:
        case "the directory is no founder's":
            host.data.directory.is_founder = False
        case "it is from an earlier start":
            host.data.is_new = False
        case "it has peers":
            partition.group.members.peers = (2, 3)
        case "it has applied commands":
            partition.commands_applied, partition.read_applied.return_value = 1, True
        case "it has commands in progress":
            partition.is_idle = False
        case "the control partition has more than an identity":
            partition.commands_applied, partition.read_applied.return_value = 1, False
        case "another replica is in use":
            host.groups[1] = Mock(group=partition.group, commands_applied=1)
    assert host.manager.succeed() == host.data.directory.succeed.called == (why is None)
