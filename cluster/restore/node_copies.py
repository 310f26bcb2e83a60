"""Builds the states of a cluster from the data directories of stopped nodes."""

import json
import shutil
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Any, NamedTuple

from cluster.control.topology import CONTROL
from cluster.levels import NEWEST
from cluster.restore.node_files import NodeFiles
from cluster.restore.node_keys import merged_keyrings, update_keys
from cluster.restore.node_posts import last_post, set_marks
from cluster.restore.node_replica import NodeReplica
from cluster.restore.replay import KEEP_EVERY_BYTES, apply_all
from cluster.restore.states import States, damage_of, raise_level
from cluster.state.errors import CorruptState, UnknownCommand
from cluster.state.machine import skip_numbers
from flo._backup.files import Advance, BackupError

_NOTE = "note.json"
_NAMED_MAX = 8


class Reach(NamedTuple):
    """How far the copy of a partition reaches; without a node if it begins empty."""

    partition: int
    node: int | None = None
    entry: int = 0
    at_ms: int = 0
    unconfirmed: int = 0
    """Entries at its end that are not known to be committed."""


class NodeCopies:
    """The directories stay locked until `stack` is closed. Raises BackupError."""

    def __init__(
        self,
        paths: Sequence[Path],
        stack: ExitStack,
        warn: Callable[[str], None],
        *,
        allow_empty: bool,
    ) -> None:
        self._nodes = [NodeFiles(path, stack) for path in paths]
        _check_one_cluster(self._nodes)
        self._warn = warn
        self._allow_empty = allow_empty
        self.partition_count = self._nodes[0].founding.partition_count
        numbers = set(range(self.partition_count))
        if any(each.has_control for each in self._nodes):
            numbers.add(CONTROL)
        self._copies: dict[int, list[NodeReplica]] = {number: [] for number in sorted(numbers)}
        """The best first."""
        self._troubles: dict[int, list[str]] = {number: [] for number in self._copies}
        self._sure_posts: dict[int, int] = {}

    def choose(self) -> None:
        """Reads the logs."""
        for node in self._nodes:
            self._read(node)
        for number, copies in self._copies.items():
            self._copies[number] = _best_first(copies)
        self._refuse_missing()

    @property
    def identity(self) -> list[object]:
        """Another one as soon as a node has stored anything more."""
        return [
            [number, each.node.incarnation, each.term, each.last, each.committed]
            for number, copies in self._copies.items()
            for each in copies
        ]

    @property
    def entries(self) -> int:
        return sum(copies[0].last for copies in self._copies.values() if copies)

    def keyring(self) -> list[str]:
        return merged_keyrings([each.path for each in self._nodes], self._warn)

    def build(self, states: States, advance: Advance) -> list[Reach]:
        """Goes on with what an interrupted call with the same `identity` has left in `states`."""
        path = states.folder / _NOTE
        if path.exists():
            # Posts may have been delivered since, so nothing is built or marked again.
            note = json.loads(path.read_bytes())
            found = [Reach(*each) for each in note["found"]]
            for number in note["states"]:
                if states.resume(number) is None:
                    raise BackupError(f"{states.folder_of(number)} is lost: run the command again")
        else:
            found = self._build_all(states, advance)
            _write_note(path, {"found": found, "states": list(states.replicas)})
        states.at_ms = max(each.at_ms for each in found)
        self._warn_of_troubles()
        return found

    def _build_all(self, states: States, advance: Advance) -> list[Reach]:
        found = [self._build_best(states, number, advance) for number in self._copies]
        for each in found:
            if each.node is None:
                _begin_empty(states, each.partition)
        chosen = {number: copies[0] for number, copies in self._copies.items() if copies}
        set_marks(states, chosen, self._sure_posts)
        update_keys(states, [each.path for each in self._nodes], self._warn)
        states.store()
        return found

    def _read(self, node: NodeFiles) -> None:
        try:
            repairing, wal = node.repairing(), node.open_log()
        except BackupError as error:
            for number in node.partitions:
                self._troubles[number].append(str(error))
            return
        for number in node.partitions:
            try:
                if number in repairing:
                    raise BackupError(f"{node.path} is still under repair")
                self._copies[number].append(NodeReplica(node, wal, number))
            except BackupError as error:
                self._troubles[number].append(str(error))

    def _build_best(self, states: States, number: int, advance: Advance) -> Reach:
        copies = self._copies[number]
        while copies:
            try:
                return self._build(states, copies[0], advance)
            except BackupError as error:
                trouble = str(error)
            except (CorruptState, UnknownCommand) as damage:
                trouble = f"{copies[0].node.path} leads to a damaged state: {damage_of(damage)}"
            self._troubles[number].append(trouble)
            del copies[0]
        self._refuse_missing()
        return Reach(number)

    def _build(self, states: States, copy: NodeReplica, advance: Advance) -> Reach:
        number, path = copy.number, states.folder_of(copy.number) / _NOTE
        known = [each.committed for each in self._copies[number] if not copy.lacks_what(each)]
        note = json.loads(path.read_bytes()) if path.exists() else {}
        replica = states.resume(number) if note.get("of") == str(copy.node.path) else None
        if replica is None:
            _remove(states, number)
            replica = copy.begin(states)
            committed = max(replica.applied_index, min(copy.last, max(known)))
            note = _write_note(path, {"of": str(copy.node.path), "committed": committed})
        advance(replica.applied_index)
        _apply(states, copy, note["committed"], advance)
        if "post" not in note:
            replica.store()
            note = _write_note(path, {**note, "post": last_post(replica)})
        self._sure_posts[number] = note["post"]
        _apply(states, copy, copy.last, advance)
        replica.store()
        unconfirmed = copy.last - note["committed"]
        return Reach(number, copy.node.node_id, copy.last, replica.stamp_ms, unconfirmed)

    def _refuse_missing(self) -> None:
        missing = [number for number, copies in self._copies.items() if not copies]
        if not missing or self._allow_empty:
            return
        plan = max((each.document() for each in self._nodes), key=lambda each: each.version).plan
        given = {each.node_id for each in self._nodes}
        holders = {node for number in missing for node in plan[number].nodes} - given
        troubles = list(dict.fromkeys(each for n in missing for each in self._troubles[n]))
        text = f"no intact copy of {_named(missing)}"
        text += (
            f" ({'; '.join(troubles[:3])}{'; ...' * (len(troubles) > 3)}): " if troubles else ": "
        )
        if holders:
            text += f"add the directory of node {' or '.join(map(str, sorted(holders)))}, "
        raise BackupError(f"{text}restore a backup, or give up that data with --allow-empty")

    def _warn_of_troubles(self) -> None:
        concerned: dict[str, list[int]] = {}
        for number, troubles in self._troubles.items():
            for each in troubles:
                concerned.setdefault(each, []).append(number)
        for trouble, numbers in concerned.items():
            self._warn(f"{trouble}; not used for {_named(numbers)}")


