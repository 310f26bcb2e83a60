"""Which log entries a replica has failed at, and the format of a stopped replica's reason.

The format is `ExceptionClass: message (position)`. Released nodes and command lines parse it in
reports, so only the message may be reworded.
"""

from __future__ import annotations

import re
from typing import Final

DAMAGED: Final = "CorruptState:"
"""Begins the reason of a replica whose state is damaged."""
_MESSAGE_CHARS_MAX: Final = 1000
_PLACE: Final = re.compile(r"\(while (?:applying entry (\d+)|storing entries \d+ to \d+)\)$")


class ApplyFailure:
    """An exception that one of the entries `first` to `last` has caused. They are several if it
    came later, when the changes of these entries were turned into rows."""

    # No NamedTuple: compiled, one with a field of the type Exception fails at import.
    def __init__(self, error: Exception, first: int, last: int) -> None:
        self.error = error
        self.first = first
        self.last = last

    @property
    def reason(self) -> str:
        if self.first == self.last:
            return f"{described(self.error)} (while applying entry {self.last})"
        return f"{described(self.error)} (while storing entries {self.first} to {self.last})"


def described(error: BaseException) -> str:
    """Its type and message, which is cut, since it may quote a whole value."""
    return f"{type(error).__name__}: {str(error)[:_MESSAGE_CHARS_MAX]}"


def entry_in(reason: str) -> int | None:
    """The entry that an `ApplyFailure.reason` names; 0 for several, and None for any other text."""
    found = _PLACE.search(reason)
    return None if found is None else int(found[1] or 0)
