"""Just enough HTTP/2 to answer 501. Only streaming workers need that protocol."""

from flo.engine.ironflow import errors, values
from flo.engine.ironflow.calls import ApiError

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"

_DATA, _HEADERS, _SETTINGS, _GO_AWAY = 0, 1, 4, 7
_END_STREAM, _END_HEADERS = 1, 4
_HEAD_BYTES = 9
_FIELDS = b"\x08\x03501\x0f\x10\x10application/json"
"""`:status` and `content-type`, by their numbers in the static table of HPACK."""
_REFUSAL = ApiError(
    "unimplemented",
    "Flo does not serve HTTP/2 and WorkerService/Connect (Streaming workers) yet: use a polling"
    " Worker",
)


def answer(received: bytes) -> bytes | None:
    """All that the server says on a connection; None until its first request has begun."""
    at = len(PREFACE)
    while head := received[at : at + _HEAD_BYTES]:
        if len(head) == _HEAD_BYTES and head[3] == _HEADERS:
            stream = head[5:]
            return (
                _frame(_SETTINGS, 0, bytes(4), b"")
                + _frame(_HEADERS, _END_HEADERS, stream, _FIELDS)
                + _frame(_DATA, _END_STREAM, stream, values.dump(errors.document_of(_REFUSAL)))
                + _frame(_GO_AWAY, 0, bytes(4), stream + bytes(4))
            )
        at += _HEAD_BYTES + int.from_bytes(head[:3])
    return None


def _frame(kind: int, flags: int, stream: bytes, payload: bytes) -> bytes:
    return len(payload).to_bytes(3) + bytes([kind, flags]) + stream + payload