def _check_one_cluster(nodes: Sequence[NodeFiles]) -> None:
    """Clusters that were founded with the same settings have the same id, but not the same
    nodes."""
    known: dict[tuple[int, int], str] = {}
    for node in nodes:
        is_foreign = any(known.setdefault(k, v) != v for k, v in node.known_nodes().items())
        if is_foreign or node.founding != nodes[0].founding:
            raise BackupError(
                f"{node.path} is of another cluster than {nodes[0].path}, or was emptied: leave one"
                " of them out"
            )


def _best_first(copies: Sequence[NodeReplica]) -> list[NodeReplica]:
    def rank(copy: NodeReplica) -> tuple[bool, int, int, int]:
        return any(map(copy.lacks_what, copies)), -copy.term, -copy.last, copy.node.node_id

    return sorted(copies, key=rank)


def _apply(states: States, copy: NodeReplica, last: int, advance: Advance) -> None:
    replica, unkept = states.replicas[copy.number], 0
    for entries in copy.batches(replica.applied_index, last):
        apply_all(replica, entries)
        unkept += sum(len(each.data) for each in entries)
        if unkept >= KEEP_EVERY_BYTES:
            replica.store()
            unkept = 0
        advance(len(entries))


def _write_note(path: Path, note: dict[str, Any]) -> dict[str, Any]:
    """What states do not tell after an interruption, such as what was committed."""
    path.with_suffix(".tmp").write_text(json.dumps(note))
    path.with_suffix(".tmp").replace(path)
    return note


def _remove(states: States, number: int) -> None:
    states.drop(number)
    folder = states.folder_of(number)
    (folder / _NOTE).unlink(missing_ok=True)
    if folder.exists():
        shutil.rmtree(folder)


def _begin_empty(states: States, number: int) -> None:
    _remove(states, number)
    level = max((each.level for each in states.replicas.values()), default=NEWEST)
    # The lost versions are unknown, and may have begun high, after a restore or an import.
    highest = max(map(states.revision_of, states.replicas), default=0)
    replica = states.add(number)
    raise_level(replica, level)
    replica.store()
    states.change(number, lambda txn: skip_numbers(txn, highest))


def _named(numbers: Sequence[int]) -> str:
    names = ["control" if each == CONTROL else str(each) for each in numbers[:_NAMED_MAX]]
    more = f" and {len(numbers) - _NAMED_MAX:,} more" * (len(numbers) > _NAMED_MAX)
    return f"partition{'s' * (len(numbers) > 1)} {', '.join(names)}{more}"
