"""Levels: what raises a partition's, what an older program may still open, and what it is told."""

import json

import pytest

from cluster import levels
from cluster.control.bootstrap_config import BootstrapParameters
from cluster.control.data_directory import DataDirectory, read_founding
from cluster.control.topology import CONTROL
from cluster.control.upgrade import UpgradeCoordinator
from cluster.levels import FIRST, LEVELS, NEWEST, Level, decode_level, encode_level
from cluster.partition.replica import Replica
from cluster.primitives.kv.layouts import PUT
from cluster.primitives.table import COMMANDS, SINCE, new_machine
from cluster.raft.types import LogFullError, LogPosition
from cluster.state.errors import UnknownCommand
from cluster.storage.records import LEVEL_KIND
from cluster.storage.sealed_files import FIRST_FORMAT, LEVEL_FORMAT, DataDirectoryError
from cluster.util.addresses import parse_members
from flo.wire.messages.core import KvPut, Stored
from flo.wire.status import Reason
from tests.support.memory_store import MemoryStore
from tests.unit.node.kit import FakeGroup, FakePartition, ManualClock
from tests.unit.node.small_cluster import SmallCluster
from tests.unit.state.helpers import Bench, incr, level_entry, put

FIRST_COMMANDS = {
    0x100: 6,
    0x103: 3,
    0x10B: 3,
    0x10D: 5,
    0x10E: 3,
    0x111: 2,
    0x113: 4,
    0x130: 5,
    0x132: 8,
    0x13D: 6,
    0x13F: 5,
    0x140: 3,
    0x150: 11,
    0x151: 4,
    0x152: 4,
    0x153: 7,
    0x154: 5,
    0x155: 9,
    0x159: 6,
    0x15A: 6,
    0x15C: 3,
    0x170: 6,
    0x171: 5,
    0x172: 3,
    0x174: 4,
    0x178: 3,
    0x17D: 4,
    0x17F: 2,
    0xF001: 1,
    0xF002: 3,
    0xF010: 2,
    0xF011: 5,
    0xF020: 7,
}
"""Codes of the commands that 0.1.0 can read in a log, with the number of their arguments."""
NEXT = Level(NEWEST + 1, "9.9.9", "Made for these tests.")
WAIT_S = 3600.0


def test_levels_are_numbered_without_a_gap_and_name_their_release():
    assert [each.number for each in LEVELS] == list(range(FIRST, NEWEST + 1))
    assert all(each.release and each.changes for each in LEVELS)
    assert (FIRST, LEVELS[0].release) == (3, "0.1.0")


def test_only_commands_of_the_first_release_may_stand_in_a_log_of_the_first_level():
    first = {code: len(each.layout) for code, each in COMMANDS.items() if each.level == FIRST}
    assert first == FIRST_COMMANDS, "a new command needs `level=`, a changed one a new code"


def test_a_level_entry_keeps_its_layout():
    """Every later release reads it, to say which one helps."""
    assert encode_level(4, "0.2.0") == b"\x04\x000.2.0"
    assert decode_level(b"\x04\x000.2.0") == (4, "0.2.0")


# The state


def raised(bench, level):
    entry = level_entry(bench.replica.applied_index + 1, level)
    bench.log.append(entry)
    bench.results += bench.replica.apply([entry], entry.index)


def test_a_state_begins_at_the_first_level_and_keeps_what_it_was_raised_to():
    bench = Bench()
    bench.one(put(b"key", b"1"))
    assert bench.replica.level == FIRST
    raised(bench, NEWEST)
    assert bench.replica.level == NEWEST
    raised(bench, FIRST)
    assert bench.replica.level == NEWEST
    bench.one(incr(b"count"))
    before = bench.replica.digest()
    for again in (bench.crash, bench.restart, bench.copy):
        again()
        assert (bench.replica.level, bench.replica.digest()) == (NEWEST, before)


