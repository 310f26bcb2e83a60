"""Every request and answer is decoded as it was encoded, in every revision that has it."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from flo.wire import (
    OPS,
    Body,
    CallContext,
    CancelWait,
    ClusterStatus,
    ClusterStatusRequest,
    Counter,
    Deleted,
    Done,
    Exists,
    History,
    HistoryEntry,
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
    Page,
    PageEntry,
    PartitionRow,
    PartitionTable,
    PartitionTableRequest,
    Ping,
    Pong,
    Ran,
    Reason,
    Refusal,
    Result,
    SessionOpened,
    Stored,
    TxnBegin,
    TxnBegun,
    TxnCommit,
    TxnCommitted,
    TxnRollback,
    Value,
    ValueEntry,
    Values,
)
from flo.wire.messages.export import ExportPage, ExportRead, ImportRows, ImportRowsResult
from flo.wire.messages.node import (
    ClusterIdentity,
    ClusterIdentityRequest,
    NodeList,
    NodeListRequest,
    NodeRow,
)
from flo.wire.messages.worker import WorkerHeartbeat, WorkerRegister
from tests.property import (
    wire_access,
    wire_backup,
    wire_keys,
    wire_members,
    wire_queues,
    wire_runs,
    wire_streams,
    wire_usage,
)
from tests.property.round_trips import answered, sent
from tests.property.wire_core import (
    BLOBS,
    COMMON,
    I64,
    KEYS,
    OPTIONAL_U64,
    PLACES,
    U16,
    U32,
    U64,
    V1_ONLY,
)

VERSIONS = st.integers(0, (1 << 63) - 1)
"""The highest bit marks counters, for clients that ask for details."""
PLAIN = st.just(False)

CONTEXTS = st.none() | st.builds(
    CallContext,
    OPTIONAL_U64,
    OPTIONAL_U64,
    OPTIONAL_U64,
    st.booleans(),
    st.none() | U32,
    st.booleans(),
    st.booleans(),
    st.booleans(),
    from_handler=st.booleans(),
)


@given(
    COMMON
    | V1_ONLY
    | wire_keys.V1_ONLY
    | wire_queues.COMMON
    | wire_queues.V1_ONLY
    | wire_streams.COMMON
    | wire_streams.V1_ONLY
    | wire_runs.COMMON
    | wire_runs.V1_ONLY
    | wire_access.COMMON
    | wire_access.V1_ONLY
    | wire_backup.V1_ONLY
    | wire_members.V1_ONLY
    | wire_usage.V1_ONLY,
    CONTEXTS,
)
@pytest.mark.extended
def test_v1_requests(body: Body, context: CallContext | None) -> None:
    item = sent(body, context, 1)
    assert item.body == body
    # A TTL below a second and a batch have tags of ours, which alone make a request one of ours.
    assert item.context == context or (context is None and item.context == CallContext())


@given(COMMON | wire_queues.COMMON | wire_streams.COMMON | wire_runs.COMMON | wire_access.COMMON)
def test_v2_requests(body: Body) -> None:
    item = sent(body, None, 2)
    assert item.body == body
    assert item.context is None


ADDRESSES = st.text(max_size=30)
GET = KvGet(b"default", b"k")
TWO = KvMget(b"default", (b"a", b"b"))
ENTRIES = st.tuples(
    *(
        st.builds(ValueEntry, st.just(key), st.booleans(), VERSIONS, BLOBS, PLAIN)
        for key in TWO.keys
    )
)

# A request, and a result that both revisions can give it.
EXCHANGES: st.SearchStrategy[tuple[Body, Result]] = st.one_of(
    st.tuples(st.just(Ping()), st.just(Pong())),
    st.tuples(
        st.just(KvPut(b"default", b"k", b"v")),
        st.builds(Stored, st.none() | st.integers(1, (1 << 64) - 1)),
    ),
    st.tuples(st.just(GET), st.builds(Value, VERSIONS, BLOBS, PLAIN)),
    st.tuples(st.just(TWO), st.builds(Values, ENTRIES, st.none())),
    st.tuples(st.just(KvDelete(b"default", b"k")), st.builds(Deleted, st.booleans())),
    st.tuples(st.just(KvDelete(b"default", b"k", txn=1)), st.just(Deleted(None))),
    st.tuples(
        st.just(KvScan(b"default", b"")),
        st.builds(
            Page,
            st.lists(st.builds(PageEntry, KEYS, st.just(b""))).map(tuple),
            st.none() | st.binary(min_size=1, max_size=64),
        ),
    ),
    st.tuples(st.just(KvIncr(b"default", b"k")), st.builds(Counter, U64, I64)),
    st.tuples(st.just(KvExpire(b"default", b"k", 1000)), st.just(Done())),
    st.tuples(st.just(KvExists(b"default", b"k")), st.builds(Exists, st.booleans(), U64)),
    st.tuples(
        st.just(KvHistory(b"default", b"k")),
        st.builds(
            History,
            st.lists(st.builds(HistoryEntry, VERSIONS, I64, BLOBS, PLAIN), max_size=255).map(tuple),
        ),
    ),
    st.tuples(st.just(KvJsonGet(b"default", b"k")), st.builds(Value, VERSIONS, BLOBS, PLAIN)),
    st.tuples(st.just(KvJsonSet(b"default", b"k", b"$", b"1")), st.builds(Stored, U64)),
    st.tuples(st.just(KvJsonDelete(b"default", b"k")), st.builds(Stored, OPTIONAL_U64)),
    st.tuples(st.just(TxnBegin(b"default", b"r")), st.builds(TxnBegun, U64, U64)),
    st.tuples(st.just(TxnCommit(b"default", None, 7)), st.builds(TxnCommitted, U64, U16)),
    st.tuples(st.just(TxnRollback(b"default", None, 7)), st.just(Done())),
)

V1_EXCHANGES: st.SearchStrategy[tuple[Body, Result]] = st.one_of(
    st.tuples(st.just(KvIncr(b"default", b"k", txn=1)), st.builds(Counter, st.none(), I64)),
    st.tuples(
        st.just(KvScan(b"default", b"")),
        st.builds(
            Page,
            st.lists(st.builds(PageEntry, KEYS, BLOBS)).map(tuple),
            st.none() | BLOBS,
        ),
    ),
    st.tuples(
        st.just(PartitionTableRequest()),
        st.builds(
            PartitionTable,
            U64,
            st.lists(
                st.builds(
                    PartitionRow, st.none() | ADDRESSES, st.lists(ADDRESSES, max_size=7).map(tuple)
                )
            ).map(tuple),
        ),
    ),
    st.tuples(
        st.just(NodeListRequest()),
        st.builds(
            NodeList, U32, st.lists(st.builds(NodeRow, U32, ADDRESSES, st.booleans())).map(tuple)
        ),
    ),
    st.tuples(st.just(ClusterIdentityRequest()), st.builds(ClusterIdentity, st.text("0123abcdef"))),
    st.tuples(st.just(OpenSession(1)), st.builds(SessionOpened, U64)),
    st.tuples(st.just(CancelWait(1)), st.just(Done())),
    st.tuples(st.just(ClusterStatusRequest()), st.builds(ClusterStatus, BLOBS)),
    st.tuples(st.just(ExportRead(1)), st.builds(ExportPage, BLOBS, st.none() | PLACES)),
    st.tuples(st.just(ImportRows(1, 2, 3, ())), st.builds(ImportRowsResult, BLOBS, st.booleans())),
)

REFUSALS = st.builds(
    Refusal, st.sampled_from(Reason), st.sampled_from(Ran), st.text(max_size=50), st.none()
)


@given(
    EXCHANGES
    | V1_EXCHANGES
    | wire_keys.V1_EXCHANGES
    | wire_queues.EXCHANGES
    | wire_queues.V1_EXCHANGES
    | wire_streams.EXCHANGES
    | wire_streams.V1_EXCHANGES
    | wire_runs.EXCHANGES
    | wire_runs.V1_EXCHANGES,
    st.sampled_from([None, CallContext()]),
)
def test_v1_results(exchange: tuple[Body, Result], context: CallContext | None) -> None:
    body, result = exchange
    assert answered(body, result, 1, context) == result


@given(EXCHANGES | wire_queues.EXCHANGES | wire_streams.EXCHANGES | wire_runs.EXCHANGES)
def test_v2_results(exchange: tuple[Body, Result]) -> None:
    body, result = exchange
    assert answered(body, result, 2, None) == result


@given(wire_queues.DETAILED_EXCHANGES)
def test_the_details_of_messages_reach_v2_and_our_own_client(
    exchange: tuple[Body, Result],
) -> None:
    body, result = exchange
    assert answered(body, result, 1, CallContext()) == result
    assert answered(body, result, 2, None) == result


@given(wire_queues.FULL_EXCHANGES)
def test_a_client_that_asks_is_told_tokens_and_repetitions(exchange: tuple[Body, Result]) -> None:
    body, result = exchange
    assert answered(body, result, 1, CallContext(detailed=True)) == result


@given(REFUSALS)
def test_refusals_to_our_own_client(refusal: Refusal) -> None:
    assert answered(GET, refusal, 1, CallContext()) == refusal


@given(REFUSALS.filter(lambda refusal: refusal.reason <= Reason.WORKER_DRAINING))
def test_refusals_in_v2(refusal: Refusal) -> None:
    assert answered(GET, refusal, 2, None) == refusal


@given(REFUSALS)
def test_plain_refusals_keep_the_status(refusal: Refusal) -> None:
    seen = answered(GET, refusal, 1, None)
    assert isinstance(seen, Refusal)
    assert seen.v1_status is refusal.v1_status


@pytest.mark.parametrize("code", sorted(OPS))
def test_every_operation_is_tried(code: int) -> None:
    """The strategies above cover the registry; persist uses the type of expire."""
    tried = {KvPut, KvGet, KvMget, KvDelete, KvScan, KvIncr, KvExpire, KvExists, Ping}
    tried |= {KvHistory, KvJsonGet, KvJsonSet, KvJsonDelete, TxnBegin, TxnCommit, TxnRollback}
    tried_v1 = {PartitionTableRequest, OpenSession, CancelWait, ClusterStatusRequest}
    tried_v1 |= {NodeListRequest, ClusterIdentityRequest}
    tried |= {WorkerRegister, WorkerHeartbeat}
    tried_v1 |= {ExportRead, ImportRows} | wire_runs.TRIED_V1 | wire_access.TRIED_V1
    tried |= wire_queues.TRIED | wire_streams.TRIED | wire_runs.TRIED | wire_access.TRIED
    tried_v1 |= wire_keys.TRIED_V1 | wire_queues.TRIED_V1 | wire_streams.TRIED_V1
    tried_v1 |= wire_backup.TRIED_V1 | wire_members.TRIED_V1 | wire_usage.TRIED_V1
    assert OPS[code].request in tried | tried_v1
    assert OPS[code].v2 is None or OPS[code].request in tried
