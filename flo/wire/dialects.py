"""The dialects of v1: SDKs whose frames have the same header as those of flo-go, but other bodies.

A request does not show its dialect, so the address at which it arrives selects one. All dialects
decode to the same messages, and so share their data.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple

from flo.wire import dialect_codecs as other
from flo.wire.codec import tlv
from flo.wire.codec.op import Op  # noqa: TC001  (mypyc needs the fields' types)
from flo.wire.queue import sdk as queue
from flo.wire.registry import OPS
from flo.wire.runs.action_tasks import AWAIT_PLAIN
from flo.wire.stream import group

if TYPE_CHECKING:
    from flo.wire.codec.base import Codec


class Dialect(NamedTuple):
    """The operations that differ from the registry, by their codes."""

    tcp: dict[int, Op]
    websocket: dict[int, Op]
    shares_responses: bool = False
    """Whether over TCP the SDK gives a response to all its open calls."""


def _ops(codecs: dict[str, Codec[Any, Any]]) -> dict[int, Op]:
    named = {op.name: op for op in OPS.values()}
    return {named[name].code: named[name]._replace(v1=codec) for name, codec in codecs.items()}


def _dialect(
    codecs: dict[str, Codec[Any, Any]], browser: dict[str, Codec[Any, Any]] | None = None
) -> Dialect:
    """`browser`: what the SDK's package for browsers does differently again."""
    return Dialect(_ops(codecs), _ops({**codecs, **(browser or {})}))


DIALECTS: Final = {
    # flo-js 0.1.0-dev.4
    "flo-js": _dialect(
        {
            "queue.dequeue": other.briefly(queue.DEQUEUE_V1),
            "stream.group_read": other.briefly(group.READ_V1),
            "action.invoke": other.INVOKE_UNLABELLED,
            "action.await": other.briefly(AWAIT_PLAIN),
            "workflow.list_definitions": other.ALL_DEFINITIONS,
        },
        browser={"kv.get": other.GET_BARE_VALUE, "kv.scan": other.SCAN_BARE_CURSOR},
    )._replace(shares_responses=True),
    # Later snapshots of flo-js, which have `ttlMs` and still speak v1.
    "flo-js-late": _dialect(
        {
            "kv.put": other.PUT_MS,
            "kv.expire": other.TOUCH_MS,
            "kv.scan": other.SCAN_CURSOR_LAST,
            "queue.enqueue": other.without(queue.ENQUEUE_V1, tlv.DELAY_MS, tlv.DEDUP_KEY),
            "queue.dequeue": other.without(other.with_details(queue.DEQUEUE_V1), tlv.VISIBILITY_MS),
            "queue.peek": other.with_details(queue.PEEK_V1),
            "queue.dlq_list": other.with_details(queue.DLQ_LIST_V1),
            "queue.nack": other.without(queue.NACK_V1, tlv.TO_DEAD_LETTER),
            "action.invoke": other.INVOKE_UNLABELLED,
            "action.await": AWAIT_PLAIN,
            "workflow.list_definitions": other.ALL_DEFINITIONS,
        },
        browser={"kv.get": other.GET_BARE_VALUE},
    ),
    "flo-python-0.1.1": _dialect(
        {"stream.append": other.APPEND_BATCH, "action.invoke": other.INVOKE_LABELLED}
    ),
}

_OF_APPEND: Final = {"raw": _ops({}), "auto": _ops({"stream.append": other.APPEND_EITHER})}
_OF_ASSIGNMENT: Final = {"caller": _ops({}), "plain": _ops({"action.await": AWAIT_PLAIN})}


def of_settings(v1_append: str, v1_assignment: str) -> dict[int, Op]:
    """The operations that differ at an address without a dialect; none by default."""
    return {**_OF_APPEND[v1_append], **_OF_ASSIGNMENT[v1_assignment]}
