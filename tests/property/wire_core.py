"""Strategies for the requests of `flo.wire.messages.core`."""

from hypothesis import strategies as st

from flo.wire import (
    Body,
    CancelWait,
    ClusterStatusRequest,
    KvDelete,
    KvExists,
    KvExpire,
    KvGet,
    KvHistory,
    KvIncr,
    KvJsonDelete,
    KvJsonGet,
    KvJsonSet,
    KvMget,
    KvPut,
    KvScan,
    OpenSession,
    PartitionTableRequest,
    Ping,
    TxnBegin,
    TxnCommit,
    TxnRollback,
)
from flo.wire.messages.export import ExportRead, ImportRows, Place
from flo.wire.messages.node import ClusterIdentityRequest, NodeListRequest
from flo.wire.messages.worker import (
    WorkerDeregister,
    WorkerHeartbeat,
    WorkerProcess,
    WorkerRegister,
)

NO_NUL = st.integers(1, 255)


def names(size: int) -> st.SearchStrategy[bytes]:
    return st.lists(NO_NUL, min_size=1, max_size=size).map(bytes)


NAMESPACES = names(63)
KEYS = names(40) | st.integers(1, 4032).map(lambda size: b"k" * size)
BLOBS = st.binary(max_size=300)
U64 = st.integers(0, (1 << 64) - 1)

I64 = st.integers(-(1 << 63), (1 << 63) - 1)
U32 = st.integers(0, (1 << 32) - 1)
U16 = st.integers(0, 0xFFFF)
U8 = st.integers(0, 0xFF)
PLACES: st.SearchStrategy[Place] = st.one_of(
    st.just(()),
    st.tuples(st.just(2), NAMESPACES, KEYS),
    st.tuples(st.just(4), NAMESPACES, KEYS, U64),
    st.tuples(st.just(10), NAMESPACES, KEYS, BLOBS, st.tuples(U64, U64)),
)
OPTIONAL_U64 = st.none() | U64
ROUTING_KEYS = st.none() | st.binary(max_size=255)
# The key of a transaction, where an option would have no capacity for it.
LONG_ROUTING_KEYS = st.binary(min_size=1, max_size=300) | st.just(b"r" * 4096)
TTLS = st.integers(1, 18_446_744_073_709)
WAITS = st.integers(0, 300_000)
PATHS = st.binary(max_size=100) | st.integers(0, 1024).map(lambda size: b"p" * size)

# What both revisions can say.
COMMON: st.SearchStrategy[Body] = st.one_of(
    st.builds(
        KvPut,
        NAMESPACES,
        KEYS,
        BLOBS,
        st.none() | TTLS,
        st.booleans(),
        st.just(False),
        OPTIONAL_U64,
        ROUTING_KEYS,
        OPTIONAL_U64,
    ),
    st.builds(KvGet, NAMESPACES, KEYS, WAITS, st.booleans(), ROUTING_KEYS, OPTIONAL_U64),
    st.builds(
        KvMget,
        NAMESPACES,
        st.lists(names(40), min_size=1, max_size=256).map(tuple),
        ROUTING_KEYS,
    ),
    st.builds(KvDelete, NAMESPACES, KEYS, OPTIONAL_U64, ROUTING_KEYS, OPTIONAL_U64),
    st.builds(
        KvScan,
        NAMESPACES,
        KEYS | st.just(b""),
        st.integers(1, 1000),
        st.binary(max_size=64),
        st.just(True),
    ),
    st.builds(KvIncr, NAMESPACES, KEYS, I64, ROUTING_KEYS, OPTIONAL_U64),
    st.builds(
        KvExpire, NAMESPACES, KEYS, TTLS | st.just(0), OPTIONAL_U64, ROUTING_KEYS, OPTIONAL_U64
    ),
    st.builds(KvExists, NAMESPACES, KEYS, ROUTING_KEYS, OPTIONAL_U64),
    st.builds(KvHistory, NAMESPACES, KEYS, st.none() | st.integers(1, 65), ROUTING_KEYS),
    st.builds(KvJsonGet, NAMESPACES, KEYS, PATHS, ROUTING_KEYS),
    st.builds(KvJsonSet, NAMESPACES, KEYS, PATHS, BLOBS, ROUTING_KEYS),
    st.builds(KvJsonDelete, NAMESPACES, KEYS, PATHS, ROUTING_KEYS),
    st.builds(TxnBegin, NAMESPACES, LONG_ROUTING_KEYS),
    st.builds(TxnCommit, NAMESPACES, st.none(), U64),
    st.builds(TxnRollback, NAMESPACES, st.none(), U64),
    st.builds(Ping),
    st.builds(
        WorkerRegister,
        NAMESPACES,
        KEYS,
        U8,
        U32,
        st.lists(st.builds(WorkerProcess, BLOBS, U8), max_size=5).map(tuple),
        st.none() | BLOBS,
        st.none() | BLOBS,
    ),
    st.builds(WorkerHeartbeat, NAMESPACES, KEYS, U32),
)

V1_ONLY: st.SearchStrategy[Body] = st.one_of(
    st.builds(TxnCommit, NAMESPACES, LONG_ROUTING_KEYS, U64),
    st.builds(TxnRollback, NAMESPACES, LONG_ROUTING_KEYS, U64),
    st.builds(WorkerDeregister, NAMESPACES, KEYS),
    st.builds(PartitionTableRequest),
    st.builds(NodeListRequest),
    st.builds(ClusterIdentityRequest),
    st.builds(OpenSession, U16),
    st.builds(CancelWait, U64),
    st.builds(ClusterStatusRequest, st.none() | U16, st.booleans()),
    st.builds(ExportRead, U16, U32, st.none() | NAMESPACES, KEYS, PLACES),
    st.builds(ImportRows, U16, U64, U8, st.lists(st.tuples(U64, PLACES)).map(tuple)),
    st.builds(KvScan, NAMESPACES, KEYS, st.none(), BLOBS, st.booleans()),
    st.builds(
        KvPut,
        NAMESPACES,
        KEYS,
        BLOBS,
        st.none(),
        st.just(True),
        st.just(True),
        OPTIONAL_U64,
        ROUTING_KEYS,
        OPTIONAL_U64,
    ),
)
