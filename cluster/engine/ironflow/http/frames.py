"""Counts the frames of an HTTP/2 client before `h2`, which has no such limits, works on them."""

import struct

from cluster.engine.ironflow.http.connections import HEAD_BYTES_MAX, HEAD_S, PREFACE

CONTROL_FRAMES_MAX = 1_000
"""Between two looks: resets, pings, settings and all else that carries no part of a call."""

_DATA, _HEADERS, _GO_AWAY, _WINDOW_UPDATE, _CONTINUATION = 0, 1, 7, 8, 9
_END_STREAM, _END_HEADERS = 1, 4
_FRAME_HEAD_BYTES = 9


class FrameLimitError(Exception):
    """The client has gone beyond a limit, and its connection must end."""


class FrameCounter:
    def __init__(self) -> None:
        self._to_skip = len(PREFACE)
        self._begun = b""
        """The start of a frame's head."""
        self._controls = 0
        self._head_bytes = 0
        self._is_last_of_head = True
        self._head_looks = 0

    def count(self, received: bytes) -> None:
        """Raises FrameLimitError."""
        data, at = self._begun + received, self._to_skip
        while at + _FRAME_HEAD_BYTES <= len(data):
            length = int.from_bytes(data[at : at + 3])
            self._note(data[at + 3], data[at + 4], length)
            at += _FRAME_HEAD_BYTES + length
        self._begun, self._to_skip = data[at:], max(0, at - len(data))
        if self._is_last_of_head and not self._to_skip:
            self._head_bytes = 0

    def look(self) -> None:
        """Raises FrameLimitError."""
        self._controls = 0
        self._head_looks = self._head_looks + 1 if self._head_bytes else 0
        if self._head_looks > HEAD_S:
            raise FrameLimitError(f"the request headers did not arrive within {HEAD_S} s")

    def _note(self, kind: int, flags: int, length: int) -> None:
        if kind != _CONTINUATION:
            self._head_bytes = self._head_looks = 0
        if kind in (_HEADERS, _CONTINUATION):
            self._head_bytes += _FRAME_HEAD_BYTES + length
            self._is_last_of_head = bool(flags & _END_HEADERS)
            # Up to twice the limit a request gets its own answer, and the connection stays.
            if self._head_bytes > 2 * HEAD_BYTES_MAX:
                raise FrameLimitError(
                    f"the request headers are too long: at most {HEAD_BYTES_MAX} bytes"
                )
        elif kind != _WINDOW_UPDATE and not (kind == _DATA and (length or flags & _END_STREAM)):
            self._controls += 1
            if self._controls > CONTROL_FRAMES_MAX:
                raise FrameLimitError(
                    f"too many HTTP/2 control frames: at most {CONTROL_FRAMES_MAX} per second"
                )


def go_away(last_stream: int) -> bytes:
    """After a GOAWAY of its own `h2` sends nothing, so calls in progress could not finish."""
    return struct.pack(">xHBxIII", 8, _GO_AWAY, 0, last_stream, 0)
