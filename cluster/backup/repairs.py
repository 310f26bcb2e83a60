"""Replaces a damaged state by a peer's snapshot, which it reads as a backup does.

The replica keeps its id, votes and log, so to Raft it has only been stopped for a while. Its files
stay until the snapshot is complete, synced and verified.
"""

from __future__ import annotations

import logging
import re
from functools import partial
from typing import TYPE_CHECKING, Any, Final, cast

from cluster.findings.partitions import AWAITS_COPY, awaits_copy
from cluster.storage.snapshots import SnapshotInfo
from cluster.upkeep.compaction import DAMAGED
from flo.wire.messages.backup import SnapshotRead, SnapshotTake
from flo.wire.registry import OP_OF_REQUEST
from flo.wire.status import Reason, Refusal

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from cluster.backup.node_calls import NodeCalls
    from cluster.control.topology import Topology
    from cluster.partition.partition import Partition
    from cluster.raft.pulses import Pulses
    from cluster.raft.types import NodeId
    from cluster.routing.calls import Outcome
    from cluster.storage.snapshots import Incoming
    from cluster.upkeep.compaction import Compaction

logger = logging.getLogger("flo.snapshot")

_ANSWER_S: Final = 10.0
_POLL_S: Final = 0.1
_RETRY_S: Final = 1.0
_BACKOFF_MAX_S: Final = 300.0
_PIECES_IN_FLIGHT: Final = 8
_REFUSALS_MAX: Final = 3
_BY_HAND: Final = re.compile(r"; remove this replica's state( to rebuild it)?")


class _Download:
    """One attempt to get a snapshot that has the entry `least`."""

    def __init__(self, partition: Partition, node: NodeId, calls: NodeCalls) -> None:
        self.partition = partition
        self.node = node
        self.incoming: Incoming | None = None
        self.problem = ""
        self._calls = calls
        self._least = max(partition.group.commit_index, partition.group.applied_index, 1)
        self._in_flight = self._next = self._piece_bytes = self._refusals = 0
        self._ask_at = 0.0

    def go_on(self) -> None:
        if self._in_flight or self._calls.now() < self._ask_at:
            return
        if self.incoming is None:
            self._ask_at = self._calls.now() + _POLL_S
            request = SnapshotTake(self.node, self.partition.partition_id, self._least)
            self._ask(request, self._offered)
        else:
            self._next = self.incoming.received
            self._read(self.incoming)

    def cancel(self) -> None:
        self.problem = self.problem or "cancelled"
        if self.incoming is not None:
            self.incoming.discard()

    def _offered(self, fields: tuple[Any, ...]) -> None:
        _, index, term, size, digest = fields
        if index >= self._least:
            info = SnapshotInfo(index, term, size, digest)
            self.incoming = self.partition.snapshots.receive(info)

    def _read(self, incoming: Incoming) -> None:
        """The first piece tells the size of the others."""
        for _ in range((_PIECES_IN_FLIGHT if self._piece_bytes else 1) - self._in_flight):
            offset, info = self._next, incoming.info
            if offset < info.size:
                self._next += self._piece_bytes
                request = SnapshotRead(self.node, self.partition.partition_id, info.digest, offset)
                self._ask(request, partial(self._received, incoming, offset))

    def _received(self, incoming: Incoming, offset: int, fields: tuple[Any, ...]) -> None:
        data: bytes = fields[0]
        if not data:
            self.problem = "its snapshot ends too early"
        elif offset == incoming.received:  # After a gap, `go_on` asks again.
            incoming.write(data)
            self._piece_bytes, self._refusals = len(data), 0
            self._next = max(self._next, incoming.received)
            self._read(incoming)

    def _ask(self, request: SnapshotTake | SnapshotRead, then: Callable[[Any], None]) -> None:
        self._in_flight += 1
        at, code = (self.node, self.partition.partition_id), OP_OF_REQUEST[type(request)].code
        self._calls.ask(at, code, tuple(request), _ANSWER_S, partial(self._answered, then))

    def _answered(self, then: Callable[[Any], None], outcome: Outcome) -> None:
        self._in_flight -= 1
        if self.problem or not awaits_copy(self.partition.broken):
            return
        if not isinstance(outcome, Refusal):
            try:
                then(cast("Any", outcome)[1:])
            except OSError as error:
                self.problem = str(error)
        elif self.incoming is None or outcome.reason != Reason.SHARD_BUSY:
            self.problem = outcome.message
        elif self._calls.now() >= self._ask_at:
            self._refusals, self._ask_at = self._refusals + 1, self._calls.now() + _RETRY_S
            if self._refusals >= _REFUSALS_MAX:
                self.problem = outcome.message


