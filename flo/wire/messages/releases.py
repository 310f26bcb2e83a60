"""Makes the release of a take's unseen deliveries take effect once.

A node and its client may both release them. A second release would excuse an earlier, failed
delivery too. So both send it in the take's session, with a sequence number that they can derive.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final
from zlib import crc32

from flo.wire.messages.core import CallContext
from flo.wire.messages.group import GroupSettle
from flo.wire.messages.queue import QueueSettle
from flo.wire.status import Reason, Refusal

if TYPE_CHECKING:
    from flo.wire.messages.deliveries import Settle

RELEASE_MS: Final = 10_000
WITHOUT_SESSION: Final = CallContext(deadline_ms=RELEASE_MS)
_SEQUENCES: Final = 1 << 29


def release_context(take: CallContext | None, unseen: Settle) -> CallContext:
    """The number is above any floor, as later takes use the session meanwhile. It depends on the
    first delivery, since tries at a node that ignores the session deliver different things."""
    if take is None or not take.session or not take.sequence:
        return WITHOUT_SESSION
    if isinstance(unseen, QueueSettle):
        first = b"%d %d" % (unseen.items[0].sequence, unseen.items[0].token)
    elif isinstance(unseen, GroupSettle):
        record = unseen.items[0]
        first = b"%d %d %d" % (record.id.timestamp_ms, record.id.sequence, record.token)
    else:
        first = unseen.leases[0].run
    sequence = (_SEQUENCES + take.sequence % _SEQUENCES) << 32 | crc32(first)
    return CallContext(take.session, sequence, 1, deadline_ms=RELEASE_MS)


def lacks_session(answer: object) -> bool:
    """Whether a request has not run for lack of its session. That has expired, or an await has
    found its task in another partition. A release is then sent `WITHOUT_SESSION`."""
    return isinstance(answer, Refusal) and answer.reason is Reason.SESSION_UNKNOWN
