"""Replies in RESP. Sessions store them, so a change of any text needs a new level."""

from __future__ import annotations

from typing import Final

from flo.wire.phrases import VALUE_LIMIT

OK: Final = b"+OK\r\n"
ZERO: Final = b":0\r\n"
ONE: Final = b":1\r\n"
EMPTY_ARRAY: Final = b"*0\r\n"

SYNTAX: Final = "ERR syntax error"
WRONG_TYPE: Final = "WRONGTYPE Operation against a key holding the wrong kind of value"

_SHOWN_BYTES: Final = 128
_SMALL_END: Final = 1024
_SMALL: Final = [b"%d" % number for number in range(_SMALL_END)]


class CommandError(Exception):
    """The command has changed nothing, and replies this text. Clients decide by its first word."""


class TooMuchError(CommandError):
    """The command exceeds a limit of work, which also undoes its transaction."""


def error(text: str) -> bytes:
    line = text.replace("\r", " ").replace("\n", " ")
    return b"-" + line.encode("utf-8", "surrogateescape") + b"\r\n"


def shown(word: bytes) -> str:
    """The beginning of a client's word, for an error; `error` restores its bytes."""
    return word[:_SHOWN_BYTES].partition(b"\x00")[0].decode("utf-8", "surrogateescape")


def wrong_arity(name: str) -> str:
    return f"ERR wrong number of arguments for '{name}' command"


def too_long(nbytes: int, most: int) -> str:
    return f"ERR the value has {nbytes} bytes: this cluster takes {most} ({VALUE_LIMIT})"


def status(text: bytes) -> bytes:
    return b"+" + text + b"\r\n"


def decimal(number: int) -> bytes:
    """Compiled, `%b` is a plain copy, but `%d` runs Python's formatter."""
    return _SMALL[number] if 0 <= number < _SMALL_END else b"%d" % number


def integer(number: int) -> bytes:
    return b":%b\r\n" % decimal(number)


def bulk(value: bytes) -> bytes:
    size = len(value)
    return b"$%b\r\n%b\r\n" % (_SMALL[size] if size < _SMALL_END else b"%d" % size, value)


def array(items: list[bytes]) -> bytes:
    """An array of items that are encoded already."""
    return b"".join([b"*%b\r\n" % decimal(len(items)), *items])


def bulks(values: list[bytes]) -> bytes:
    return array([bulk(value) for value in values])


def null(resp3: bool) -> bytes:
    return b"_\r\n" if resp3 else b"$-1\r\n"


def null_array(resp3: bool) -> bytes:
    return b"_\r\n" if resp3 else b"*-1\r\n"


def double(number: float, resp3: bool) -> bytes:
    text = b"%.17g" % number
    return b"," + text + b"\r\n" if resp3 else bulk(text)


def mapping(fields: dict[bytes, bytes], resp3: bool) -> bytes:
    """A map from names to values that are encoded already."""
    head = b"%%%d\r\n" % len(fields) if resp3 else b"*%d\r\n" % (2 * len(fields))
    return head + b"".join([bulk(name) + value for name, value in fields.items()])


def set_of(items: list[bytes], resp3: bool) -> bytes:
    return b"~" + array(items)[1:] if resp3 else array(items)


def verbatim(text: bytes, resp3: bool) -> bytes:
    return b"=" + bulk(b"txt:" + text)[1:] if resp3 else bulk(text)
