"""Watching, time to live and deletion by prefix, from the request to the response."""

from __future__ import annotations

import pytest

from cluster.primitives.kv.expiry import BASE_FACTOR, KEYS_PER_ENTRY
from cluster.primitives.kv.removal import KEYS_PER_COMMAND
from cluster.state.recent import ChangeBuffer
from flo.wire.messages.core import CallContext, KvDelete, KvPut, OpenSession, SessionOpened, Stored
from flo.wire.messages.kv_watch import (
    KvChange,
    KvChanges,
    KvDeletePrefix,
    KvPrefixDeleted,
    KvTtl,
    KvTtlLeft,
    KvWatch,
    KvWatchCursor,
)
from flo.wire.routing import partition_of
from flo.wire.status import Ran, Reason, Refusal
from tests.unit.node.small_cluster import Answers, SmallCluster

NS = b"default"
START = KvWatchCursor(0, 0, 0, b"")
# Key and prefix of a partition that node 1 leads.
KEY = next(b"a/%d" % n for n in range(100) if partition_of(NS, b"a/%d" % n, 4) == 0)
OTHER = next(b"b%d" % n for n in range(100) if partition_of(NS, b"b%d" % n, 4) == 0)


@pytest.fixture
def cluster() -> SmallCluster:
    """Four partitions, led by nodes 1 and 2 in turn."""
    return SmallCluster()


def put(cluster: SmallCluster, key: bytes, value: bytes, ttl_ms: int | None = None) -> int:
    stored = cluster.run(KvPut(NS, key, value, ttl_ms))
    assert isinstance(stored, Stored)
    return stored.version or 0


def changes(answers: Answers) -> KvChanges:
    assert isinstance(answers.answer, KvChanges)
    return answers.answer


def wait(
    cluster: SmallCluster, node: int, *, exact: bool = False, wait_ms: int = 30_000
) -> Answers:
    """Knows what there is, and waits for a change of KEY, or of the keys with its beginning."""
    name = KEY if exact else KEY[:2]
    known = cluster.run(KvWatch(0, NS, name, exact, None))
    assert isinstance(known, KvChanges)
    answers = cluster.start(KvWatch(0, NS, name, exact, known.place, wait_ms), node=node)
    cluster.settle()
    assert not answers.given
    return answers


@pytest.mark.parametrize("node", [1, 2])
@pytest.mark.parametrize("exact", [True, False])
class TestWaiting:
    def test_a_put_wakes_the_watcher(self, cluster: SmallCluster, node: int, exact: bool) -> None:
        answers = wait(cluster, node, exact=exact)
        put(cluster, b"b", b"other")
        assert not answers.given
        version = put(cluster, KEY, b"v")
        assert changes(answers).changes == (KvChange(KEY, version, b"v"),)

    def test_so_does_a_deletion(self, cluster: SmallCluster, node: int, exact: bool) -> None:
        version = put(cluster, KEY, b"v")
        answers = wait(cluster, node, exact=exact)
        cluster.run(KvDelete(NS, KEY))
        assert changes(answers).changes == (KvChange(KEY, version + 1, None),)

    def test_and_an_expiry(self, cluster: SmallCluster, node: int, exact: bool) -> None:
        version = put(cluster, KEY, b"v", ttl_ms=500)
        answers = wait(cluster, node, exact=exact)
        cluster.tick(0.4)
        assert not answers.given
        cluster.tick(0.2)
        assert changes(answers).changes == (KvChange(KEY, version + 1, None),)

    def test_other_keys_neither_wake_it_nor_leave_it_behind(
        self, cluster: SmallCluster, node: int, exact: bool
    ) -> None:
        partition = cluster.nodes[1].partitions[0]
        recent = partition.replica.recent
        recent.written = ChangeBuffer(8, recent.last)
        answers = wait(cluster, node, exact=exact)
        reads = partition.reads_served
        for _ in range(20):
            put(cluster, OTHER, b"v")
        cluster.tick(25)
        assert partition.reads_served == reads
        version = put(cluster, KEY, b"v")
        place = KvWatchCursor(version, version, 0, None)
        assert answers.answer == KvChanges(False, False, place, (KvChange(KEY, version, b"v"),))


