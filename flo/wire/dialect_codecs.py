"""The codecs in which a dialect of v1 differs. Only a server uses them: see `dialects.py`."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, Final

from flo.wire.codec import tlv
from flo.wire.errors import ProtocolError, refused
from flo.wire.fields import b16, b32, flag, u32
from flo.wire.kv import v1 as kv
from flo.wire.queue import sdk as queue
from flo.wire.run_terms import ITEMS_MAX
from flo.wire.runs import action, workflow
from flo.wire.status import Reason
from flo.wire.stream import sdk as stream

if TYPE_CHECKING:
    from flo.wire.codec.base import Codec
    from flo.wire.codec.payload import DecodedRequestPayload
    from flo.wire.messages.action import ActionInvoke
    from flo.wire.messages.core import KvExpire, KvPut, KvScan, Page, Value
    from flo.wire.messages.stream import StreamAppend
    from flo.wire.messages.workflow import WorkflowListDefinitions

SHORT_WAIT_MS: Final = 4_000
"""Below the 5 s after which flo-js 0.1.0-dev.4 gives up a request, even a blocking one."""
_DELAY_END: Final = 9
"""An invocation begins with priority:u8 delay_ms:i64."""


def _foreign(what: str) -> ProtocolError:
    remedy = (
        "connect to the address that the node's dialect_listen setting lists for your SDK; "
        "flo-go uses the listen address"
    )
    return refused(
        Reason.MALFORMED, f"this address serves another dialect of the protocol: {what}; {remedy}"
    )


def _decode_put_ms(payload: DecodedRequestPayload, value_bytes_max: int) -> KvPut:
    ttl = payload.options.get(tlv.TTL_SECONDS)
    if ttl is not None:
        payload = payload._replace(options={**payload.options, tlv.TTL_MS: ttl})
    return kv.PUT.decode_request(payload, value_bytes_max)


def _decode_touch_ms(payload: DecodedRequestPayload, value_bytes_max: int) -> KvExpire:
    options = {**payload.options, tlv.TTL_MS: payload.value}
    return kv.TOUCH.decode_request(payload._replace(options=options), value_bytes_max)


def _encode_page_cursor_last(page: Page) -> bytes:
    entries = b"".join([b16(each.key) + b32(each.value) for each in page.entries])
    end = flag(page.cursor is not None) + b16(page.cursor or b"")
    return u32(len(page.entries)) + entries + end


def _decode_scan_bare_cursor(payload: DecodedRequestPayload, value_bytes_max: int) -> KvScan:
    limit = tlv.integer_option(payload.options, tlv.LIMIT, 4) or 0
    usual = payload._replace(value=u32(limit) + payload.value)
    return kv.SCAN.decode_request(usual, value_bytes_max)


def _encode_bare_value(value: Value) -> bytes:
    return value.value


def _decode_invoke_unlabelled(payload: DecodedRequestPayload, value_bytes_max: int) -> ActionInvoke:
    if payload.value[1:_DELAY_END] != bytes(8):
        raise _foreign("flo-js sends a priority and no delay before an action's input")
    request = action.INVOKE_V1.decode_request(payload, value_bytes_max)
    if not request.is_plain:
        raise _foreign("flo-js sends no labels, so its input must not begin with the byte 0 or 1")
    return request


def _decode_invoke_labelled(payload: DecodedRequestPayload, value_bytes_max: int) -> ActionInvoke:
    request = action.INVOKE_V1.decode_request(payload, value_bytes_max)
    if request.is_plain:
        raise _foreign("only flo-js invokes an action without the labels field")
    return request


def _decode_append_either(payload: DecodedRequestPayload, value_bytes_max: int) -> StreamAppend:
    return stream.unwrapped(stream.APPEND_V1.decode_request(payload, value_bytes_max))


def _decode_append_batch(payload: DecodedRequestPayload, value_bytes_max: int) -> StreamAppend:
    append = stream.APPEND_V1.decode_request(payload, value_bytes_max)
    batch = stream.unwrapped(append)
    if batch.records == append.records:
        raise _foreign(
            "flo-python 0.1.1 appends a batch of records, but this payload is not a batch"
        )
    return batch


def _decode_all_definitions(
    payload: DecodedRequestPayload, value_bytes_max: int
) -> WorkflowListDefinitions:
    """A client that sends no limit sends no cursor either, so it gets the longest page."""
    longest = payload._replace(value=payload.value or u32(ITEMS_MAX))
    return workflow.LIST_DEFINITIONS.decode_request(longest, value_bytes_max)


def _decode_without(
    codec: Codec[Any, Any],
    tags: tuple[int, ...],
    payload: DecodedRequestPayload,
    value_bytes_max: int,
) -> object:
    for tag in tags:
        if tag in payload.options:
            raise _foreign(f"flo-js has no option 0x{tag:02x} after 0.1.0-dev.4")
    return codec.decode_request(payload, value_bytes_max)


def without(codec: Codec[Any, Any], *tags: int) -> Codec[Any, Any]:
    """Refuses the options that flo-js has dropped, as they show an earlier client."""
    return codec._replace(decode_request=partial(_decode_without, codec, tags))


def _decode_briefly(
    codec: Codec[Any, Any], payload: DecodedRequestPayload, value_bytes_max: int
) -> object:
    request = codec.decode_request(payload, value_bytes_max)
    return request._replace(wait_ms=min(request.wait_ms, SHORT_WAIT_MS))


def briefly(codec: Codec[Any, Any]) -> Codec[Any, Any]:
    """Ends a wait before the client gives up, or it would lose what the late response delivers."""
    return codec._replace(decode_request=partial(_decode_briefly, codec))


def with_details(codec: Codec[Any, Any]) -> Codec[Any, Any]:
    """Encodes the messages of a queue as v2 does."""
    return codec._replace(encode_result=queue.DEQUEUE_V2.encode_result)


PUT_MS: Codec[Any, Any] = kv.PUT._replace(decode_request=_decode_put_ms)
TOUCH_MS: Codec[Any, Any] = kv.TOUCH._replace(decode_request=_decode_touch_ms)
SCAN_CURSOR_LAST: Codec[Any, Any] = kv.SCAN._replace(encode_result=_encode_page_cursor_last)
SCAN_BARE_CURSOR: Codec[Any, Any] = kv.SCAN._replace(decode_request=_decode_scan_bare_cursor)
GET_BARE_VALUE: Codec[Any, Any] = kv.GET._replace(encode_result=_encode_bare_value)
INVOKE_UNLABELLED: Codec[Any, Any] = action.INVOKE_PLAIN._replace(
    decode_request=_decode_invoke_unlabelled
)
INVOKE_LABELLED: Codec[Any, Any] = action.INVOKE_PLAIN._replace(
    decode_request=_decode_invoke_labelled
)
APPEND_EITHER: Codec[Any, Any] = stream.APPEND_V1._replace(decode_request=_decode_append_either)
APPEND_BATCH: Codec[Any, Any] = stream.APPEND_V1._replace(decode_request=_decode_append_batch)
ALL_DEFINITIONS: Codec[Any, Any] = workflow.LIST_DEFINITIONS._replace(
    decode_request=_decode_all_definitions
)
