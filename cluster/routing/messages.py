"""The messages in which nodes send each other calls.

    [FORWARD, partition, call id, mode, code, [session, sequence, floor], arguments]
    [FORWARD_REPLY, partition, call id, kind of reply, content]
    [FORWARD_CANCEL or FORWARD_STOP, partition, call id]
    [RELAY, target node, a FORWARD message]                     from the origin to a relay
    [RELAYED, origin's token, origin's call id, a FORWARD message]  from there to the target
    [FORWARD_REPLY, 0, 0, ROUTES, [token, [node, ...]]]         see `routes.py`
    [FORWARD_REPLY, partition, 0, WORKING, cause]               see `deadline_extension.py`

A node's own calls have positive ids, and those that it relays have negative ones. ROUTES is a reply
to no call, which releases up to 0.12.0 drop without a word. They never send it, and so they get
neither RELAY nor RELAYED.

The cause is 0, or [call id, position] for the node whose call is the long work. FORWARD_STOP of a
Redis call that does not block withdraws it. Releases up to 0.17.0 ignore both.
"""

from collections.abc import Callable
from typing import Final, TypeAlias

from cluster.raft.types import NodeId
from flo.wire.status import Reason

FORWARD: Final = 32
FORWARD_REPLY: Final = 33
FORWARD_CANCEL: Final = 34
FORWARD_STOP: Final = 35
RELAY: Final = 36
RELAYED: Final = 37
FORWARD_KINDS: Final = (FORWARD, FORWARD_REPLY, FORWARD_CANCEL, FORWARD_STOP, RELAY, RELAYED)

# Indexes in FORWARD; replies, cancels and stops have the first three too.
KIND_AT: Final = 0
PARTITION_AT: Final = 1
CALL_ID_AT: Final = 2
MODE_AT: Final = 3
OPERATION_AT: Final = 4
TRIPLE_AT: Final = 5
ARGS_AT: Final = 6
REPLY_KIND_AT: Final = 3
REPLY_CONTENT_AT: Final = 4
RELAY_CALL_AT: Final = -1
RELAY_TARGET_AT: Final = 1


READ: Final = 0
WRITE: Final = 1
STALE: Final = 2
WAIT: Final = 3
WAIT_AGAIN: Final = 4
HANDLER_WRITE: Final = 5
MODES: Final = (READ, WRITE, HANDLER_WRITE, STALE, WAIT, WAIT_AGAIN)
"""The last two are blocking calls. WAIT_AGAIN: the call has queued before, or an earlier attempt
may have taken something. Both send the milliseconds left to block in place of the floor, which is
their sequence number."""

RESULT: Final = 0
NOT_LEADER: Final = 1
UNKNOWN: Final = 2
ARGUMENTS: Final = 3
"""No response yet: it has the call's resolved arguments."""
ROUTES: Final = 4
WORKING: Final = 5
"""A reply to no call as well, which releases up to 0.16.0 drop."""

TOO_LARGE_FOR_PEER: Final = (
    int(Reason.FIELD_TOO_LONG),
    b"a request or response of this size is available after the upgrade of all nodes to Flo 0.17.0",
)

Send: TypeAlias = Callable[[NodeId, list[object]], bool]
"""Sends a message soon; false if the node is not connected."""
