"""The operations on runs, which only our own client uses (v1 frames).

The value of a request is a msgpack array of its fields after the namespace, and a response one of
all its fields. A post is `[code, payload]`, with the payload that it would have as a request.

The later fields of a start and of a listing are an array of their own in the payload's key, which
earlier nodes ignore. Later fields of requests and responses are sent only if they are set.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, cast

from flo.wire.codec.op import NODE, TXN_END, Op, OpTraits
from flo.wire.codec.packed import MsgpackCodec
from flo.wire.codec.payload import DecodedRequestPayload, join_payload, split_payload
from flo.wire.codec.tlv import NO_OPTIONS
from flo.wire.errors import LocalProtocolError, refused
from flo.wire.kv import v1 as kv_v1
from flo.wire.limits import check_length, check_namespace
from flo.wire.messages.core import KvDelete, KvExpire, KvIncr, KvIncrTtl, KvPut
from flo.wire.messages.engine import EngineTasks
from flo.wire.messages.queue import QueueEnqueue
from flo.wire.messages.run import FunctionPage, LeasedTasks, RunDetails, RunPage
from flo.wire.messages.run_rules import RunSchedulingRules, row_of_rules
from flo.wire.messages.stream import StreamAppend, StreamAppendKeyed
from flo.wire.queue import sdk as queue
from flo.wire.run_terms import LARGE_REPORT_BYTES_MAX, REPORT_BYTES_MAX
from flo.wire.runs import run_shapes as shapes
from flo.wire.shapes import items_of, pack, unpack
from flo.wire.status import Reason
from flo.wire.stream import sdk as stream
from flo.wire.stream.keyed_append import APPEND_KEYED
from flo.wire.tuples import build

if TYPE_CHECKING:
    from flo.wire.messages.run import Post
    from flo.wire.shapes import Answer, NamedTupleShape

DEFINE: Final = 0xF040
FUNCTION_LIST: Final = 0xF041
START: Final = 0xF042
TAKE: Final = 0xF043
REPORT: Final = 0xF044
TOUCH: Final = 0xF045
SEND: Final = 0xF046
ORDER: Final = 0xF047
GET: Final = 0xF048
AWAIT: Final = 0xF049
LIST: Final = 0xF04A
COMMIT: Final = 0xF04B
COMMIT_IF: Final = 0xF018
RANGES_READ: Final = 0xF019
TXN_CLAIM: Final = 0xF03A
TXN_COMMIT: Final = 0xF04C
SEND_ONCE: Final = 0xF04D
SEND_OR_START: Final = 0xF04E
SEARCH: Final = 0xF04F
RULE: Final = 0xF070
ENGINE_TAKE: Final = 0xF071
NOTES: Final = 0xF072
EVENT_PATHS: Final = 0xF073
EVENT_LISTENERS: Final = 0xF074
HEAR: Final = 0xF075
SYSTEM_READ: Final = 0xF076
SYSTEM_COMMIT: Final = 0xF077
PUBLISH: Final = 0xF07E
OUTPUT: Final = 0xF07F
SECRET_SEAL: Final = 0xF080
SECRET_OPEN: Final = 0xF081

# In a request, the fields after the namespace are packed. Rules are the last one.
_RULES_AT: Final = -1
_NAMESPACE_AT: Final = 0
_PACKED_AT: Final = 1


class _NamespacedCodec(MsgpackCodec):
    """Encodes and decodes one operation whose first field is its namespace."""

    def __init__(self, request: NamedTupleShape, answer: Answer) -> None:
        super().__init__(request, answer)
        self._nested = [at for at, name in enumerate(request.names) if name in ("changes", "posts")]
        self._has_rules = request.names[-1] == "rules"
        self._later: tuple[object, ...] = request.defaults
        is_large = request is shapes.START or request is shapes.REPORT
        self._bytes_max = LARGE_REPORT_BYTES_MAX if is_large else REPORT_BYTES_MAX

    def decode_request(self, payload: DecodedRequestPayload, value_bytes_max: int) -> object:
        check_length("request", payload.value, self._bytes_max)
        head: tuple[object, ...] = (payload.namespace,)
        fields = head + items_of(unpack(payload.value), "the request")
        if payload.key and self._later:
            fields += items_of(unpack(payload.key), "the optional trailing fields")[
                : len(self._later)
            ]
        body: Any = self.request.read(fields, "the request")
        for at in self._nested:
            if body[at]:
                decoded = list(body)
                decoded[at] = tuple([_decode_post(each, value_bytes_max) for each in body[at]])
                body = build(self.request.kind, tuple(decoded))
        return body

    def encode_request(self, body: tuple[Any, ...]) -> DecodedRequestPayload:
        fields = list(body)
        for at in self._nested:
            if fields[at]:
                fields[at] = [encode_post(each) for each in fields[at]]
        if self._has_rules and isinstance(fields[_RULES_AT], RunSchedulingRules):
            fields[_RULES_AT] = row_of_rules(fields[_RULES_AT])
        if not self._later:
            return build(
                DecodedRequestPayload,
                (fields[_NAMESPACE_AT], b"", pack(fields[_PACKED_AT:]), NO_OPTIONS, None),
            )
        first = len(fields) - len(self._later)
        later = body[first:]
        key = b"" if later == self._later else pack(later)
        return build(
            DecodedRequestPayload,
            (fields[_NAMESPACE_AT], key, pack(fields[_PACKED_AT:first]), NO_OPTIONS, None),
        )

    def encode_result(self, result: object) -> bytes:
        if isinstance(result, FunctionPage):
            return pack(
                ([(*it[:-1], row_of_rules(it.rules)) for it in result.functions], result.more)
            )
        if isinstance(result, LeasedTasks):
            return pack(([_trimmed(task, 5) for task in result.tasks],))
        if isinstance(result, EngineTasks):
            return pack(([(it.namespace, _trimmed(it.task, 5)) for it in result.tasks],))
        if isinstance(result, RunPage):
            runs = [_trimmed(summary, 7) for summary in result.runs]
            return pack(_trimmed((runs, result.cursor, result.is_filtered), 1))
        if isinstance(result, RunDetails):
            first = None if result.summary is None else _trimmed(result.summary, 7)
            return pack((first, *_trimmed(result, 2)[1:]))
        return pack(result)


def _trimmed(fields: tuple[object, ...], later: int) -> tuple[object, ...]:
    """Leaves out the empty fields at the end, at most `later`."""
    end, least = len(fields), len(fields) - later
    while end > least and not fields[end - 1]:
        end -= 1
    return fields[:end]


def packed_row(
    code: int, name: str, traits: OpTraits, request: NamedTupleShape, answer: Answer
) -> Op:
    return _NamespacedCodec(request, answer).row(code, name, traits)


_RUN_READ, _RUN_WRITE = OpTraits("read", "run", True), OpTraits("write", "run", False)
SLOT_READ, SLOT_WRITE = OpTraits("read", "slot", True), OpTraits("write", "slot", False)

ROWS: Final[tuple[Op, ...]] = (
    packed_row(DEFINE, "function.define", SLOT_WRITE, shapes.DEFINE, shapes.FUNCTIONS),
    packed_row(FUNCTION_LIST, "function.list", SLOT_READ, shapes.FUNCTION_LIST, shapes.FUNCTIONS),
    packed_row(START, "run.start", _RUN_WRITE, shapes.START, shapes.STARTED),
    packed_row(TAKE, "run.take", SLOT_WRITE, shapes.TAKE, shapes.TASKS),
    packed_row(REPORT, "run.report", _RUN_WRITE, shapes.REPORT, shapes.REPORTED),
    packed_row(TOUCH, "run.touch", SLOT_WRITE, shapes.TOUCH, shapes.TOUCHED),
    packed_row(SEND, "run.send", _RUN_WRITE, shapes.SEND, shapes.REPORTED),
    packed_row(SEND_ONCE, "run.send_once", _RUN_WRITE, shapes.SEND_ONCE, shapes.ORDERED),
    packed_row(ORDER, "run.order", _RUN_WRITE, shapes.ORDER, shapes.ORDERED),
    packed_row(GET, "run.get", _RUN_READ, shapes.GET, shapes.DETAILS),
    packed_row(AWAIT, "run.result", _RUN_READ, shapes.AWAIT, shapes.END),
    packed_row(LIST, "run.list", SLOT_READ, shapes.LIST, shapes.PAGE),
    packed_row(SEARCH, "run.search", SLOT_READ, shapes.SEARCH, shapes.PAGE),
    packed_row(COMMIT, "kv.commit", SLOT_WRITE, shapes.COMMIT, shapes.COMMITTED),
    packed_row(TXN_COMMIT, "kv.txn_commit_posts", TXN_END, shapes.TXN_COMMIT, shapes.COMMITTED),
    packed_row(RULE, "function.rule", SLOT_WRITE, shapes.RULE, shapes.FUNCTIONS),
    packed_row(ENGINE_TAKE, "engine.take", SLOT_WRITE, shapes.ENGINE_TAKE, shapes.ENGINE_TASKS),
    packed_row(NOTES, "run.notes", _RUN_READ, shapes.NOTES, shapes.NOTE_PAGE),
    packed_row(EVENT_PATHS, "event.paths", SLOT_READ, shapes.EVENT_PATHS, shapes.PATHS),
    packed_row(
        EVENT_LISTENERS, "event.listeners", SLOT_READ, shapes.EVENT_LISTENERS, shapes.LISTENERS
    ),
    packed_row(HEAR, "run.hear", _RUN_WRITE, shapes.HEAR, shapes.ORDERED),
    packed_row(SYSTEM_READ, "engine.read", SLOT_READ, shapes.SYSTEM_READ, shapes.SYSTEM_ROWS),
    packed_row(SYSTEM_COMMIT, "engine.commit", SLOT_WRITE, shapes.SYSTEM_COMMIT, shapes.COMMITTED),
    packed_row(PUBLISH, "run.publish", _RUN_WRITE, shapes.PUBLISH, shapes.REPORTED),
    packed_row(OUTPUT, "run.output", _RUN_READ, shapes.OUTPUT, shapes.OUTPUT_PAGE),
    packed_row(SECRET_SEAL, "secret.seal", NODE, shapes.SECRET_SEAL, shapes.SECRET_BYTES),
    packed_row(SECRET_OPEN, "secret.open", NODE, shapes.SECRET_OPEN, shapes.SECRET_BYTES),
    packed_row(COMMIT_IF, "kv.commit_if", SLOT_WRITE, shapes.COMMIT_IF, shapes.COMMITTED),
    packed_row(RANGES_READ, "kv.ranges", SLOT_READ, shapes.RANGES_READ, shapes.RANGES),
    packed_row(TXN_CLAIM, "kv.txn_claim_outbox", TXN_END, shapes.TXN_CLAIM, shapes.CLAIMED),
    packed_row(
        SEND_OR_START, "run.send_or_start", _RUN_WRITE, shapes.SEND_OR_START, shapes.STARTED
    ),
)

_NESTED: Final[dict[object, tuple[int, Any]]] = {
    KvPut: (0x100, kv_v1.PUT),
    KvDelete: (0x103, kv_v1.DELETE),
    KvIncr: (0x10B, kv_v1.INCR),
    KvIncrTtl: (0xF01A, kv_v1.INCR_TTL),
    KvExpire: (0x113, kv_v1.TOUCH),
    StreamAppend: (0x130, stream.APPEND_V1),
    StreamAppendKeyed: (0xF026, APPEND_KEYED),
    QueueEnqueue: (0x170, queue.ENQUEUE_V1),
    **{op.request: (op.code, op.v1) for op in ROWS if op.code in (START, SEND, ORDER, RULE, HEAR)},
}
_CODECS: Final = dict(_NESTED.values())


def encode_post(post: Post) -> tuple[int, bytes]:
    """Code and payload of a post, or of a change of a commit. Raises `LocalProtocolError`."""
    if type(post) not in _NESTED:
        raise LocalProtocolError(f"{type(post).__name__} cannot be sent through an outbox")
    code, codec = _NESTED[type(post)]
    return code, join_payload(codec.encode_request(post))


def _decode_post(packed: object, value_bytes_max: int) -> Post:
    fields = items_of(packed, "a post")
    code, data = fields if len(fields) == 2 else (None, None)
    if type(code) is not int or type(data) is not bytes:
        raise refused(
            Reason.MALFORMED, "an outbox write must consist of an operation code and a payload"
        )
    if code not in _CODECS:
        raise refused(Reason.MALFORMED, f"operation {code:#x} cannot be sent through an outbox")
    payload = split_payload(data, 0, len(data))
    check_namespace(payload.namespace)
    return cast("Post", _CODECS[code].decode_request(payload, value_bytes_max))
