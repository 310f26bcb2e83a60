"""The errors of the codec: faults of the peer, and our own."""

from __future__ import annotations

from typing import Literal, TypeAlias

from flo.wire.status import Ran, Reason, Refusal

# What is wrong with the bytes: no frame of the protocol, too long, damaged, a malformed content, or
# anything else. "refused" means that the peer reported such an error of ours, without naming a
# request.
Fault: TypeAlias = Literal["magic", "length", "checksum", "content", "other", "refused"]


class ProtocolError(ValueError):
    """The peer sent invalid data.

    Attributes:
        refusal: The error response that a server should send, or that a client has received.
        closes: Whether the connection must be closed.
    """

    def __init__(self, refusal: Refusal, *, closes: bool, fault: Fault = "other") -> None:
        super().__init__(f"{refusal.reason.name}: {refusal.message}")
        self.refusal = refusal
        self.closes = closes
        self.fault: Fault = fault


class LocalProtocolError(ValueError):
    """The protocol cannot express what the caller passed; nothing was written."""


def unreadable(message: str, fault: Fault = "content") -> ProtocolError:
    """The error for bytes that cannot be parsed; it closes the connection."""
    return ProtocolError(Refusal(Reason.MALFORMED, Ran.NO, message), closes=True, fault=fault)


def refused(reason: Reason, message: str) -> ProtocolError:
    """The error for a readable but invalid request; the connection stays open."""
    return ProtocolError(Refusal(reason, Ran.NO, message), closes=False)


def too_wide(error: Exception) -> LocalProtocolError:
    """The error for a number that a `Struct` has refused."""
    return LocalProtocolError(
        f"cannot encode the message: a number does not fit its field: {error}"
    )
