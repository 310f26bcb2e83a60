"""Puts a large batch into the log in chunks, each as soon as earlier ones are committed.

The log and the links of a node serve all its partitions, which therefore wait for a few chunks at
most. Nothing takes effect before the final JOIN entry: if the leader changes earlier, the batch has
not run.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.primitives.redis.scripts.rounds import EFFECTS
from cluster.primitives.runs.layouts import DELIVER, ORIGIN_START
from cluster.state.commands import CODE_AT, deferred_by, entry_head
from cluster.state.parts import numbered
from cluster.storage.records import JOIN_KIND, PART_KIND
from flo.wire.runs.run_ops import REPORT, START

if TYPE_CHECKING:
    from cluster.partition.waiting_commands import CommandBatch
    from cluster.raft.group import RaftGroup
    from cluster.raft.types import LogPosition

PART_BYTES = 256 << 10
_WINDOW: Final = 4
"""The chunks of an oversized batch are proposed only while the log has fewer uncommitted entries
than this."""
OVERTAKEN: Final[frozenset[object]] = frozenset((START, ORIGIN_START, REPORT, DELIVER))
"""The operation codes of commands that later commands may overtake, while a large one is appended
to the log in chunks. This is safe because the large command's client awaits the response before it
sends anything that depends on it."""


class StagedBatch:
    """A large batch that is being proposed as PART entries and a final JOIN entry. `payload` is its
    encoding as a single entry with the time `stamp_ms`."""

    def __init__(
        self, group: RaftGroup, batch: CommandBatch, payload: bytes, stamp_ms: int
    ) -> None:
        self.batch = batch
        self.stamp_ms = stamp_ms
        self.is_round = batch.commands[0][CODE_AT] == EFFECTS
        """Whether the batch holds the effects of scripts, which must be applied at the time and on
        the state that the scripts saw."""
        self.may_be_overtaken = len(batch.commands) == 1 and batch.commands[0][CODE_AT] in OVERTAKEN
        self._group = group
        self._payload = payload
        self._at = len(entry_head(stamp_ms))
        self._count = 0
        self._index = group.last_index

    @property
    def has_capacity(self) -> bool:
        return self._group.last_index - self._group.commit_index < _WINDOW

    @property
    def is_outdated(self) -> bool:
        """Whether this batch holds writes of Redis scripts that are stale, because another log
        entry (for a backup or a new feature level) was appended since the scripts ran."""
        return self.is_round and self._index != self._group.last_index

    def advance(self, now_ms: int) -> LogPosition | None:
        """Proposes the next chunks of an oversized batch, as far as flow control allows. Returns
        the log position of the final JOIN entry once that is proposed, else None.

        Raises what `RaftGroup.propose` raises.
        """
        while self._at < len(self._payload):
            if not self.has_capacity:
                return None
            part = self._payload[self._at : self._at + PART_BYTES]
            self._index = self._group.propose(numbered(self._count, part), PART_KIND).index
            self._at += len(part)
            self._count += 1
        if not self.is_round:
            self.stamp_ms = now_ms
        head = entry_head(self.stamp_ms, deferred_by(self._payload))
        return self._group.propose(numbered(self._count, head), JOIN_KIND)
