"""A repair without space deletes only what the other voters provably have.

The freer, its checks and the peers' responders are real, and so are the files. The replicas are
stand-ins, so that a test can set each fact.
"""

import shutil
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace as Fake

import pytest

from cluster.backup.node_calls import busy
from cluster.findings.cluster_view import NodeHealth
from cluster.levels import CHECKPOINTS, NEWEST
from cluster.partition.status import ReplicaStatus
from cluster.repair import state_quarantine
from cluster.repair.majority_check import MajorityCheckResponder, VerifyRequest
from cluster.repair.space_freeing import RepairSpaceFreer
from cluster.storage.files import DiskStorage
from cluster.storage.log_marks import open_marks
from cluster.storage.records import HardState
from cluster.storage.wal import Wal
from cluster.storage.wal_config import WalConfig

PEERS = (2, 3)
COMMITTED = 5, 1
"""The index and term of the last entry in `damaged-1`."""
FILE_BYTES = 64 << 10


def ignore(*_, **__):
    pass


class Peer:
    """Another voter of partition 0. It appends and applies an entry when it is asked to."""

    def __init__(self, node):
        self.members = Fake(own=node, current=Fake(entry=1, voters=(1, *PEERS)))
        self.group = Fake(members=self.members, last_index=9, applied_index=9, base_index=0)
        self.serves, self.damage, self.commits, self.responds = True, "", True, True
        self.entries = {COMMITTED}
        self.pin = Fake(is_verified=True, is_open=True, close=ignore)
        pins = Fake(may_pin=lambda _: True, pin=lambda *_: self.pin)
        parts = Fake(groups={0: self}, compaction=Fake(pins=pins), request_turn=ignore)
        log = Fake(has_had=lambda *entry: entry in self.entries)
        calls = Fake(serve=ignore, now=lambda: 0.0)
        self.responder = MajorityCheckResponder(parts, calls, Fake(group=lambda _: log))

    def request_entry(self):
        self.group.last_index += 1
        if self.commits:
            self.group.applied_index = self.group.last_index


class Repair:
    """Node 1, whose replica of partition 0 has refused a snapshot for lack of space."""

    def __init__(self, path):
        self.path, self.now, self.lacking_bytes = path, 0.0, 1
        self.peers = {node: Peer(node) for node in PEERS}
        self.state = path / "state" / "0000" / "data.mdb"
        self.state.parent.mkdir(parents=True)
        (path / "snapshots").mkdir()
        self.partition = Fake(
            partition_id=0,
            status=ReplicaStatus.AWAITING_COPY,
            is_stopped=False,
            disk_full=False,
            group=Fake(commit_index=9, members=Fake(own=Fake(node=1))),
            snapshots=Fake(refused=Fake(last_index=20), lacking_bytes=self._lacks),
            transition=lambda *_: setattr(self.partition, "is_stopped", True),
        )
        members = self.partition.group.members
        members.current = Fake(voters=(members.own,))
        self.directory = Fake(level=NEWEST)
        self.installer = Fake(receives=lambda _: False)
        self.jobs = Fake(is_busy=False, run=lambda work, done, *_: done(work()))
        pins = Fake(marks=Fake(reserve=0, free=0, pressure=lambda **_: 0))
        self.freer = RepairSpaceFreer(
            Fake(groups={0}, peers_of=lambda _: PEERS, document=Fake(plan={0: Fake(voters=(1,))})),
            Fake(groups={0: self.partition}, compaction=Fake(pins=pins), request_turn=ignore),
            Fake(serve=ignore, now=lambda: self.now, ask=self._ask),
            Fake(wal=None, directory=self.directory, delete_state=self._delete_state),
            path,
            installer=self.installer,
            jobs=self.jobs,
        )

    def with_state(self):
        self.state.write_bytes(b"x" * FILE_BYTES)
        return self.state

    def with_folder(self, name="damaged-1"):
        """One that was set aside, with an intact log."""
        folder = self.path / name
        (folder / "state" / "0000").mkdir(parents=True)
        config = WalConfig(segment_bytes=FILE_BYTES, batch_bytes_max=1000, groups_max=2)
        with (
            closing(DiskStorage(str(folder / "wal"))) as storage,
            closing(open_marks(folder)) as marks,
            closing(Wal.open(storage, config, marks=marks)) as wal,
        ):
            for index in range(1, COMMITTED[0] + 1):
                wal.group(0).append(index, COMMITTED[1], b"entry")
            wal.group(0).set_hard_state(HardState(COMMITTED[1], 0, COMMITTED[0]))
            wal.sync_now()
        return folder

    def run(self, ticks=10):
        for _ in range(ticks):
            self.now += 1
            self.freer.tick()

    def asks_to_delete(self, path):
        vitals = NodeHealth._make([0] * len(NodeHealth._fields))
        return path.exists() and self.freer.describe(vitals).blocking_files == str(path)

    def _lacks(self, margin=0):
        return self.lacking_bytes + margin

    def _ask(self, at, _code, fields, _wait_s, done):
        def tell(result):
            done(busy("refused") if result[0] else result)

        peer = self.peers[at[0]]
        if peer.responds:
            peer.responder._serve(VerifyRequest(*fields), tell)
        else:
            done(busy("no response"))

    def _delete_state(self, _number):
        assert self.partition.is_stopped
        self.state.unlink()


