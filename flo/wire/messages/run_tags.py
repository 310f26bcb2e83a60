"""Tags of runs, and the request that searches by them from level 20 on.

A run's tags are the lines of its header `TAGS_HEADER`. So they travel wherever headers do, also
through the nodes, exports and workers of earlier releases.
"""

from __future__ import annotations

from typing import Final, NamedTuple

TAGS_HEADER: Final = b"@flo.tags"
TAGS_MAX: Final = 16
TAG_BYTES_MAX: Final = 128


class RunSearch(NamedTuple):
    """A `RunList` of the runs that have all of `tags`; answered by `RunPage`. `states` has a bit
    for each `RunState`."""

    namespace: bytes
    slot: int
    function: bytes
    states: int
    cursor: int
    limit: int
    labels: tuple[bytes, ...]
    since_ms: int
    until_ms: int
    detailed: bool
    tags: tuple[bytes, ...]


def tags_in(headers: tuple[tuple[bytes, bytes], ...]) -> tuple[bytes, ...]:
    """Takes any headers. Lines after the first `TAGS_MAX`, and those of a wrong length, are no
    tags. The state machine relies on this rule, so another one needs a new level."""
    for name, value in headers:
        if name == TAGS_HEADER:
            lines = value.split(b"\n", TAGS_MAX)[:TAGS_MAX]
            return tuple(sorted({each for each in lines if 0 < len(each) <= TAG_BYTES_MAX}))
    return ()
