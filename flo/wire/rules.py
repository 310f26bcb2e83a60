"""The protocol's rules for requests that were not read from the wire.

A door that builds the requests of `messages` itself, as the in-process client does, passes them
through `checked`. The codec of v1 defines the result: it encodes the request and decodes it again.
That takes long, so most requests have a rule (`rules.py` in `kv`, `queue` and `stream`) that says
whether the codec would return them unchanged. A rule that returns False, or raises the error of a
check that it shares with the decoder, leaves the request to the codec.

Rules trust the annotations of tuples and byte strings. They do not trust those of numbers and
flags, which programs pass to their client unchecked.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from flo.wire.codec.payload import DEFAULT_NAMESPACE
from flo.wire.errors import ProtocolError
from flo.wire.kv import rules as kv_rules
from flo.wire.limits import check_namespace
from flo.wire.messages.core import (
    Body,
    KvDelete,
    KvExists,
    KvExpire,
    KvGet,
    KvIncr,
    KvMget,
    KvPut,
    KvScan,
)
from flo.wire.messages.group import (
    GroupAck,
    GroupClaim,
    GroupJoin,
    GroupLeave,
    GroupNack,
    GroupPending,
    GroupRead,
    GroupSettle,
    GroupTouch,
)
from flo.wire.messages.kv import KvHistory, KvJsonDelete, KvJsonGet, KvJsonSet
from flo.wire.messages.queue import (
    QueueAck,
    QueueDequeue,
    QueueDlqList,
    QueueDlqRequeue,
    QueueEnqueue,
    QueueEnqueueBatch,
    QueueNack,
    QueuePeek,
    QueueSettle,
    QueueTouch,
)
from flo.wire.messages.stream import StreamAppend, StreamInfo, StreamRead
from flo.wire.queue import rules as queue_rules
from flo.wire.registry import OP_OF_REQUEST
from flo.wire.stream import rules as stream_rules

if TYPE_CHECKING:
    from collections.abc import Callable

# Requests without a rule are rare: administration, begin and end of transactions, exports, imports.
# The codec checks them.
_RULES: dict[type[Body], Callable[[Any, int], bool]] = {
    KvPut: kv_rules.put,
    KvGet: kv_rules.get,
    KvMget: kv_rules.mget,
    KvDelete: kv_rules.delete,
    KvScan: kv_rules.scan,
    KvIncr: kv_rules.incr,
    KvExpire: kv_rules.expire,
    KvExists: kv_rules.exists,
    KvHistory: kv_rules.history,
    KvJsonGet: kv_rules.json_path,
    KvJsonSet: kv_rules.json_set,
    KvJsonDelete: kv_rules.json_path,
    QueueEnqueue: queue_rules.enqueue,
    QueueEnqueueBatch: queue_rules.enqueue_batch,
    QueueDequeue: queue_rules.dequeue,
    QueuePeek: queue_rules.peek,
    QueueAck: queue_rules.sequences,
    QueueNack: queue_rules.nack,
    QueueTouch: queue_rules.touch,
    QueueSettle: queue_rules.settle,
    QueueDlqList: queue_rules.dlq_list,
    QueueDlqRequeue: queue_rules.sequences,
    StreamAppend: stream_rules.append,
    StreamRead: stream_rules.read,
    StreamInfo: stream_rules.info,
    GroupJoin: stream_rules.group_member,
    GroupLeave: stream_rules.group_member,
    GroupRead: stream_rules.group_read,
    GroupClaim: stream_rules.group_claim,
    GroupAck: stream_rules.group_acked,
    GroupNack: stream_rules.group_nack,
    GroupTouch: stream_rules.group_touch,
    GroupSettle: stream_rules.group_settle,
    GroupPending: stream_rules.group_pending,
}


def checked(body: Body, value_bytes_max: int) -> Body:
    """The request as a node would read it from the wire; the same object if a rule accepts it.

    An empty namespace becomes the default one. Raises `ProtocolError` for what the protocol
    refuses, and `LocalProtocolError` for what no field can carry.
    """
    rule = _RULES.get(type(body))
    if rule is not None:
        request: Any = body
        try:
            if request.namespace:
                check_namespace(request.namespace)
                if rule(request, value_bytes_max):
                    return body
        except (ProtocolError, TypeError):
            # The codec decides which error comes first if the request has several.
            pass
    return _read_back(body, value_bytes_max)


def _read_back(body: Body, value_bytes_max: int) -> Body:
    codec = OP_OF_REQUEST[type(body)].v1
    assert codec is not None, "every operation must have a protocol v1 codec"
    payload = codec.encode_request(body)
    if not payload.namespace:
        payload = payload._replace(namespace=DEFAULT_NAMESPACE)
    check_namespace(payload.namespace)
    return codec.decode_request(payload, value_bytes_max)
