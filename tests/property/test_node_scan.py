"""Pages of a scan over several partitions, against a sorted list of all keys."""

from unittest.mock import patch

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from cluster.config.node import Limits
from cluster.levels import NEWEST, WITHHELD_VALUES
from cluster.primitives.kv import keyspace
from cluster.primitives.view import bytes_in
from flo.wire.kv.scan import cursor_at
from flo.wire.limits import V1_CURSOR_BYTES_MAX, V2_CURSOR_BYTES_MAX
from flo.wire.messages.core import (
    CallContext,
    KvGet,
    KvMget,
    KvPut,
    KvScan,
    Page,
    PageEntry,
    Values,
)
from tests.support.builds import interpreted_only
from tests.support.cases import examples
from tests.unit.node.small_cluster import SmallCluster

NS = b"default"
SHORT = st.text("ab:{}", min_size=1, max_size=4).map(str.encode)
LONG = st.integers(0, 9).map(lambda number: b"a" * 100 + b"%d" % number)
KEYS = st.one_of(SHORT, LONG)
VALUES = st.integers(0, 200).map(bytes)
PREFIXES = st.sampled_from([b"", b"a", b"ab", b"a:", b"b", b"{", b"z", b"a" * 100])


def scan_at_level(cluster, node, level):
    cluster.nodes[node].router._others[KvScan].__self__.level = lambda: level


@settings(max_examples=examples(60))
@given(
    stored=st.dictionaries(KEYS, VALUES, max_size=40),
    prefix=PREFIXES,
    limits=st.lists(st.one_of(st.integers(1, 5), st.integers(1, 50)), min_size=1, max_size=4),
    max_bytes=st.sampled_from([1, 50, 300, 100_000]),
    revision_and_keys_only=st.sampled_from([(1, False), (1, True), (2, True)]),
    node=st.sampled_from([1, 2]),
    level=st.sampled_from([NEWEST, WITHHELD_VALUES - 1]),
)
def test_pages_are_the_sorted_keys(
    *,
    stored: dict[bytes, bytes],
    prefix: bytes,
    limits: list[int],
    max_bytes: int,
    revision_and_keys_only: tuple[int, bool],
    node: int,
    level: int,
) -> None:
    revision, keys_only = revision_and_keys_only
    cluster = SmallCluster(limits=Limits(scan_page_bytes_max=max_bytes))
    scan_at_level(cluster, node, level)
    for key, value in stored.items():
        cluster.start(KvPut(NS, key, value))
    cluster.settle()
    wanted = [
        PageEntry(key, b"" if keys_only else stored[key])
        for key in sorted(stored)
        if key.startswith(prefix)
    ]

    found: list[PageEntry] = []
    cursor = b""
    for turn in range(len(wanted) + 1):
        limit = limits[turn % len(limits)]
        scan = KvScan(NS, prefix, limit, cursor, keys_only)
        page = cluster.run(scan, node=node, revision=revision)
        assert isinstance(page, Page)
        assert len(page.entries) <= limit
        # The last entry may be past the bound, or a large one would never be answered.
        sizes = [len(entry.key) + len(entry.value) for entry in page.entries]
        assert sum(sizes[:-1]) <= max_bytes
        found += page.entries
        if page.cursor is None:
            break
        assert page.entries, "a page may only be empty when it is the last"
        assert len(page.cursor) <= (V1_CURSOR_BYTES_MAX if revision == 1 else V2_CURSOR_BYTES_MAX)
        assert len(found) < len(wanted), "there is a cursor, but nothing follows"
        cursor = page.cursor
    assert found == wanted


