"""A short digest of each argument of a run's steps. They only tell which argument has changed; a
step's mark decides whether one has. The form never changes:

    the number of the first step, a space, and for each step its digests and a comma

A digest is two characters from `0` to `o`. The memo has such a text among the names of its marks,
where earlier releases keep it unread. It moves to notes together with the marks.
"""

from collections.abc import Iterator, Sequence
from zlib import crc32

from flo.wire.messages.run import RunHistoryEntry
from flo.wire.messages.run_memos import ARGUMENTS_NOTE as ARGUMENTS_NOTE

ARGUMENTS_MAX = 16
"""The last digest also covers all further arguments."""
STEPS_WITH_DIGESTS = 10_000
"""Notes for later steps could displace those with marks."""
_TEXT_BYTES_MAX = 12 << 10
_NOTE_BYTES = 960
"""With one more step, such a note is still never cut."""


def digests_of(forms: Sequence[str]) -> bytes:
    if len(forms) > ARGUMENTS_MAX:
        forms = [*forms[: ARGUMENTS_MAX - 1], ",".join(forms[ARGUMENTS_MAX - 1 :])]
    digests = b""
    for form in forms:
        digests += (0x3030 + (crc32(form.encode("utf-8", "surrogatepass")) & 0x3F3F)).to_bytes(2)
    return digests


def changed_positions(stored: bytes, asked: bytes) -> list[int]:
    """An added or removed argument moves the others, so those count as unchanged anywhere."""
    old, new = ([each[at : at + 2] for at in range(0, len(each), 2)] for each in (stored, asked))
    if len(old) == len(new):
        return [at for at, digest in enumerate(new) if digest != old[at]]
    return [at for at, digest in enumerate(new) if digest not in old]


class ArgumentDigests:
    __slots__ = ("_end", "_first", "_noted", "_text")

    def __init__(self, data: bytes = b"") -> None:
        first, _, self._text = data.partition(b" ")
        self._first = int(first or 0)
        self._end = self._first + self._text.count(b",")
        self._noted: tuple[bytes, ...] = ()

    @property
    def size(self) -> int:
        return len(self._text)

    def get(self, number: int) -> bytes:
        """Empty if they are not known."""
        for data in (self.encode(0), *reversed(self._noted)):
            first, _, text = data.partition(b" ")
            if 0 <= (at := number - int(first)) < text.count(b","):
                return text.split(b",")[at]
        return b""

    def put(self, number: int, digests: bytes) -> None:
        if not self._text:
            self._first = self._end = number
        gap = number - self._end
        if gap >= 0 and number < STEPS_WITH_DIGESTS and len(self._text) + gap < _TEXT_BYTES_MAX:
            self._text += b"%b%b," % (b"," * gap, digests)
            self._end = number + 1

    def cut(self, count: int) -> None:
        if count < self._end:
            kept = self._text.split(b",")[: max(0, count - self._first)]
            self._text, self._end = b"".join([each + b"," for each in kept]), count

    def restore(self, note: RunHistoryEntry) -> None:
        self._noted += (note.detail,)

    def notes_before(self, number: int) -> Iterator[RunHistoryEntry]:
        if number <= self._first:
            return
        rows = self._text.split(b",")[: min(number, self._end) - self._first]
        start = size = 0
        for end, row in enumerate(rows, 1):
            size += len(row) + 1
            if size >= _NOTE_BYTES or end == len(rows):
                if any(part := rows[start:end]):
                    data = b"%d %b," % (self._first + start, b",".join(part))
                    yield RunHistoryEntry(ARGUMENTS_NOTE, data)
                start, size = end, 0

    def drop_before(self, number: int) -> None:
        if number > self._first:
            self._text, self._first = self._from(number), number

    def encode(self, first: int) -> bytes:
        """Without the steps before this one."""
        return b"%d %b" % (max(first, self._first), self._from(first))

    def _from(self, number: int) -> bytes:
        return self._text.split(b",", max(0, number - self._first))[-1]
