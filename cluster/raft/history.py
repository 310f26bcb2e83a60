"""The history of a replica: where each of its terms began, and under which random id.

Index and term identify an entry only while no disk forgets. Replicas that return from old copies
lose committed entries, and can use a term twice. A history may have gaps, which prove nothing.
"""

from collections.abc import Iterable
from struct import Struct
from typing import Final, NamedTuple

_START: Final = Struct("<QQQQ")
START_BYTES: Final = _START.size


class TermStart(NamedTuple):
    """The content of the entry with which a leader opens its term."""

    term: int
    first: int
    """The index of that entry."""
    previous_term: int
    """The term of the entry before it."""
    term_id: int


def encode_history(history: Iterable[TermStart]) -> bytes:
    return b"".join([_START.pack(*each) for each in history])


def decode_history(data: bytes) -> list[TermStart]:
    """Oldest first, and each term once. The length must be a multiple of `START_BYTES`."""
    return sorted({TermStart(*each) for each in _START.iter_unpack(data)})


def lacks(history: list[TermStart], index: int, term: int) -> bool:
    """Whether the log with this history provably has no entry of `term` at `index`."""
    return any(it.term > term if it.first <= index else it.previous_term < term for it in history)


def reuses_term(one: list[TermStart], other: list[TermStart]) -> bool:
    """Whether two leaders have opened the same term, so that Raft would confuse their entries."""
    ids = {each.term: each.term_id for each in one}
    return any(ids.get(each.term, each.term_id) != each.term_id for each in other)
