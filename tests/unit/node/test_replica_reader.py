"""A backup reads the snapshots and the log of a replica."""

from contextlib import suppress
from hashlib import blake2b
from pathlib import Path

import pytest

from cluster.control.topology import CONTROL
from flo.wire.messages.backup import LogRead, RestorePointDigestRequest, SnapshotRead, SnapshotTake
from flo.wire.status import Reason, Refusal
from tests.support.systems import linux_only
from tests.unit.node.backup_kit import Alone, Calm, put


@pytest.fixture
def node(tmp_path):
    node = Alone(tmp_path)
    yield node
    node.close()


def new_snapshot(node):
    """One of several pieces, and the request for the first."""
    node.fill(60, bytes(10_000))
    take = SnapshotTake(1, 0, node.partition.replica.applied_index)
    node.until(lambda: node.ask(take).entry >= take.least)
    newest = node.ask(take)
    return newest, SnapshotRead(1, 0, newest.digest, 0)


def open_snapshots(node):
    folder, found = str(node.partition.snapshots.folder), 0
    for each in Path("/proc/self/fd").iterdir():
        with suppress(OSError):
            found += str(each.readlink()).startswith(folder)
    return found


@linux_only
def test_a_snapshot_that_is_being_read_outlives_its_file_until_its_end(node):
    newest, read = new_snapshot(node)
    content = node.ask(read).data
    new_snapshot(node)
    while len(content) < newest.size:
        assert open_snapshots(node) == 1
        content += node.ask(read._replace(offset=len(content))).data
    assert blake2b(content, digest_size=16).digest() == newest.digest
    assert not open_snapshots(node)
    assert node.ask(read).reason is Reason.NOT_FOUND


@linux_only
def test_few_snapshots_stay_open_and_not_for_long(node):
    for _ in range(6):
        node.ask(new_snapshot(node)[1])
    assert open_snapshots(node) == 4
    node.clock.advance(31)
    node.until(lambda: not open_snapshots(node))


@linux_only
def test_a_stop_closes_them(node):
    node.ask(new_snapshot(node)[1])
    assert open_snapshots(node) == 1
    node.parts.backups.stop()
    assert not open_snapshots(node)


def test_a_snapshot_that_was_deleted_a_moment_ago_is_not_found(node):
    _, read = new_snapshot(node)
    snapshots = node.partition.snapshots
    snapshots.path_of(snapshots.latest).unlink()
    assert node.ask(read).reason is Reason.NOT_FOUND


def test_an_offset_behind_the_end_is_refused(node):
    newest, read = new_snapshot(node)
    assert node.ask(read._replace(offset=newest.size)).data == b""
    for offset in (newest.size + 1, 2**63 - 1):
        refusal = node.ask(read._replace(offset=offset))
        assert refusal.reason is Reason.OUT_OF_RANGE
        assert (
            refusal.message
            == f"offset {offset} is out of range: the snapshot has {newest.size} bytes"
        )


@pytest.mark.parametrize("asked", [1, 2])
def test_what_a_node_does_not_have_is_refused_in_words(asked):
    calm = Calm()
    while calm.nodes[2].log.first_index <= 2:
        calm.ask(put(0, bytes(1000)))
    for request, reason, message in [
        (SnapshotTake(9, 0), Reason.OUT_OF_RANGE, "node 9 has no replica of partition 0"),
        (SnapshotTake(4, 0), Reason.OUT_OF_RANGE, "node 4 has no replica of partition 0"),
        (LogRead(2, 2, 1, 1), Reason.OUT_OF_RANGE, "node 2 has no replica of partition 2"),
        (LogRead(2, CONTROL, 1, 1), Reason.SHARD_BUSY, "no replica of partition 65535 yet"),
        (LogRead(2, 0, 5, 4), Reason.OUT_OF_RANGE, "the last is before the first"),
        (
            LogRead(2, 0, 2, 4),
            Reason.NOT_FOUND,
            "entry 2 is no longer available: node 2 has compacted its log",
        ),
        (SnapshotRead(2, 0, bytes(16), 0), Reason.NOT_FOUND, "node 2 has replaced it"),
        (
            RestorePointDigestRequest(2, 0, 3),
            Reason.NOT_FOUND,
            "has cancelled the computation of this state digest",
        ),
    ]:
        refusal = calm.ask(request, asked)
        assert refusal.reason is reason
        assert refusal.message.endswith(message)
    assert calm.ask(LogRead(2, 0, 2**63 - 1, 2**63 - 1), asked).records == b""


def test_an_entry_that_is_not_committed_is_not_read():
    calm = Calm()
    for follower in (2, 3):
        calm.world.links[1, follower].stalled = True
    written = calm.start(put(0, b"uncertain"))
    calm.run(0.02)
    last = calm.nodes[1].log.last_index
    assert calm.ask(LogRead(1, 0, last, last)).records == b""
    calm.world.links[1, 2].stalled = False
    calm.answer(written)
    assert b"uncertain" in calm.ask(LogRead(1, 0, last, last)).records


@pytest.mark.parametrize("what", ["state", "snapshot"])
def test_a_full_disk_refuses_a_snapshot_until_there_is_space(what):
    calm = Calm()
    node = calm.nodes[1]
    node.stores[0].full, node.snapshots.failures = what == "state", int(what == "snapshot")
    calm.ask(put(0))
    take = SnapshotTake(1, 0, node.replica.applied_index)
    calm.until(lambda: isinstance(calm.ask(take), Refusal))
    refusal = calm.ask(take)
    assert refusal.reason is Reason.WRITES_STOPPED
    assert refusal.message.startswith("partition 0 on node 1: ")
    assert node.snapshots.latest is None

    node.stores[0].full = False
    calm.until(lambda: getattr(calm.ask(take), "entry", 0) >= take.least)
