"""`checked` returns or refuses a request exactly as encoding and decoding it would."""

from __future__ import annotations

from typing import get_type_hints

import pytest
from hypothesis import given, seed
from hypothesis import strategies as st

from flo.wire import (
    OP_OF_REQUEST,
    OPS,
    GroupAck,
    GroupMode,
    GroupRead,
    GroupSettings,
    KvGet,
    KvPut,
    LocalProtocolError,
    ProtocolError,
    Refusal,
    Retention,
    StreamAppend,
    StreamId,
    StreamItem,
    StreamRead,
)
from flo.wire.codec.payload import DEFAULT_NAMESPACE
from flo.wire.limits import TTL_MS_MAX, check_namespace
from flo.wire.messages.engine import EventPathValue, SystemKeyChange
from flo.wire.messages.export import ExportRead, ImportRows
from flo.wire.messages.group import RecordOutcomeReport
from flo.wire.messages.kv_watch import KvSetMember, KvWatch, KvWatchCursor
from flo.wire.messages.outcomes import DeliveryOutcome, RetryBackoff
from flo.wire.messages.queue import (
    MessageOutcomeReport,
    QueueDequeue,
    QueueEnqueue,
    QueueEnqueueBatch,
    QueueItem,
    QueueSettle,
)
from flo.wire.messages.run import ExpectedVersion, FunctionRunSettings, Lease, Post, ServedFunction
from flo.wire.messages.run_rules import RunSchedulingRules
from flo.wire.messages.stream import KeyedItem
from flo.wire.messages.worker import WorkerProcess
from flo.wire.rules import checked
from tests.property import (
    wire_backup,
    wire_core,
    wire_members,
    wire_queues,
    wire_runs,
    wire_streams,
    wire_usage,
)
from tests.support.builds import interpreted_only
from tests.unit.wire.vectors_access import EXAMPLES as OF_ACCESS
from tests.unit.wire.vectors_backup import EXAMPLES as OF_BACKUPS
from tests.unit.wire.vectors_members import EXAMPLES as OF_MEMBERS
from tests.unit.wire.vectors_runs import NEW_STEP, NOTE, PUT, RULES, RUN, RUNS, SETTINGS, START
from tests.unit.wire.vectors_usage import EXAMPLES as OF_USAGE

VALUE_MAX = 250
NO_ANNOTATIONS = "it makes values by the annotations of fields, and True is no 1 to it"

LIMITS = (0, 65, 100, 255, 1000, 1024, 0xFFFF, 300_000, 0xFFFF_FFFF, TTL_MS_MAX, (1 << 64) - 1)
NUMBERS = (1, *(limit + more for limit in LIMITS for more in (0, 1)), -1, 1.5, True, None)
SIGNED = ((1 << 63) - 1, 1 << 63, -(1 << 63), -(1 << 63) - 1)
SIZES = (0, 1, 63, 64, VALUE_MAX, VALUE_MAX + 1, 255, 256, 1024, 1025, 4088, 4089, 4096, 4097)
TEXTS = (b"k", *(b"x" * size for size in SIZES), b"a\x00b", b"\xff", None)
HEADERS = (
    *(((text, b"v"),) for text in TEXTS),
    *(((b"n", text),) for text in TEXTS),
    ((b"n", b"v"),) * 40,
)
ITEMS = (
    *(QueueItem(text) for text in TEXTS),
    *(QueueItem(b"m", priority=number) for number in NUMBERS),
    *(QueueItem(b"m", delay_ms=number) for number in NUMBERS),
    *(QueueItem(b"m", dedup_key=text) for text in TEXTS),
)
RECORDS = (
    *(StreamItem(text) for text in TEXTS),
    *(StreamItem(b"r", headers) for headers in HEADERS),
)
OUTCOMES = (
    *(MessageOutcomeReport(number, 1, DeliveryOutcome.DONE) for number in NUMBERS),
    *(MessageOutcomeReport(1, number, DeliveryOutcome.DONE) for number in NUMBERS),
    *(MessageOutcomeReport(1, 1, outcome) for outcome in (*DeliveryOutcome, 1, 6, None)),
    *(MessageOutcomeReport(1, 1, DeliveryOutcome.BACK, number) for number in NUMBERS),
)
IDS = (
    *(StreamId(1, number) for number in NUMBERS),
    *(StreamId(number, 1) for number in NUMBERS),
)
REPORTS = (
    *(RecordOutcomeReport(of, 1, DeliveryOutcome.DONE) for of in IDS),
    *(RecordOutcomeReport(IDS[0], number, DeliveryOutcome.BACK) for number in NUMBERS),
    *(RecordOutcomeReport(IDS[0], 1, outcome) for outcome in (*DeliveryOutcome, 0, 6, None)),
    *(RecordOutcomeReport(IDS[0], 1, DeliveryOutcome.HELD, number) for number in NUMBERS),
)