@settings(max_examples=examples(60))
@given(
    stored=st.dictionaries(SHORT, VALUES, max_size=20),
    wanted=st.lists(SHORT, min_size=1, max_size=20),
    max_bytes=st.sampled_from([1, 50, 300, 100_000]),
)
def test_an_mget_in_portions_answers_each_key(
    stored: dict[bytes, bytes], wanted: list[bytes], max_bytes: int
) -> None:
    cluster = SmallCluster(limits=Limits(scan_page_bytes_max=max_bytes))
    for key, value in stored.items():
        cluster.start(KvPut(NS, key, value))
    cluster.settle()
    answered: list[tuple[bytes, bytes | None]] = []
    while len(answered) < len(wanted):
        rest = tuple(wanted[len(answered) :])
        answer = cluster.run(KvMget(NS, rest), revision=2)
        assert isinstance(answer, Values)
        assert answer.entries
        assert answer.next_index in (None, len(answer.entries))
        assert (answer.next_index is None) == (len(answer.entries) == len(rest))
        sizes = [len(entry.value) for entry in answer.entries]
        assert sum(sizes) <= max_bytes or sum(sizes) == max(sizes)
        answered += [(entry.key, entry.value if entry.found else None) for entry in answer.entries]
    assert answered == [(key, stored.get(key)) for key in wanted]


@settings(max_examples=examples(40))
@given(stored=st.dictionaries(KEYS, VALUES, max_size=30), start=KEYS, limit=st.integers(1, 40))
def test_a_full_page_begins_at_a_key_and_has_the_versions(stored, start, limit):
    cluster = SmallCluster()
    for key, value in stored.items():
        cluster.run(KvPut(NS, key, value))
    scan = KvScan(NS, b"", limit, cursor_at(start))
    page = cluster.run(scan, context=CallContext(detailed=True))
    wanted = sorted(key for key in stored if key >= start)[:limit]
    assert [(each.key, each.version, each.value) for each in page.entries] == [
        (key, *cluster.run(KvGet(NS, key))[:2]) for key in wanted
    ]


@interpreted_only("it counts the calls of a function")
@pytest.mark.parametrize(
    ("name", "value_bytes", "most"),
    [
        (lambda number: b"%04d" % number, 0, 1.8),
        (lambda number: b"%04d" % number, 2000, 1.8),
        (lambda number: b"{one}%04d" % number, 0, 1.3),
        (lambda number: b"user:%04d:%d" % divmod(number, 20), 0, 3),
    ],
    ids=["spread", "full by bytes", "one partition", "clustered"],
)
def test_a_scan_reads_little_more_than_it_returns(name, value_bytes, most):
    cluster = SmallCluster(owners=(1, 2) * 4)
    keys = sorted(map(name, range(2000)))
    for number, key in enumerate(keys):
        cluster.start(KvPut(NS, key, bytes(value_bytes)))
        if number % 20 == 0:
            cluster.settle()
    cluster.settle()
    found, cursor = [], b""
    with patch.object(keyspace, "read_record", wraps=keyspace.read_record) as read:
        while cursor is not None:
            entries, cursor = cluster.run(KvScan(NS, b"", 200, cursor))
            found += [each.key for each in entries]
    assert found == keys
    assert len(keys) <= read.call_count <= most * len(keys)


@pytest.mark.parametrize(
    ("level", "least", "most"), [(NEWEST, 1, 1.1), (WITHHELD_VALUES - 1, 4, 8)]
)
def test_partitions_send_a_large_value_once(level, least, most):
    cluster = SmallCluster(owners=(2,) * 8, limits=Limits(scan_page_bytes_max=4000))
    scan_at_level(cluster, 1, level)
    stored = [PageEntry(b"%03d" % number, bytes(5000)) for number in range(60)]
    for each in stored:
        cluster.run(KvPut(NS, each.key, each.value))
    found, cursor, sent = [], b"", 0
    while cursor is not None:
        answers = cluster.start(KvScan(NS, b"", cursor=cursor))
        while not answers.given:
            sent += bytes_in(cluster.on_wire[0]) if cluster.on_wire else 0
            assert cluster.step()
        entries, cursor = answers.answer
        found += entries
    assert found == stored
    assert least <= sent / (5000 * len(stored)) <= most
