"""Names what a client asked for that no node serves yet, by the protocol's ranges of codes."""

from __future__ import annotations

from flo.wire.errors import ProtocolError, refused
from flo.wire.status import Reason

_RANGES = (
    (range(0x010, 0x020), "operations on namespaces are"),
    (range(0x030, 0x040), "administration of the cluster by clients is"),
    (range(0x1A0, 0x1C0), "time series are"),
    (range(0x360, 0x380), "processing jobs are"),
)


def not_served(code: int, revision: int) -> ProtocolError:
    """The error for an operation without a codec in this revision."""
    what = next((what for codes, what in _RANGES if code in codes), None)
    if 0x136 <= code <= 0x138:
        message = f"subscriptions to streams need a WebSocket and v1 (operation 0x{code:04x})"
    elif what is None:
        message = f"operation 0x{code:04x} is not supported in protocol v{revision}"
    else:
        message = f"{what} not supported yet (operation 0x{code:04x})"
    return refused(Reason.UNKNOWN_OP, message)