@pytest.mark.parametrize("node", [1, 2])
def test_many_deletions_of_other_keys_tell_a_newer_place(cluster: SmallCluster, node: int) -> None:
    """From the former one, another leader could not continue."""
    recent = cluster.nodes[1].partitions[0].replica.recent
    recent.gone = ChangeBuffer(8, recent.last)
    answers = wait(cluster, node)
    for _ in range(4):
        assert not answers.given
        version = put(cluster, OTHER, b"v") + 1
        cluster.run(KvDelete(NS, OTHER))
    assert answers.answer == KvChanges(False, False, KvWatchCursor(version, version, 0, None), ())


def test_an_expiry_behind_many_others_needs_no_further_tick(cluster: SmallCluster) -> None:
    partition = cluster.nodes[1].partitions[0]
    tag = next(b"{%d}" % n for n in range(100) if partition_of(NS, b"{%d}" % n, 4) == 0)
    per_entry = BASE_FACTOR * KEYS_PER_ENTRY
    for number in range(3 * per_entry):
        cluster.start(KvPut(NS, b"%s%d" % (tag, number), b"v", 400))
    put(cluster, KEY, b"v", ttl_ms=500)
    answers = wait(cluster, 1)
    before = partition.group.last_index
    cluster.tick(0.6)
    assert [(each.key, each.value) for each in changes(answers).changes] == [(KEY, None)]
    assert partition.group.last_index == before + 4, "other requests can come between the entries"


def test_a_longer_key_does_not_wake_the_watcher_of_a_key(cluster: SmallCluster) -> None:
    answers = wait(cluster, 1, exact=True)
    partition = cluster.nodes[1].partitions[0]
    reads = partition.reads_served
    longer = next(
        b"%s%d" % (KEY, n) for n in range(99) if partition_of(NS, b"%s%d" % (KEY, n), 4) == 0
    )
    put(cluster, longer, b"v")
    assert not answers.given
    assert partition.reads_served == reads


def test_watching_ends_with_its_connection(cluster: SmallCluster) -> None:
    answers = wait(cluster, 2)
    assert answers.call is not None
    answers.call.cancel()
    cluster.settle()
    assert not len(cluster.nodes[1].partitions[0].waiting)


def test_a_place_of_another_cluster_is_no_place(cluster: SmallCluster) -> None:
    version = put(cluster, KEY, b"v")
    answer = cluster.run(KvWatch(0, NS, b"a/", False, KvWatchCursor(900, 900, 0, None)))
    assert answer == KvChanges(
        True, False, KvWatchCursor(version, version, 0, None), (KvChange(KEY, version, b"v"),)
    )


def test_time_to_live(cluster: SmallCluster) -> None:
    version = put(cluster, KEY, b"v", ttl_ms=5000)
    cluster.tick(1.0)
    assert cluster.run(KvTtl(NS, KEY), node=2) == KvTtlLeft(version, 4000)
    assert cluster.run(KvTtl(NS, KEY)) == KvTtlLeft(version, 4000)
    version = put(cluster, KEY, b"v")
    assert cluster.run(KvTtl(NS, KEY)) == KvTtlLeft(version, None)
    missing = cluster.run(KvTtl(NS, b"missing"))
    assert isinstance(missing, Refusal)
    assert missing.reason is Reason.NOT_FOUND


def test_a_prefix_is_deleted_in_steps_and_each_runs_once(cluster: SmallCluster) -> None:
    keys = [b"a/%04d" % n for n in range(1000) if partition_of(NS, b"a/%04d" % n, 4) == 0]
    keys = keys[: KEYS_PER_COMMAND + 9]
    for key in (*keys, b"b"):
        put(cluster, key, b"v")
    request = KvDeletePrefix(0, NS, b"a/")
    opened = cluster.run(OpenSession(0))
    assert isinstance(opened, SessionOpened)
    context = CallContext(opened.session, 1, 1)
    first = cluster.run(request, context=context)
    assert first == KvPrefixDeleted(KEYS_PER_COMMAND, keys[KEYS_PER_COMMAND - 1])
    assert cluster.run(request, context=context) == first
    assert cluster.run(request._replace(after=keys[KEYS_PER_COMMAND - 1])) == KvPrefixDeleted(
        9, None
    )


def test_no_such_partition(cluster: SmallCluster) -> None:
    for body in (KvWatch(4, NS, b"a/", False, None), KvDeletePrefix(4, NS, b"a/")):
        refused = cluster.run(body)
        assert isinstance(refused, Refusal)
        assert (refused.reason, refused.ran) == (Reason.OUT_OF_RANGE, Ran.NO)