def test_an_entry_of_a_later_level_stops_the_replica_and_names_the_release():
    bench = Bench()
    with pytest.raises(UnknownCommand, match=r"level 99.* use Flo 12\.0 or newer"):
        bench.replica.apply([level_entry(1, 99, "12.0")], 1)


def test_a_state_of_a_later_level_is_not_loaded():
    store = MemoryStore()
    newer = Replica(store, new_machine(newest_level=99))
    newer.apply([level_entry(1, 99, "12.0")], 1)
    newer.close()
    with pytest.raises(UnknownCommand, match=r"use Flo 12\.0 or newer"):
        Replica(store, new_machine())


# The data directory


@pytest.fixture
def founded():
    """Parameters of a node alone."""
    return BootstrapParameters(members=parse_members("1=a:1"))


def written_format(path):
    return json.loads((path / "founding.json").read_text())["format"]


def test_a_directory_keeps_the_first_format_until_its_level_is_raised(tmp_path, founded):
    directory = DataDirectory(tmp_path, 1, founded)
    assert (directory.level, written_format(tmp_path)) == (FIRST, FIRST_FORMAT)
    incarnation = directory.incarnation
    directory.note_level(NEWEST)
    assert (directory.level, written_format(tmp_path)) == (NEWEST, LEVEL_FORMAT)
    directory.note_level(FIRST)
    directory.close()
    again = DataDirectory(tmp_path, 1, founded)
    assert (again.level, again.incarnation) == (NEWEST, incarnation)
    assert read_founding(tmp_path) == again.founding
    again.close()


def test_a_directory_of_a_later_level_names_the_release_that_opens_it(
    tmp_path, founded, monkeypatch
):
    directory = DataDirectory(tmp_path, 1, founded)
    with monkeypatch.context() as later:
        later.setattr(levels, "LEVELS", (*LEVELS, NEXT))
        directory.note_level(NEXT.number)
    directory.close()
    complaint = rf"{tmp_path} is at level {NEXT.number}.* use Flo 9\.9\.9 or newer"
    with pytest.raises(DataDirectoryError, match=complaint):
        DataDirectory(tmp_path, 1, founded)
    with pytest.raises(DataDirectoryError, match=complaint):
        read_founding(tmp_path)


def test_a_level_that_could_not_be_noted_does_not_count(tmp_path, founded):
    directory = DataDirectory(tmp_path / "data", 1, founded)
    (tmp_path / "data").rename(tmp_path / "away")
    with pytest.raises(DataDirectoryError, match="cannot write"):
        directory.note_level(NEWEST)
    assert directory.level == FIRST
    directory.close()


# When it is raised


class Group(FakeGroup):
    """Keeps what is proposed."""

    is_named = True

    def __init__(self):
        super().__init__(1, (1, 2, 3))
        self.term = 1
        self.leader = 1
        self.proposed = []
        self.is_full = False

    def propose(self, payload, kind):
        if self.is_full:
            raise LogFullError
        assert kind == LEVEL_KIND
        self.proposed.append(decode_level(payload))
        return LogPosition(self.term, len(self.proposed))


class OneState:
    level = FIRST


class Cluster:
    """Node 1 of three, which leads one partition."""

    def __init__(self, **settings):
        self.clock = ManualClock()
        self.partition = FakePartition(0, 1)
        self.group = self.partition.group = Group()
        self.partition.replica = OneState()
        self.noted = []
        self.upgrade = UpgradeCoordinator(
            1,
            (1, 2, 3),
            {0: self.partition},
            self.clock,
            lambda _: None,
            note_level=self.noted.append,
            **{"wait_s": WAIT_S, **settings},
        )

    def connect(self, node, level=NEWEST):
        self.upgrade.heard(node, level)
        self.upgrade.connected(node)

    def after(self, seconds):
        self.clock.advance(seconds)
        self.upgrade.tick()
        return self.group.proposed


