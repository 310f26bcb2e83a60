"""The entry of a restore point runs no work that may need a damaged row."""

from unittest.mock import Mock

import pytest

from cluster.backup.write_barriers import BarrierRequest, WriteBarriers
from cluster.levels import DEFERRED_WORK
from cluster.state.store import Table
from tests.unit.node.resp_kit import Connection
from tests.unit.node.small_cluster import SmallCluster


@pytest.mark.parametrize("level", [DEFERRED_WORK - 1, DEFERRED_WORK])
@pytest.mark.parametrize("is_degraded", [False, True])
def test_only_an_intact_partition_cleans_up_at_a_restore_point(monkeypatch, level, is_degraded):
    monkeypatch.setattr("tests.unit.node.small_cluster.NEWEST", level)
    cluster, told = SmallCluster(owners=(1,), nodes=(1,)), []
    partition = cluster.nodes[1].partitions[0]
    Connection(cluster)("SET key value PX 100")
    partition.replica.is_degraded = is_degraded
    partition.stamps.follow(partition.stamps.now_ms() + 200)
    timing = Mock(round_trip_s=0, commit_s=lambda _: 0)
    barriers = WriteBarriers(
        1, {0: partition}, Mock(clock=cluster.clock), Mock(), Mock(), timing=timing
    )
    for call in (barriers.hold, barriers.append):
        call(BarrierRequest(1, (0,), with_digests=False), told.append)
    cluster.nodes[1].turns.request(partition)
    cluster.settle()
    barriers.tick()
    assert [each[0] != 0 for each in told] == [is_degraded and level < DEFERRED_WORK] * 2
    with partition.replica.view() as (txn, _):
        assert any(txn.scan(Table.EXPIRY, b"")) == is_degraded