@pytest.fixture
def repair(tmp_path):
    return Repair(tmp_path)


@pytest.fixture(params=["with_state", "with_folder"])
def old(request, repair):
    """Each kind of files that the node deletes by itself."""
    return getattr(repair, request.param)()


def test_what_a_verified_majority_has_is_deleted(repair, old):
    repair.run()
    assert not old.exists()


DOUBTS = {
    "is unreachable": lambda peer: setattr(peer, "responds", False),
    "is stopped": lambda peer: setattr(peer, "serves", False),
    "knows of damage": lambda peer: setattr(peer, "damage", "a row"),
    "has no vote": lambda peer: setattr(peer.members, "own", 4),
    "is not verified": lambda peer: setattr(peer.pin, "is_verified", False),
    "commits nothing": lambda peer: setattr(peer, "commits", False),
    "has other members": lambda peer: setattr(peer.members.current, "entry", 0),
}


@pytest.mark.parametrize("doubt", DOUBTS)
def test_files_stay_if_a_needed_voter(repair, old, doubt):
    DOUBTS[doubt](repair.peers[3])
    repair.run()
    assert old.exists()
    assert not repair.asks_to_delete(old)


def test_a_confirmation_ends_with_its_voter(repair, old):
    repair.run(1)
    repair.jobs.is_busy = True
    repair.run()
    assert old.exists(), "another job may be using the files"
    repair.peers[3].responds = False
    repair.run(1)
    repair.jobs.is_busy = False
    repair.run()
    assert old.exists()


def test_a_confirmation_ends_with_its_repair(repair):
    state, repair.jobs.is_busy = repair.with_state(), True
    repair.run()
    repair.lacking_bytes = 0
    repair.run(1)
    repair.lacking_bytes, repair.jobs.is_busy, repair.peers[3].commits = 1, False, False
    repair.run()
    assert state.exists()


def test_a_confirmation_serves_one_deletion(repair):
    repair.with_state()
    for _ in range(10):
        if repair.state.exists():
            repair.run(1)
    assert not repair.state.exists()
    state, repair.peers[3].commits = repair.with_state(), False
    repair.run()
    assert state.exists()


def test_a_confirmation_does_not_cover_later_files(repair):
    folder = repair.with_folder("diverged-1")
    repair.run()
    later, repair.peers[3].commits = folder.rename(folder.with_name("diverged-2")), False
    repair.run()
    assert not repair.asks_to_delete(later)


def test_a_majority_that_returns_must_commit_another_entry(repair):
    state, repair.jobs.is_busy, peer = repair.with_state(), True, repair.peers[3]
    repair.run()
    peer.responds = False
    repair.run(2)
    peer.responds, peer.commits, repair.jobs.is_busy = True, False, False
    repair.run()
    assert state.exists()


@pytest.mark.parametrize("lacking_bytes", [0, 100 * FILE_BYTES])
def test_files_stay_unless_their_space_helps(repair, old, lacking_bytes):
    repair.lacking_bytes = lacking_bytes
    repair.run()
    assert old.exists()


def test_files_on_another_volume_stay(repair, old, monkeypatch):
    lstat = Path.lstat
    monkeypatch.setattr(Path, "lstat", lambda it: Fake(st_dev=-1, st_blocks=lstat(it).st_blocks))
    repair.run()
    assert old.exists()


def test_a_folder_on_another_volume_stays_beside_one_that_helps(repair, monkeypatch):
    elsewhere, helps, lstat = repair.with_folder(), repair.with_folder("diverged-1"), Path.lstat
    monkeypatch.setattr(
        Path, "lstat", lambda it: Fake(st_dev=-1) if it.is_relative_to(elsewhere) else lstat(it)
    )
    repair.run()
    assert elsewhere.exists()
    assert repair.asks_to_delete(helps)