def test_a_level_is_raised_when_all_nodes_have_known_it_for_the_whole_time():
    cluster = Cluster()
    cluster.connect(2)
    cluster.after(1000)
    cluster.connect(3)
    assert not cluster.after(WAIT_S - 1)
    assert not cluster.noted
    assert cluster.after(1) == [(NEWEST, LEVELS[-1].release)]
    assert cluster.noted == [NEWEST]
    assert len(cluster.after(1)) == 1, "once in a term"
    cluster.group.term += 1
    assert len(cluster.after(1)) == 2
    cluster.partition.replica.level = NEWEST
    cluster.group.term += 1
    assert len(cluster.after(1)) == 2


def test_a_node_that_is_away_may_come_back_with_the_former_release():
    cluster = Cluster(levels=(*LEVELS, NEXT))
    cluster.partition.replica.level = NEWEST
    cluster.connect(2, NEXT.number)
    cluster.connect(3, NEXT.number)
    cluster.after(WAIT_S / 2)
    cluster.upgrade.disconnected(3)
    assert not cluster.after(WAIT_S)
    cluster.connect(3, NEWEST)
    assert not cluster.after(WAIT_S)
    cluster.connect(3, NEXT.number)
    assert not cluster.after(WAIT_S - 1)
    assert cluster.after(1) == [(NEXT.number, NEXT.release)]


def test_a_connection_that_breaks_does_not_begin_the_time_anew():
    cluster = Cluster()
    cluster.connect(2)
    cluster.connect(3)
    cluster.after(WAIT_S - 1)
    cluster.upgrade.disconnected(3)
    cluster.connect(3)
    assert cluster.after(1)


def with_control():
    """All three nodes run the newest release; node 1 also leads the control partition."""
    cluster, control = Cluster(), FakePartition(CONTROL, 1)
    control.group, control.replica = Group(), OneState()
    control.replica.level = cluster.partition.replica.level = NEWEST - 1
    cluster.upgrade._partitions[CONTROL] = control
    cluster.connect(2)
    cluster.connect(3)
    return cluster, control


def test_partitions_follow_the_control_partition_which_waits_the_whole_time():
    cluster, control = with_control()
    cluster.after(WAIT_S - 1)
    control.group.is_ready = False
    assert not cluster.after(2) + control.group.proposed + cluster.noted
    control.group.is_ready = True
    assert not cluster.after(1)
    assert control.group.proposed
    control.replica.level = NEWEST
    assert cluster.after(1)


def test_a_hold_outlasts_the_time_and_a_lost_disk_but_not_a_wanted_level():
    cluster, control = with_control()
    cluster.upgrade.is_held = cluster.upgrade.is_awaited = True
    assert not cluster.after(2 * WAIT_S) + control.group.proposed
    assert "held" in cluster.upgrade.pending()
    cluster.upgrade.wanted = NEWEST
    cluster.after(1)
    assert control.group.proposed


def test_a_lost_disk_ends_the_time_only_once_all_nodes_know_configurations():
    cluster, control = with_control()
    control.replica.level = cluster.partition.replica.level = levels.MEMBERS - 1
    cluster.upgrade.is_awaited = True
    cluster.connect(3, levels.MEMBERS - 1)
    assert not cluster.after(1) + control.group.proposed
    cluster.connect(3)
    cluster.after(1)
    assert [level for level, _ in control.group.proposed] == [levels.MEMBERS]


def test_a_new_cluster_has_its_level_before_anything_else():
    recorded = FIRST
    cluster = Cluster(bootstrap_level=lambda: recorded)
    cluster.connect(2)
    cluster.upgrade.look_at(cluster.partition)
    assert not cluster.group.proposed
    recorded = NEWEST
    cluster.connect(3)
    assert "in a moment" in cluster.upgrade.pending()
    cluster.upgrade.look_at(cluster.partition)
    assert cluster.group.proposed == [(NEWEST, LEVELS[-1].release)]


