"""What must hold for the index of a sorted set."""

from bisect import bisect_left
from itertools import takewhile

from cluster.levels import LARGE_REDIS
from cluster.primitives.redis.zsets import index as sizes
from cluster.primitives.redis.zsets import index_backfill as zset_sweep
from cluster.primitives.redis.zsets.index import RankIndex, root_key
from cluster.state.store import Table


def keys_of(txn, prefix):
    keys = (key for key, _ in txn.scan(Table.ELEMENTS, prefix))
    return list(takewhile(lambda key: key.startswith(prefix), keys))


def check_index(txn, head, level):
    """Compares each count with the score rows; returns the keys of the nodes."""
    its_id, members = head[:8], int.from_bytes(head[8:16], "little")
    places = [key[9:] for key in keys_of(txn, its_id + b"s")]
    assert len(places) == members
    is_due = level >= LARGE_REDIS and not zset_sweep.is_marked(txn)
    root, keys = txn.get(Table.ELEMENTS, root_key(its_id)), []

    def check(node, end):
        keys.append(node.key)
        fewest = sizes.CHILDREN_MIN
        if node is index.root:
            fewest = 2 if is_due or node.height > 1 else 1
        assert fewest <= len(node.starts) <= sizes.CHILDREN_MAX
        edges = [*node.starts, end]
        for at, count in enumerate(node.counts):
            assert count == bisect_left(places, edges[at + 1]) - bisect_left(places, edges[at])
            if node.height > 1:
                child = index.child(node, at)
                assert child.height == node.height - 1
                check(child, edges[at + 1])
            else:
                assert count >= sizes.LEAF_MIN
                assert count <= sizes.LEAF_MAX or (edges[at + 1] == b"\xff\xff" and not is_due)

    if root is None:
        assert members <= sizes.UNINDEXED_MAX or not is_due
    else:
        assert members >= sizes.INDEXED_MIN
        assert level >= LARGE_REDIS
        index = RankIndex(txn, its_id, root, members, None)
        check(index.root, b"\xff\xff")
    assert sorted(keys) == keys_of(txn, root_key(its_id))
    return keys