@pytest.mark.parametrize(("is_new", "is_full"), [(True, True), (True, False), (False, True)])
def test_only_a_new_replica_on_a_full_disk_takes_space_for_its_log(repair, is_new, is_full):
    folder, partition = repair.with_folder(), repair.partition
    partition.snapshots.refused, partition.disk_full = None, is_full
    if is_new:
        partition.group.members.current.voters = ()
    repair.run()
    assert folder.exists() != (is_new and is_full)


def test_the_link_to_a_state_frees_no_further_space(repair):
    state, repair.lacking_bytes = repair.with_state(), FILE_BYTES * 3 // 2
    state_quarantine.set_aside(repair.path, 0)
    repair.run()
    assert state.exists()
    assert not repair.asks_to_delete(repair.path / "state" / "set-aside-0000.mdb")


def test_a_state_goes_before_a_folder(repair):
    state, folder = repair.with_state(), repair.with_folder()
    repair.installer.receives = lambda _: True
    repair.run()
    assert state.exists(), "a snapshot is arriving"
    assert folder.exists()


def test_a_state_stays_below_the_level_of_checkpoints(repair):
    state, repair.directory.level = repair.with_state(), CHECKPOINTS - 1
    repair.run()
    assert state.exists()


@pytest.mark.parametrize("why", ["has caught up", "has stopped", "needs space for its log"])
def test_a_state_stays_if_no_snapshot_is_to_replace_it(repair, why):
    state, partition = repair.with_state(), repair.partition
    partition.status = ReplicaStatus.RUNNING
    if why == "has caught up":
        partition.group.commit_index = partition.snapshots.refused.last_index
    elif why == "has stopped":
        partition.is_stopped = True
    else:
        partition.snapshots.refused, partition.disk_full = None, True
        partition.group.members.current.voters = ()
    repair.run()
    assert state.exists()


@pytest.mark.parametrize("differs", [False, True])
def test_a_rejected_state_needs_the_operator_if_it_differs(repair, differs):
    state, link = repair.with_state(), repair.path / "state" / "set-aside-0000.mdb"
    state_quarantine.set_aside(repair.path, 0)
    if differs:
        state_quarantine.mark(repair.path, 0, PEERS)
    repair.run()
    assert state.exists() == link.exists() == repair.asks_to_delete(link) == differs


def test_an_earlier_rejected_state_needs_the_operator(repair):
    earlier = repair.with_state().rename(repair.path / "state" / "set-aside-0000.mdb")
    repair.run()
    assert repair.asks_to_delete(earlier)
    repair.with_state()
    repair.run()
    assert (repair.state.exists(), earlier.exists()) == (False, True)


def test_a_folder_needs_the_operator_if_the_majority_has_another_entry(repair):
    folder = repair.with_folder()
    for peer in repair.peers.values():
        peer.entries = {(COMMITTED[0], COMMITTED[1] + 1)}
    repair.run()
    assert repair.asks_to_delete(folder)


def test_a_folder_needs_the_operator_if_the_majority_has_not_committed_its_entry(repair):
    folder = repair.with_folder()
    for peer in repair.peers.values():
        peer.group.last_index = peer.group.applied_index = COMMITTED[0] - 2
    repair.run()
    assert repair.asks_to_delete(folder)


@pytest.mark.parametrize("name", ["wal/1.segment.stale", "state/set-aside-0000.mdb", "differs"])
def test_a_folder_needs_the_operator_if_it_has_data_beside_its_log(repair, name):
    folder = repair.with_folder()
    (folder / name).touch()
    repair.run()
    assert repair.asks_to_delete(folder)


def test_a_folder_without_its_log_needs_the_operator(repair):
    folder = repair.with_folder()
    (folder / "wal").rename(folder / "elsewhere")
    repair.run()
    assert repair.asks_to_delete(folder)


def test_a_diverged_folder_needs_the_operator(repair):
    folder = repair.with_folder("diverged-1")
    repair.run()
    assert repair.asks_to_delete(folder)


def test_a_folder_stays_until_each_of_its_partitions_is_confirmed(repair):
    folder = repair.with_folder()
    (folder / "state" / "0001").mkdir()
    repair.run()
    assert folder.exists()


def test_a_folder_that_names_no_partition_needs_a_majority_of_each(repair):
    folder = repair.with_folder()
    shutil.rmtree(folder / "state")
    (folder / "wal").rename(folder / "elsewhere")
    repair.peers[3].responds = False
    repair.run()
    assert not repair.asks_to_delete(folder)
