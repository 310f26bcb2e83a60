"""Tells a client in its own protocol that it has come to the wrong address of a node with TLS."""

from typing import Final

from cluster.config.limits import Limits
from cluster.gate.refusals import malformed
from cluster.protocols.detection import HTTP, RESP, likely_protocol_of
from cluster.protocols.flo_handler import FloHandler
from cluster.protocols.handler import ReceivedRequest
from cluster.protocols.http.heads import problem
from flo.wire.messages.access import Auth
from flo.wire.phrases import TLS_ONLY
from flo.wire.status import Ran, Reason, Refusal, Status

FLO_ALONE: Final = (
    "this address (plain_listen) serves only Flo's binary protocol, without TLS: connect to the "
    "node's main address, over TLS"
)


def needs_tls(start: bytes) -> bytes:
    """For a plain client at the address with TLS, by the start of what it has sent."""
    protocol, text = likely_protocol_of(start), f"this address {TLS_ONLY}: connect with"
    if protocol == HTTP:
        return problem(400, "wrong_port", f"{text} https:// or wss://")
    if protocol == RESP:
        return f"-ERR {text} rediss:// or --tls\r\n".encode()
    text = f"{text} flos:// or --tls, or to the node's plain_listen"
    refusal, handler = malformed(text), FloHandler(Limits())
    for item in handler.receive(start):
        if isinstance(item, ReceivedRequest):
            # A client gives up at the response to its request, and at only this one to its key.
            if type(item.body) is Auth:
                refusal = Refusal(Reason.UNCLASSIFIED, Ran.NO, text, Status.UNAUTHORIZED)
            return item.encode(refusal)
    return handler.refuse(refusal)


def not_flo(start: bytes) -> bytes:
    """For a client at `plain_listen`; empty unless it speaks HTTP or RESP."""
    protocol = likely_protocol_of(start)
    if protocol == HTTP:
        return problem(400, "wrong_port", FLO_ALONE)
    return f"-ERR {FLO_ALONE}\r\n".encode() if protocol == RESP else b""