class Repairs:
    """Repairs one replica at a time. Call `tick` after that of `compaction`, which first tries the
    node's own files. `is_replaceable` tells whether the plan has enough other replicas."""

    def __init__(
        self,
        topology: Topology,
        groups: Mapping[int, Partition],
        compaction: Compaction,
        calls: NodeCalls,
        *,
        pulses: Pulses,
        is_replaceable: Callable[[int], bool],
    ) -> None:
        self._topology = topology
        self._groups = groups
        self._compaction = compaction
        self._calls = calls
        self._pulses = pulses
        self._is_replaceable = is_replaceable
        self._download: _Download | None = None
        self._attempts: dict[int, tuple[int, float]] = {}
        """By partition: how many there were, and the earliest time of the next one."""

    @property
    def has_work(self) -> bool:
        return self._download is not None

    def tick(self) -> None:
        for number, partition in self._groups.items():
            why = partition.broken
            if why is not None and why.startswith(DAMAGED) and self._is_replaceable(number):
                logger.warning("partition %d: %s", number, AWAITS_COPY)
                partition.broken = why = f"{AWAITS_COPY}. {_BY_HAND.sub('', why)}"
            if awaits_copy(why) and self._download is None:
                self._begin(number, partition)
        if self._download is not None:
            self._go_on(self._download)

    def stop(self) -> None:
        if self._download is not None:
            self._download.cancel()
            self._download = None

    def _sources(self, number: int) -> list[NodeId]:
        """The other voters that are alive, the leader first; none unless they have a majority."""
        voters = self._topology.configurations[number].voters
        alive = [each.node for each in voters if self._pulses.is_alive(each.node)]
        leaders = [node for node in alive if number in self._pulses.peers[node].leads]
        if not leaders or 2 * len(alive) <= len(voters):
            return []
        return leaders + [node for node in alive if node not in leaders]

    def _begin(self, number: int, partition: Partition) -> None:
        count, not_before = self._attempts.get(number, (0, 0.0))
        sources = self._sources(number)
        if sources and self._calls.now() >= not_before and not self._compaction.receives(number):
            node = sources[count % len(sources)]
            logger.info("partition %d: copying the state of node %d", number, node)
            self._download = _Download(partition, node, self._calls)

    def _go_on(self, download: _Download) -> None:
        number, incoming = download.partition.partition_id, download.incoming
        if not awaits_copy(download.partition.broken):  # It was deleted.
            self.stop()
        elif download.problem:
            logger.error(
                "partition %d: cannot copy the state of node %d yet: %s",
                *(number, download.node, download.problem),
            )
            download.cancel()
            self._end(number)
        elif incoming is None or incoming.received < incoming.info.size:
            download.go_on()
        else:
            self._compaction.snapshot_received(number, incoming)
            self._end(number)

    def _end(self, number: int) -> None:
        """Backs off also after a success: the disk may damage the new state too."""
        count, _ = self._attempts.get(number, (0, 0.0))
        pause_s = min(_RETRY_S * (1 << min(count, 16)), _BACKOFF_MAX_S)
        self._attempts[number] = count + 1, self._calls.now() + pause_s
        self._download = None
