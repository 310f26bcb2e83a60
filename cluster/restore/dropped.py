"""Counts what `flo restore --stop-before` leaves out."""

from collections import Counter
from collections.abc import Iterator
from typing import NamedTuple

from cluster.primitives.redis.scripts.rounds import EFFECTS
from cluster.primitives.runs.layouts import DELIVER, DELIVERED
from cluster.primitives.table import RULES
from cluster.restore.node_replica import OfflineReplicaReader
from cluster.state.commands import CODE_AT, decode_entry
from cluster.state.errors import UnknownCommand
from cluster.storage.records import (
    COMMANDS_KIND,
    CONFIGURATION_KIND,
    JOIN_KIND,
    LEVEL_KIND,
    NOOP_KIND,
    PART_KIND,
    RENUMBER_KIND,
    RaftLogEntry,
)
from flo.wire.registry import OPS

_NAMES = {code: op.name for code, op in OPS.items()} | {
    DELIVER: "post.deliver",
    DELIVERED: "post.delivered",
    EFFECTS: "redis.script",
}
_WITHOUT_COMMANDS = (NOOP_KIND, LEVEL_KIND, CONFIGURATION_KIND, PART_KIND, RENUMBER_KIND)


class DroppedLogTail(NamedTuple):
    """The end of a partition's log."""

    partition: int
    first_entry: int
    last_entry: int
    commands: dict[str, int]
    """By operation, the most frequent first."""
    unreadable: int
    """Entries that this release cannot decode, whose commands are not counted."""


def dropped_of(copy: OfflineReplicaReader, first: int) -> DroppedLogTail:
    """Of a log that has the entry `first`. Raises BackupError."""
    commands, unreadable = Counter[str](), 0
    for entries in copy.batches(first - 1, copy.last):
        for entry in entries:
            try:
                commands.update(_operations(entry))
            except UnknownCommand:
                unreadable += 1
    return DroppedLogTail(copy.number, first, copy.last, dict(commands.most_common()), unreadable)


def operation_name(code: int) -> str:
    # The other commands without a request are forms of an import.
    return _NAMES.get(code, "cluster.import")


def _operations(entry: RaftLogEntry) -> Iterator[str]:
    kind, payload = entry.data[0], entry.data[1:]
    if kind == COMMANDS_KIND:
        for command in decode_entry(payload, RULES.field_counts)[1] if payload else ():
            yield operation_name(command[CODE_AT])
    elif kind == JOIN_KIND:
        yield "large request"
    elif kind not in _WITHOUT_COMMANDS:
        raise UnknownCommand(f"kind {kind}")
