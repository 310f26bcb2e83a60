"""The members of a machine share its memory."""

import sys
from contextlib import closing

import pytest

from cluster.assembly.data import OpenNodeStorage
from cluster.config.node import NodeConfig
from cluster.util import read_ahead


@pytest.mark.parametrize(("member_count", "share"), [(1, 2 << 20), (4, 512 << 10)])
def test_unstored_bytes_are_shared_by_members_and_their_replicas(tmp_path, member_count, share):
    place = {"node_id": 1, "members": "a:1,b:1", "replication": 1, "partition_count": 64}
    config = NodeConfig(tmp_path, machine="m", member_count=member_count, **place)
    with closing(OpenNodeStorage(config)) as data:
        assert len(data.replicas) == 32
        assert {each._bytes_max for each in data._paces.values()} == {share}
        assert {each.read_ahead.member_count for each in data._stores.values()} == {member_count}
        for number in list(data.replicas)[:16]:
            data.detach_replica(number)()
        assert {each._bytes_max for each in data._paces.values()} == {2 * share}


@pytest.mark.skipif(sys.platform != "linux", reason="read-ahead is advised only on Linux")
@pytest.mark.parametrize(("member_count", "is_off"), [(1, False), (2, True)])
def test_read_ahead_ends_when_the_states_of_all_members_exceed_memory(
    tmp_path, member_count, is_off
):
    file = tmp_path / "0000" / "data.mdb"
    file.parent.mkdir()
    with file.open("wb") as sparse:
        sparse.truncate(read_ahead.memory_bytes() // 2)
    advice = read_ahead.ReadAhead(file)
    advice.member_count = member_count
    advice.note(10, 100)
    assert advice._is_off == is_off