def some(values: tuple[object, ...], *counts: int) -> tuple[object, ...]:
    """Tuples of each value, alone and beside a good one, and of the good one so many times."""
    alone = [(value,) for value in values]
    second = [(values[0], value) for value in values]
    return (*alone, *second, *((values[0],) * count for count in (0, *counts)))


def varied(good):
    """A named tuple, and those with one other field."""
    others = (*NUMBERS, b"", b"x" * 256)
    return (good, *(good._replace(**{name: other}) for name in good._fields for other in others))


# Good and bad values for the fields of a type, a good one first.
VALUES: dict[object, tuple[object, ...]] = {
    tuple[tuple[int | bytes, ...], ...]: ((), ((2, b"q", 1, 1),), ((),), ((0,),) * 257),
    tuple[tuple[int, bytes], ...]: [(), ((1, b"a"),), ((0, b"a"),), ((1, bytes(257)),)],
    tuple[tuple[bytes, int], ...]: ((), ((b"k", 7),), ((b"k", -1),), ((bytes(4096), 0),)),
    tuple[tuple[bytes, bytes], ...]: HEADERS,
    bytes: TEXTS,
    int: (*NUMBERS, *SIGNED),
    bool: (False, True, 0, 1, None),
    StreamId: IDS,
    FunctionRunSettings: varied(SETTINGS),
    RunSchedulingRules: varied(RULES),
    tuple[Post, ...]: some((PUT, *varied(START), KvGet(b"default", b"k"), None), 257, 1001),
    **{
        tuple[type(each), ...]: some(varied(each), 257, 1001)
        for each in (ServedFunction(b"f"), Lease(RUN, 1), ExpectedVersion(b"k", 1), NEW_STEP, NOTE)
    },
    tuple[EventPathValue, ...]: some(varied(EventPathValue(b"e", b"id", b"7", b"0f")), 1001),
    tuple[SystemKeyChange, ...]: some(varied(SystemKeyChange(b"k", b"v")), 257),
    GroupMode: (*GroupMode, 3, None),
    Retention: tuple(Retention(*([None] * at), number) for at in range(3) for number in NUMBERS),
    GroupSettings: tuple(
        GroupSettings(*([None] * at), number) for at in range(4) for number in NUMBERS
    ),
    get_type_hints(ExportRead)["after"]: ((), (2, b"default", b"k"), (2, b"default"), (99, 1)),
    get_type_hints(ImportRows)["rows"]: ((), ((0, (2, b"default", b"k", 1, 1, 0, b"v")),)),
    get_type_hints(KvWatch)["place"]: (
        *(KvWatchCursor(number, 1, 0, None) for number in NUMBERS),
        *(KvWatchCursor(1, 1, 0, text) for text in TEXTS),
        None,
    ),
    tuple[KvSetMember, ...]: some([KvSetMember(1, text, True, False, None) for text in TEXTS], 257),
    tuple[int, ...]: some(NUMBERS, 10_000, 10_001),
    tuple[bytes, ...]: some(TEXTS, 256, 257),
    tuple[StreamId, ...]: some(IDS, 10_001),
    tuple[RecordOutcomeReport, ...]: some(REPORTS, 10_000, 10_001),
    RetryBackoff: tuple(
        RetryBackoff(*pair) for number in NUMBERS for pair in ((0, number), (number, 5))
    ),
    tuple[QueueItem, ...]: some(ITEMS, 1000, 1001),
    tuple[MessageOutcomeReport, ...]: some(OUTCOMES, 10_000, 10_001),
    tuple[StreamItem, ...]: some(RECORDS, 33, 34, 1001),
    tuple[KeyedItem, ...]: some(
        [KeyedItem(b"e"), *[KeyedItem(b"e", (), text, text) for text in TEXTS]], 1001
    ),
    tuple[WorkerProcess, ...]: some(
        (*(WorkerProcess(text, 1) for text in TEXTS), *(WorkerProcess(b"w", n) for n in NUMBERS))
    ),
}
VALUES |= {kind | None: (*VALUES[kind], None) for kind in (bytes, int, StreamId, tuple[int, ...])}

