"""Which commands count as growing the data."""

import pytest

from cluster.primitives import growth
from cluster.primitives.growth import DATA, NONE, WORK, growth_of
from cluster.primitives.kv.layouts import DELETE, PUT
from cluster.primitives.queue.layouts import ENQUEUE
from cluster.primitives.redis import growth as redis
from cluster.primitives.redis import table as redis_table
from cluster.primitives.redis.scripts.rounds import EFFECTS
from cluster.primitives.table import COMMANDS
from cluster.state.packing import pack
from flo.wire.messages.redis import ATOMIC, REDIS_WRITE
from flo.wire.runs.run_ops import COMMIT


def test_every_operation_is_classified_once():
    assert sorted([*growth.BY_CODE, *growth.BY_CONTENT]) == sorted(COMMANDS)


def test_every_redis_write_is_classified_once():
    writes = {row.name for row in redis_table.COMMANDS.values() if row.is_write}
    assert sorted([*redis.ADDING, *redis.STORING, *redis.NOT_ADDING]) == sorted(writes)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("GET k; NOSUCH; SET; DEL k; SORT k; BITFIELD k GET u8 0", NONE),
        ("SORT k STORE l", DATA),
        ("SET k v EX 10", DATA),
        ("SET k v NX PX 10", WORK),
        ("LPUSH l v; LTRIM l 0 99", DATA),
        ("ZADD unacked_index 1 tag; HSET unacked tag message", NONE),
        ("ZADD app:unacked_index 1 tag; HSET app:unacked tag message", NONE),
        ("HSET orders:unacked 7 order", WORK),
        ("ZADD unacked_index 1 tag; HSET orders:unacked tag order", WORK),
        ("ZADD unacked_index 1 tag; HSET unacked tag message; SET k v", DATA),
        ("SADD _kombu.binding.celery route", WORK),
        ("RPOPLPUSH wait active; XADD events * event active", WORK),
    ],
)
def test_transactions_and_scripts(text, expected):
    packed = pack([each.encode().split() for each in text.split(";")])
    assert growth_of((REDIS_WRITE, 0, 0, 0, b"db0", ATOMIC, packed, (), 0)) == expected
    assert growth_of((EFFECTS, 0, 0, 0, b"db0", 0, 0, packed, b"", 0)) == expected


def test_a_commit_grows_as_its_changes_and_posts_do():
    def commit(change, *posts):
        return growth_of((COMMIT, 0, 0, 0, 0, (change,), (), posts))

    delete = (DELETE, b"n", b"k", None)
    assert commit(delete) == NONE
    assert commit(delete, (ENQUEUE, b"n", b"q")) == DATA
    assert commit((PUT, b"n", b"k", b"v", 0, 0, None)) == DATA
    assert commit((PUT, b"n", b"lock", b"owner", 1000, 0, 0)) == WORK
