"""The two parts of the memo of a function's run. The form is stored, so it never changes.

    0xC1, the length of the marks in two bytes, the marks of its steps, the rest

A memo without marks is the rest alone: neither text nor msgpack begins with that byte. Whoever
reads or replaces one part keeps the other.
"""

from __future__ import annotations

from typing import Final

MARKS_BYTES_MAX: Final = 48_500
"""Beside these, the rest has space for an error."""
PAGE_NOTE: Final = b"@marks"
ARGUMENTS_NOTE: Final = b"@arguments"
"""The kinds of the notes to which the marks of a long run move."""
_HEAD: Final = b"\xc1"


def split_memo(memo: bytes) -> tuple[bytes, bytes]:
    """The marks, and the rest."""
    if memo[:1] != _HEAD:
        return b"", memo
    end = 3 + int.from_bytes(memo[1:3], "big")
    return memo[3:end], memo[end:]


def join_memo(marks: bytes, rest: bytes) -> bytes:
    return _HEAD + len(marks).to_bytes(2, "big") + marks + rest if marks else rest


def mark_as_ordered(memo: bytes) -> bytes:
    """In an export, `@ordered` among the names of the marks stands for `Run.is_ordered`."""
    marks, rest = split_memo(memo)
    names, _, rows = marks.partition(b"\0")
    return memo if b"@ordered\n" in names else join_memo(names + b"@ordered\n\0" + rows, rest)
