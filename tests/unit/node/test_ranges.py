"""The ranges of transactions, at a node that does not lead."""

from cluster.primitives.kv.commands import EXPIRED_ROWS_MAX
from flo.wire.messages.core import KvPut
from flo.wire.messages.kv_ranges import RANGE_UNCHANGED, RANGES_MAX, KvRangesRead
from flo.wire.messages.run import KvCommitIf
from flo.wire.status import Reason
from tests.unit.node.small_cluster import SmallCluster

NS = b"default"
READ = KvRangesRead(NS, 0, (b"p",))


def test_a_commit_notices_an_expiry_that_nobody_has_read():
    cluster = SmallCluster(owners=(2,))
    cluster.run(KvPut(NS, b"p1", b"", ttl_ms=100))
    ((digest, _),) = cluster.run(READ).ranges
    commit = KvCommitIf(NS, 0, conditions=((RANGE_UNCHANGED, b"p", 1, digest),))
    assert cluster.run(commit).operations == 0
    cluster.clock.advance(0.2)
    assert cluster.run(commit).reason is Reason.CAS_MISMATCH


def test_many_expired_keys_delay_a_range_and_hide_nothing():
    cluster = SmallCluster(owners=(2,))
    for batch in range(2 * EXPIRED_ROWS_MAX // 256):
        puts = tuple(KvPut(NS, b"p%d.%d" % (batch, n), b"", ttl_ms=100) for n in range(256))
        cluster.run(KvCommitIf(NS, 0, changes=puts))
    cluster.clock.advance(0.2)
    cluster.run(KvPut(NS, b"pz", b""))
    for _ in range(100):
        if getattr(answer := cluster.run(READ), "reason", None) is not Reason.SHARD_BUSY:
            break
        cluster.tick()
    assert [key for _, rows in answer.ranges for key, *_ in rows] == [b"pz"]


def test_invalid_conditions_are_refused():
    cluster = SmallCluster(owners=(2,))
    valid = (RANGE_UNCHANGED, b"p", 0, b"")
    for conditions in (((99,),), (valid[:-1],), (valid,) * (RANGES_MAX + 1)):
        assert cluster.run(KvCommitIf(NS, 0, conditions=conditions)).reason is Reason.MALFORMED
