"""The members of a machine share its memory."""

import sys
from contextlib import closing

import pytest

from cluster.assembly.data import OpenNodeStorage
from cluster.config.node import NodeConfig
from cluster.util import read_ahead


@pytest.mark.parametrize("member_count", [1, 4])
def test_states_know_how_many_members_share_the_machine(tmp_path, member_count):
    place = {"node_id": 1, "members": "a:1,b:1", "replication": 1, "partition_count": 4}
    config = NodeConfig(tmp_path, machine="m", member_count=member_count, **place)
    with closing(OpenNodeStorage(config)) as data:
        assert {each.read_ahead.member_count for each in data._stores.values()} == {member_count}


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
