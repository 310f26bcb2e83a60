"""Parses RESP requests: arrays of bulk strings, and inline commands between them."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from cluster.gate.large_redis import AFTER_UPGRADE
from cluster.primitives.redis.limits import SMALL
from cluster.primitives.redis.replies import shown, too_long
from cluster.protocols.resp.inline import ProtocolError, read_inline
from flo.wire.messages.redis import LARGE_REQUEST_BYTES_MAX, LARGE_WORDS_MAX

if TYPE_CHECKING:
    from collections import deque

    from cluster.primitives.redis.command import Words

ARRAY_MAX: Final = 1 << 24
BULK_BYTES_MAX: Final = 512 << 20
"""A request that announces more is a protocol error."""
WORDS_MAX: Final = 2 * SMALL.elements + 8
COMMAND_BYTES_MAX: Final = 3 << 20
"""Below level 19 a command must fit in a log entry. A larger one is refused at once, and its rest
skipped."""
SPARE_BYTES: Final = 16 << 10
"""So that the longest values fit, with their keys and a few short commands."""
WORD_BYTES: Final = 5
"""What a word takes in the log beside its content."""
WORD_MEMORY: Final = 48
"""And in memory."""

_SHORT_BYTES: Final = 8192
"""A shorter word may be a key or a pattern, so the limit of values is left to the partition."""
_LINES: Final = {b"*%d" % count: 1 + 2 * count for count in range(1, 256)}
_LENGTHS: Final = {b"$%d" % length: length for length in range(2048)}
"""What the lines of usual commands announce: the lines of the command, the bytes of a word. Such
commands exceed no limit."""
_LINE_BYTES_MAX: Final = 24
_STAR: Final = 42
_DOLLAR: Final = 36
_CR: Final = 13
_LF: Final = 10


class InvalidRequest(NamedTuple):
    """A refused request. After a fatal one the connection ends."""

    text: str
    is_fatal: bool


class RespParser:
    """Appends requests to `found`, however their bytes are split."""

    __slots__ = (
        "_found",
        "_is_over",
        "_is_refused",
        "_later_value_bytes_max",
        "_left",
        "_length",
        "_nbytes",
        "_number",
        "_rest",
        "_value_bytes_max",
        "_words",
        "buffered_bytes",
        "is_large",
        "words_max",
    )

    def __init__(
        self,
        found: deque[Words | InvalidRequest],
        value_bytes_max: int,
        later_value_bytes_max: int = 0,
    ) -> None:
        """`later_value_bytes_max` holds after `enlarge`."""
        self._found = found
        self._later_value_bytes_max = later_value_bytes_max or value_bytes_max
        self.is_large = False
        self.words_max = LARGE_WORDS_MAX
        """Lower on a node with little memory."""
        self._value_bytes_max = value_bytes_max
        self._rest: bytearray | None = None
        """The beginning of a line or a word."""
        self._words: list[bytes] = []
        self._nbytes = 0
        self._left = 0
        """Words that the present command lacks."""
        self._length = -1
        """Of the word that comes next; -1 before its line."""
        self._number = 0
        self._is_refused = False
        self._is_over = False
        self.buffered_bytes = 0

    def enlarge(self) -> None:
        """Changes to the limits of level 19."""
        self.is_large, self._value_bytes_max = True, self._later_value_bytes_max

    def feed(self, data: bytes) -> None:
        if self._is_over:
            return
        if not self._left and self._rest is None:
            data = self._split(data)
            if not data:
                return
        self._feed(data)
        rest = 0 if self._rest is None else len(self._rest)
        self.buffered_bytes = rest + self._nbytes + WORD_MEMORY * len(self._words)

    def _split(self, data: bytes) -> bytes:
        """Takes the first commands as far as each of their words is a line, which needs no look at
        single bytes. Returns the rest."""
        lines = data.split(b"\r\n")
        at, last = 0, len(lines) - 1
        while at < last:
            end = at + _LINES.get(lines[at], last + 1)
            if end > last:
                break
            word = at + 2
            while word < end and _LENGTHS.get(lines[word - 1]) == len(lines[word]):
                word += 2
            if word < end:
                break
            self._found.append(tuple(lines[at + 2 : end : 2]))
            at = end
        return lines[at] if at == last else b"\r\n".join(lines[at:])

    def _feed(self, data: bytes) -> None:
        if self._rest is not None:
            self._rest.extend(data)
            if len(self._rest) < self._length + 2:
                return
            rest, self._rest = self._rest, None
            data = self._take_word(rest) if self._length > _SHORT_BYTES else bytes(rest)
        try:
            at = self._parse(data)
        except ProtocolError as error:
            self._is_over = True
            self._words, self._nbytes = [], 0
            self._found.append(InvalidRequest(f"ERR Protocol error: {error}", True))
            return
        if at < len(data):
            self._rest = bytearray(data[at:])

    def _take_word(self, rest: bytearray) -> bytes:
        """Takes a long word with one copy, and returns what follows."""
        end = self._length
        if rest[end] != _CR or rest[end + 1] != _LF:
            return bytes(rest)
        self._end_word(bytes(memoryview(rest)[:end]))
        return bytes(rest[end + 2 :])

    def _parse(self, data: bytes) -> int:
        """Returns where an incomplete line or word begins."""
        at, size = 0, len(data)
        while at < size:
            if self._length >= 0:
                end = at + self._length
                if end + 2 > size:
                    skipped = min(end, size) - at if self._is_refused else 0
                    self._length -= skipped
                    return at + skipped
                if data[end] != _CR or data[end + 1] != _LF:
                    raise ProtocolError("a bulk string does not end after its declared length")
                self._end_word(data[at:end])
                at = end + 2
            elif not self._left and data[at] != _STAR:
                words, end = read_inline(data, at)
                if not end:
                    return at
                at = end
                if words:
                    self._found.append(words)
            else:
                end = self._read_line(data, at)
                if not end:
                    return at
                at = end
                if self._left:
                    self._begin_word(self._number)
                else:
                    self._begin_command(self._number)
        return at

    def _read_line(self, data: bytes, start: int) -> int:
        """Sets `_number`; returns where the line ends, or 0 if it is incomplete."""
        if self._left and data[start] != _DOLLAR:
            raise ProtocolError(f"expected '$', got '{shown(data[start : start + 1])}'")
        at, size, number = start + 1, len(data), 0
        is_negative = not self._left and at < size and data[at] == 45
        first = at = at + 1 if is_negative else at
        while at < size and 48 <= data[at] <= 57 and at - start < _LINE_BYTES_MAX:
            number = number * 10 + data[at] - 48
            at += 1
        if at == size or (at + 1 == size and data[at] == _CR):
            return 0
        most = BULK_BYTES_MAX if self._left else ARRAY_MAX
        if at == first or data[at] != _CR or data[at + 1] != _LF or number > most:
            raise ProtocolError("invalid bulk length" if self._left else "invalid multibulk length")
        self._number = 0 if is_negative else number
        return at + 2

    def _begin_command(self, count: int) -> None:
        self._left = count
        self._is_refused = False
        if count > LARGE_WORDS_MAX and self.is_large:
            self._refuse(f"ERR too many elements: a command has at most {LARGE_WORDS_MAX} words")
        elif count > self.words_max and self.is_large:
            self._refuse(
                "ERR too many elements: the node's memory (memory_bytes_max) allows a command"
                f" {self.words_max} words; work in smaller parts"
            )
        elif count > WORDS_MAX and not self.is_large:
            self._refuse(SMALL.too_many + AFTER_UPGRADE)

    def _begin_word(self, length: int) -> None:
        self._length = length
        if self._is_refused:
            return
        if length > self._value_bytes_max and length > _SHORT_BYTES:
            hope = AFTER_UPGRADE if length <= self._later_value_bytes_max else ""
            self._refuse(too_long(length, self._value_bytes_max) + hope)
        elif self._nbytes + length > COMMAND_BYTES_MAX:
            self._check_size(self._nbytes - WORD_BYTES * len(self._words) + length)

    def _check_size(self, nbytes: int) -> None:
        most = LARGE_REQUEST_BYTES_MAX if self.is_large else COMMAND_BYTES_MAX
        if not self.is_large or nbytes > most + SPARE_BYTES:
            hope = "" if self.is_large else AFTER_UPGRADE
            self._refuse(f"ERR the command has more than {most} bytes: split it{hope}")

    def _end_word(self, word: bytes) -> None:
        self._length = -1
        self._left -= 1
        if not self._is_refused:
            self._words.append(word)
            self._nbytes += len(word) + WORD_BYTES
            if not self._left:
                self._found.append(tuple(self._words))
                self._words, self._nbytes = [], 0

    def _refuse(self, text: str) -> None:
        self._is_refused = True
        self._words, self._nbytes = [], 0
        self._found.append(InvalidRequest(text, False))


def bytes_in(words: Words) -> int:
    """At most the size of a command in the log."""
    nbytes = WORD_BYTES
    for word in words:
        nbytes += len(word) + WORD_BYTES
    return nbytes
