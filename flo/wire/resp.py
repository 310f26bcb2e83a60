"""Decodes the replies to Redis commands (RESP2, and the doubles of RESP3 as their text)."""

from __future__ import annotations

from typing import Final, NamedTuple

DEPTH_MAX: Final = 32
"""Arrays inside each other."""
_DIGITS_MAX: Final = 20


class ReplyError(NamedTuple):
    """An error reply. The message starts with its code, such as `WRONGTYPE`."""

    message: str


def decode_reply(data: bytes) -> object:
    """One complete reply as bytes, int, None, `ReplyError`, or a list of these.

    Raises `ValueError` if it is malformed, or nested deeper than `DEPTH_MAX`.
    """
    reply, end = _decode(data, 0, 0)
    if end != len(data):
        raise ValueError(f"invalid Redis reply: {len(data) - end} bytes follow the reply")
    return reply


def _decode(data: bytes, start: int, depth: int) -> tuple[object, int]:
    line_end = data.find(b"\r\n", start)
    if line_end < 0:
        raise ValueError(f"the line at byte {start} of the reply is not terminated")
    kind, line, at = data[start : start + 1], data[start + 1 : line_end], line_end + 2
    if kind in (b"+", b","):
        return line, at
    if kind == b"-":
        return ReplyError(line.decode("utf-8", "replace")), at
    if len(line) > _DIGITS_MAX or not line.removeprefix(b"-").isdigit():
        raise ValueError(f"the line at byte {start} of the reply has no number")
    number = int(line)
    if kind == b":":
        return number, at
    if kind not in (b"$", b"*") or number < -1:
        raise ValueError(f"{kind + line!r} at byte {start} is not the start of a RESP reply")
    if number == -1:
        return None, at
    if number > len(data) - at:
        raise ValueError(
            f"invalid Redis reply: the length at byte {start} exceeds the reply's size"
        )
    if kind == b"$":
        end = at + number
        if data[end : end + 2] != b"\r\n":
            raise ValueError(
                f"the string at byte {start} of the reply does not match its declared length"
            )
        return data[at:end], end + 2
    if depth == DEPTH_MAX:
        raise ValueError(f"the reply is nested deeper than {DEPTH_MAX} arrays")
    items: list[object] = []
    for _ in range(number):
        item, at = _decode(data, at, depth + 1)
        items.append(item)
    return items, at
