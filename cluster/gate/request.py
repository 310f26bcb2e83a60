"""A client's request, independent of its protocol."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING, NamedTuple

from flo.wire.limits import V1_CURSOR_BYTES_MAX

if TYPE_CHECKING:
    from cluster.gate.callers import Caller
    from flo.wire.messages.core import Body, CallContext


class ProtocolLimits(NamedTuple):
    """What the client's protocol can carry. Without a limit here, the node's own limits apply."""

    answer_bytes_max: int = sys.maxsize
    value_bytes_max: int = sys.maxsize
    """Of a value that an operation makes longer, such as a change in a JSON document."""
    cursor_bytes_max: int = V1_CURSOR_BYTES_MAX
    """Maximum length of a cursor of a scan or listing."""
    splits_answers: bool = False
    """If the values of many keys are too long for one response, the client asks for the rest."""
    protocol: str = "flo"
    """The protocol's name in metrics: flo, resp, http or websocket."""


class RotateApiKeyRequest(NamedTuple):
    """Gives a key another digest in one commit, and keeps the rest. No protocol has this request:
    the node makes it for a caller of Ironflow's API."""

    name: bytes
    digest: bytes


class ClientRequest:
    """One request."""

    __slots__ = ("body", "caller", "context", "protocol_limits")

    def __init__(
        self,
        body: Body,
        context: CallContext | None,
        protocol_limits: ProtocolLimits,
        caller: Caller | None = None,
    ) -> None:
        self.body = body
        """Checked by the codec that read it, or by `flo.wire.rules.checked`."""
        self.context = context
        """Sent by our own client only: session, deadline, whether a follower may answer."""
        self.protocol_limits = protocol_limits
        self.caller = caller
        """Who was allowed to send it; None if the node has made it."""
