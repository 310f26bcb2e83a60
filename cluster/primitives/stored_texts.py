"""Messages that the state machine stores, and whose wording depends on the level.

Every text that a command returns is stored with its session, and a run's error in its rows.
Replicas of different releases must store the same bytes, so rewording one needs a new level.
"""

from __future__ import annotations

from typing import Final

from cluster.levels import REWORDED_TEXTS


class VersionedTextTemplate:
    """Two wordings of a message. Placeholders are named, so that either may omit some."""

    def __init__(self, text: str, *, legacy: str) -> None:
        self._text = text
        self._legacy = legacy

    def at(self, level: int, **values: str | int) -> bytes:
        """The message as a partition of this level stores it."""
        template = self._text if level >= REWORDED_TEXTS else self._legacy
        return template.format_map(values).encode()


LEASE_LOST: Final = VersionedTextTemplate(
    # No duration: a supervisor shortens the leases of a worker process that has ended.
    "worker {worker} lost its lease: its process exited, was killed, hangs or is unreachable;"
    " check its log",
    legacy="worker {worker} did not renew its lease of {ms} ms: it has died, hangs or is cut off",
)
DEBOUNCED: Final = VersionedTextTemplate(
    "debounced: replaced by the later run {run}",
    legacy="the later run {run} has taken its place",
)
NO_CALLER: Final = VersionedTextTemplate(
    "no parent run is waiting for this child run any more",
    legacy="no caller waits for it any more",
)
NOTIFYING_CALLERS: Final = VersionedTextTemplate(
    "its result is still being delivered to its parent runs; try again in a moment",
    legacy="its callers are being told, try again in a moment",
)
OUTBOX_FULL: Final = VersionedTextTemplate(
    "too many writes are waiting for delivery from this partition to another: see"
    " `flo cluster status`, and try again later",
    legacy="too many posts of this partition wait for another one: see `flo cluster status`, and"
    " try again later",
)
TOO_MANY_NAMESPACES: Final = VersionedTextTemplate(
    "the limit of {most} namespaces with their own history setting is reached",
    legacy="{most} namespaces have settings of their own already: no more can",
)
NO_STREAM_PARTITION: Final = VersionedTextTemplate(
    "the stream has no partition {partition}: its partition count is {count}, numbered from 0",
    legacy="partition {partition} of a stream with {count}: they count from 0",
)
STREAM_NAME_TAKEN: Final = VersionedTextTemplate(
    "ERR the destination is a stream created by a Flo client: delete it with `flo stream delete`",
    legacy="ERR a client of Flo has made a stream of the new name: delete it there",
)
