"""Strategies for requests about keys that only our own client sends."""

from __future__ import annotations

from typing import TYPE_CHECKING

from hypothesis import strategies as st

from flo.wire.limits import NAMESPACES_MAX, WAIT_MS_MAX
from flo.wire.messages.core import Done, KvIncrTtl
from flo.wire.messages.kv import NamespaceEntry, NamespaceList, NamespacePage, NamespaceSet
from flo.wire.messages.kv_watch import (
    KvChange,
    KvChanges,
    KvDeletePrefix,
    KvPrefixDeleted,
    KvSetChanges,
    KvSetMember,
    KvTtl,
    KvTtlLeft,
    KvWatch,
    KvWatchCursor,
    KvWatchSet,
)

if TYPE_CHECKING:
    from flo.wire import Body, Result

_NAMES = st.lists(st.integers(1, 255), min_size=1, max_size=63).map(bytes)
_U16, _U32, _U64 = (st.integers(0, (1 << bits) - 1) for bits in (16, 32, 64))
_PLACES = st.builds(KvWatchCursor, _U64, _U64, _U64, st.none() | _NAMES | st.just(b""))
_CHANGES = st.builds(KvChange, _NAMES, _U64, st.none() | st.binary(max_size=100))
_WAITS = st.integers(0, WAIT_MS_MAX)
_ANSWERS = st.builds(
    KvChanges, st.booleans(), st.booleans(), _PLACES, st.lists(_CHANGES).map(tuple)
)
_NUMBERS = st.lists(_U64, max_size=3).map(tuple)
_MEMBERS = st.builds(KvSetMember, _U64, _NAMES, st.booleans(), st.booleans(), st.none() | _PLACES)

V1_ONLY: st.SearchStrategy[Body] = st.one_of(
    st.builds(KvIncrTtl, _NAMES, _NAMES, st.integers(-9, 9), _U32, st.none() | _U64),
    st.builds(KvTtl, _NAMES, _NAMES),
    st.builds(NamespaceList, _U16, st.integers(1, NAMESPACES_MAX), _NAMES | st.just(b"")),
    st.builds(NamespaceSet, _U16, _NAMES, _U64),
    st.builds(KvDeletePrefix, _U16, _NAMES, _NAMES | st.just(b""), _NAMES | st.just(b"")),
    st.builds(KvWatch, _U16, _NAMES, _NAMES, st.booleans(), st.none() | _PLACES, _WAITS),
    st.builds(
        KvWatchSet,
        *(_U16, _NAMES, _U64, _U32, st.integers(1 << 32, 1 << 63), _U64, _NUMBERS),
        *(st.lists(_MEMBERS, max_size=3).map(tuple), _WAITS),
    ),
)
V1_EXCHANGES: st.SearchStrategy[tuple[Body, Result]] = st.one_of(
    st.tuples(
        st.just(NamespaceList(1, 10)),
        st.builds(
            NamespacePage,
            st.none() | _U64,
            st.lists(st.builds(NamespaceEntry, _NAMES, st.none() | _U64)).map(tuple),
            st.booleans(),
        ),
    ),
    st.tuples(st.just(NamespaceSet(1, b"default", 0)), st.just(Done())),
    st.tuples(st.just(KvTtl(b"default", b"k")), st.builds(KvTtlLeft, _U64, st.none() | _U64)),
    st.tuples(
        st.just(KvDeletePrefix(1, b"default", b"k")),
        st.builds(KvPrefixDeleted, _U32, st.none() | _NAMES),
    ),
    st.tuples(st.just(KvWatch(1, b"default", b"k", False, None)), _ANSWERS),
    st.tuples(
        st.just(KvWatchSet(1, b"default", 7, 0, 1, 0, (), ())),
        st.builds(
            KvSetChanges,
            *(_U64, _U64, _NUMBERS, st.lists(st.tuples(_U64, _ANSWERS), max_size=3).map(tuple)),
        ),
    ),
)
TRIED_V1 = {KvIncrTtl, KvTtl, KvDeletePrefix, KvWatch, KvWatchSet, NamespaceList, NamespaceSet}
