"""Digests of ranges, and what a leader concludes from them."""

from collections import Counter
from itertools import product
from random import Random

import pytest

from cluster.comparison.ranges import END, RangeDigest, RowRange, digest_steps
from cluster.comparison.tally import DigestTally
from cluster.primitives.kv import keyspace
from cluster.state.checksum import seal
from cluster.state.overlay import Overlay
from cluster.state.store import Table
from cluster.storage.lmdb_store import LmdbStore
from flo.wire.messages.comparison import DAMAGED, DIFFERS, INTACT, REPAIRING, UNCHECKED

ANSWERS = {
    "a": RangeDigest(INTACT, digest=b"a"),
    "b": RangeDigest(INTACT, digest=b"b"),
    "!": RangeDigest(DAMAGED),
    "?": RangeDigest(UNCHECKED),
    "r": RangeDigest(REPAIRING),
}


def tally_of(*ranges, voters=None):
    """Each range has a letter for each node."""
    nodes = range(1, len(ranges[0]) + 1)
    tally = DigestTally(nodes, voters or nodes)
    for letters in ranges:
        tally.count({node: ANSWERS[letters[node - 1]] for node in tally.agreeing})
    return tally


@pytest.mark.parametrize(("size", "letters"), [(2, "ab!?r"), (3, "ab!?r"), (5, "ab")])
def test_a_state_that_verifies_yields_only_to_an_intact_majority(size, letters):
    for states in product(map("".join, product(letters, repeat=2)), repeat=size):
        tally = tally_of(*zip(*states, strict=True))
        node, counts = tally.to_replace(may_interrupt=True), Counter(states)
        if set("".join(states)) <= set("ab"):
            assert bool(node) == (size / 2 < max(counts.values()) < size), states
        if node:
            (source,) = {states[each - 1] for each in tally.agreeing}
            assert set(source) <= set("ab"), states
            assert source != states[node - 1], states
            assert "!" in states[node - 1] or counts[source] > size / 2, states


@pytest.mark.parametrize("letters", ["ab!", "ab?", "!!!", "aaabr"])
def test_nothing_is_replaced_without_a_source_or_during_a_repair(letters):
    assert not tally_of(letters).to_replace(may_interrupt=True)


def test_without_a_majority_no_side_counts_as_intact():
    assert [each.status for each in tally_of("ab?").results()] == [DIFFERS, DIFFERS, UNCHECKED]


def test_learners_have_no_say():
    assert tally_of("bbbaa", voters=(3, 4, 5)).agreeing == [4, 5]


def test_only_an_operator_stops_a_replica_that_the_majority_needs():
    assert [tally_of("a!?").to_replace(may_interrupt=each) for each in (False, True)] == [0, 2]


def change(txn, table, key, value):
    if table is Table.KV and value:
        keyspace.put(txn, key, keyspace.Record(1, 0, value))
    elif table is Table.KV:
        keyspace.delete(txn, key)
    elif value:
        txn.put(table, key[-400:], seal(key[-400:], value))
    else:
        txn.delete(table, key[-400:])


def digests_of(path, stored, unstored, nbytes=3000):
    store, found = LmdbStore(path, boot_id="boot"), []
    with store.write() as txn:
        for each in stored:
            change(txn, *each)
    with store.read() as txn:
        changes, after = Overlay(txn), (0, b"")
        for each in unstored:
            change(changes, *each)
        while after[0] != END:
            asked = RowRange(0, 0, *after, nbytes)
            *_, digest = digest_steps(changes.copy(), txn, asked, checks_free_pages=True)
            found.append(digest)
            after = digest.table, digest.key
    store.discard()
    return found


@pytest.mark.parametrize("seed", range(5))
def test_ranges_cover_each_row_once_however_much_is_stored(tmp_path, seed):
    rng, tables = Random(seed), (Table.KV, Table.TIMERS, Table.LISTENS)
    keys = [b"n\x00" + b"k" * rng.choice((1, 477, 1000)) + b"%d" % at for at in range(30)]
    changes = [
        (rng.choice(tables), rng.choice(keys), rng.randbytes(rng.choice((0, 9, 9, 5000))))
        for _ in range(200)
    ]
    at = rng.randrange(len(changes))
    found = digests_of(tmp_path / "stored", changes, ())
    assert found == digests_of(tmp_path / "partly", changes[:at], changes[at:])
    (whole,) = digests_of(tmp_path / "whole", changes[:at], changes[at:], 1 << 30)
    assert sum(each.rows for each in found) == whole.rows > len(found) > 5
    assert found != digests_of(tmp_path / "other", changes, [(*changes[at][:2], b"other")])
