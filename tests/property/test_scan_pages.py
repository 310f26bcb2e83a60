"""A scan returns every key once and in order, wherever the partitions end their pages."""

from hypothesis import example, given
from hypothesis import strategies as st

from cluster.services.scans import merge

KEYS = st.binary(min_size=1, max_size=2)


def page_of(keys, after, size):
    rest = [key for key in keys if key > after]
    return 0, [(key, b"value") for key in rest[:size]], rest[size - 1] if rest[size:] else None


@given(
    homes=st.dictionaries(KEYS, st.integers(0, 2), max_size=30),
    # Large values and expired keys end a partition's page before the limit.
    sizes=st.tuples(*[st.integers(1, 5)] * 3),
    limit=st.integers(1, 10),
    max_bytes=st.integers(1, 100),
)
@example(homes={b"a": 0, b"b": 0, b"c": 1}, sizes=(1, 5, 5), limit=10, max_bytes=100)
def test_merged_pages_have_every_key_once(homes, sizes, limit, max_bytes):
    partitions = [sorted(key for key in homes if homes[key] == each) for each in range(3)]
    found, after = [], b""
    while after is not None:
        pages = [page_of(keys, after, size) for keys, size in zip(partitions, sizes, strict=True)]
        entries, after = merge(pages, limit, max_bytes)
        assert len(entries) <= limit
        assert entries or after is None
        found += [entry.key for entry in entries]
        assert found == sorted(homes)[: len(found)]
    assert found == sorted(homes)
