"""The kinds of conditions that a commit can have beside the versions of keys."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from cluster.primitives.transaction import acks
from cluster.primitives.transaction.ranges import DIGEST_BYTES, refuse_changed
from cluster.state.fields import NAME, U64, Bytes, Number
from flo.wire.messages.kv_ranges import RANGE_KEYS_MAX, RANGE_UNCHANGED
from flo.wire.messages.outcomes import ACK_MESSAGE, ACK_RECORD

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.state.commands import Result
    from cluster.state.fields import Layout


class ConditionKind(NamedTuple):
    """In a command, a condition is its kind, the commit's namespace, and its fields."""

    layout: Layout
    """From the namespace on."""
    refuse: Callable[..., Result | None]
    """Called with the context and the values of `layout`, before any change. It writes nothing."""
    apply: Callable[..., None] | None = None
    """Called in the same way, when the commit has succeeded."""


_TOKEN: Final = Number(1, 2**32 - 1)
CONDITIONS: Final[dict[int, ConditionKind]] = {
    RANGE_UNCHANGED: ConditionKind(
        (NAME, NAME, Number(0, RANGE_KEYS_MAX), Bytes(DIGEST_BYTES)), refuse_changed
    ),
    ACK_MESSAGE: ConditionKind((NAME, NAME, U64, _TOKEN), acks.refuse_message, acks.ack_message),
    ACK_RECORD: ConditionKind(
        (NAME, NAME, NAME, NAME, U64, U64, _TOKEN), acks.refuse_record, acks.ack_record
    ),
}