REQUESTS = sorted({op.request for op in OPS.values()}, key=lambda request: request.__name__)


def read_back(body, value_bytes_max):
    codec = OP_OF_REQUEST[type(body)].v1
    payload = codec.encode_request(body)
    payload = payload._replace(namespace=payload.namespace or DEFAULT_NAMESPACE)
    check_namespace(payload.namespace)
    return codec.decode_request(payload, value_bytes_max)


def outcome(check, body):
    """A request or a refusal; as text, where True is not 1."""
    try:
        return repr(check(body, VALUE_MAX))
    except ProtocolError as error:
        return error.refusal
    except (LocalProtocolError, TypeError, AttributeError) as error:
        return type(error), str(error)


def good(request):
    for examples in (RUNS, OF_ACCESS, OF_BACKUPS, OF_MEMBERS, OF_USAGE):
        if OP_OF_REQUEST[request].name in examples:
            return examples[OP_OF_REQUEST[request].name][0]
    hints = get_type_hints(request)
    needed = [field for field in request._fields if field not in request._field_defaults]
    return request(*(VALUES[hints[field]][0] for field in needed))


@interpreted_only(NO_ANNOTATIONS)
@pytest.mark.parametrize("request_type", REQUESTS)
def test_every_field_of_every_request(request_type):
    body = good(request_type)
    seen = [outcome(checked, body)]
    assert seen == [outcome(read_back, body)]
    for field, kind in get_type_hints(request_type).items():
        for value in VALUES[kind]:
            changed = body._replace(**{field: value})
            seen.append(outcome(checked, changed))
            assert seen[-1] == outcome(read_back, changed), changed
    assert any(isinstance(each, str) for each in seen)
    if "namespace" in request_type._fields:
        assert any(isinstance(each, Refusal) for each in seen)


@st.composite
def requests(draw):
    """Requests that the wire can carry, with up to three fields changed."""
    valid = [
        strategy
        for module in (wire_core, wire_queues, wire_runs, wire_streams)
        for strategy in (module.COMMON, module.V1_ONLY)
    ]
    body = draw(st.one_of(*valid, wire_backup.V1_ONLY, wire_members.V1_ONLY, wire_usage.V1_ONLY))
    hints = get_type_hints(type(body))
    for field in draw(st.lists(st.sampled_from(body._fields), max_size=3)) if hints else ():
        body = body._replace(**{field: draw(st.sampled_from(VALUES[hints[field]]))})
    return body


@interpreted_only(NO_ANNOTATIONS)
@seed(1)
@given(requests())
@pytest.mark.extended
def test_several_fields_at_once(body):
    assert outcome(checked, body) == outcome(read_back, body)


@pytest.mark.parametrize(
    "body",
    [
        KvPut(b"default", b"k", b"v", ttl_ms=1500, cas=0, txn=7),
        KvGet(b"default", b"k", wait_ms=10),
        QueueEnqueue(b"default", b"q", b"m", dedup_key=b"d"),
        QueueEnqueueBatch(b"default", b"q", (QueueItem(b"m"), QueueItem(b"n"))),
        QueueDequeue(b"default", b"q"),
        QueueSettle(b"default", b"q", (MessageOutcomeReport(1, 1, DeliveryOutcome.DONE),)),
        StreamAppend(b"default", b"s", (StreamItem(b"r"),)),
        StreamAppend(b"default", b"s", (StreamItem(b"r", ((b"n", b"v"),)), StreamItem(b"r"))),
        StreamRead(b"default", b"s", StreamId(1, 0)),
        GroupRead(b"default", b"s", b"g", b"c"),
        GroupAck(b"default", b"s", b"g", b"", (StreamId(1, 0),)),
    ],
    ids=lambda body: type(body).__name__,
)
def test_a_request_that_needs_no_change_is_not_copied(body):
    assert checked(body, VALUE_MAX) is body