@pytest.mark.parametrize("present", [FIRST, levels.ACCESS])
@pytest.mark.parametrize("is_held", [False, True])
def test_a_partition_that_missed_the_bootstrap_gets_that_level_and_no_later_one(present, is_held):
    cluster = Cluster(bootstrap_level=lambda: NEWEST, levels=(*LEVELS, NEXT))
    cluster.partition.replica.level, cluster.upgrade.is_held = present, is_held
    cluster.connect(2, NEXT.number)
    cluster.connect(3, NEXT.number)
    assert cluster.after(1) == [(NEWEST, LEVELS[-1].release)]


def test_a_later_level_waits_in_a_new_cluster_too():
    cluster = Cluster(bootstrap_level=lambda: NEWEST, levels=(*LEVELS, NEXT))
    cluster.partition.replica.level = NEWEST
    cluster.connect(2, NEXT.number)
    cluster.connect(3, NEXT.number)
    assert not cluster.after(WAIT_S - 1)


@pytest.mark.parametrize("full", ["log", "directory"])
def test_a_full_disk_puts_it_off(full):
    cluster = Cluster(wait_s=0.0)
    cluster.connect(2)
    cluster.connect(3)

    def no_space(_level):
        raise DataDirectoryError("no space")

    note = cluster.noted.append
    cluster.group.is_full = full == "log"
    if full == "directory":
        cluster.upgrade._note_level = no_space
    assert not cluster.after(1)
    cluster.group.is_full = False
    cluster.upgrade._note_level = note
    assert not cluster.after(1)
    assert cluster.after(10)


def test_a_follower_and_a_stopped_replica_raise_nothing():
    cluster = Cluster(wait_s=0.0)
    cluster.connect(2)
    cluster.connect(3)
    cluster.group.leader = 2
    assert not cluster.after(1)
    cluster.group.leader = 1
    cluster.partition.is_stopped = True
    assert not cluster.after(1)


def test_a_command_of_a_later_level_is_refused_until_then(monkeypatch):
    monkeypatch.setitem(SINCE, 0x777, NEWEST)
    cluster = Cluster()
    cluster.connect(2)
    command = (0x777, 0, 0, 0)
    reason, text = cluster.upgrade.refuse_new(cluster.partition, command)
    assert reason == Reason.UNKNOWN_OP
    assert text.decode() == (
        f"this is available after the upgrade to Flo {LEVELS[-1].release}: that release has"
        f" to run on node 3"
        " as well"
    )
    cluster.connect(3)
    cluster.after(600)
    _, text = cluster.upgrade.refuse_new(cluster.partition, command)
    assert b"in 3000 s" in text
    cluster.partition.replica.level = NEWEST
    assert cluster.upgrade.refuse_new(cluster.partition, command) is None


def test_a_new_leader_refuses_nothing_before_it_knows_the_level(monkeypatch):
    """The entry that raised it may have yet to be applied there."""
    monkeypatch.setitem(SINCE, PUT, NEWEST)
    cluster = SmallCluster(owners=(1,), nodes=(1,))
    cluster.run(KvPut(b"ns", b"key", b"to have a session"))
    (partition,) = cluster.nodes[1].partitions.values()
    with monkeypatch.context() as patched:
        patched.setattr(partition.group._core, "noop_index", 1 << 60)
        patched.setattr(partition, "refuse_new", lambda *_: (Reason.UNKNOWN_OP, b"too early"))
        answers = cluster.start(KvPut(b"ns", b"key", b"value"))
        cluster.tick()
    assert not answers.given
    cluster.tick()
    assert answers.answer == Stored(2)


def test_what_an_upgrade_waits_for_is_told():
    cluster = Cluster()
    release = LEVELS[-1].release
    cluster.connect(2)
    assert cluster.upgrade.pending() == (
        f"level {NEWEST}, of Flo {release}: that release has to run on node 3 as well"
    )
    cluster.partition.replica.level = NEWEST
    assert cluster.upgrade.pending() is None
