"""Builds the states of a cluster from the data directories of stopped nodes."""

import json
import shutil
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any, NamedTuple

from cluster.control.topology import CONTROL
from cluster.partition.replica import Replica
from cluster.restore.dropped import DroppedLogTail, dropped_of
from cluster.restore.node_files import NodeFiles
from cluster.restore.node_keys import merged_keyrings, update_keys
from cluster.restore.node_posts import last_post, set_marks
from cluster.restore.node_replica import OfflineReplicaReader
from cluster.restore.replay import KEEP_EVERY_BYTES, apply_all
from cluster.restore.salvage.losses import LostObject
from cluster.restore.salvage.nodes import salvage_best
from cluster.restore.salvage.rebuilding import rejoin_callers
from cluster.restore.states import ScratchPartitionStores
from cluster.state.errors import CorruptState, UnknownCommand
from cluster.storage.log_marks import marked_batch
from cluster.util.failure import ApplyFailure, described
from flo._backup.files import Advance, BackupError, quiet

_NOTE = "note.json"
_NAMED_MAX = 8


class PartitionCopyLogEnd(NamedTuple):
    """How far the copy of a partition reaches; without a node if it begins empty."""

    partition: int
    node: int | None = None
    entry: int = 0
    at_ms: int = 0
    unconfirmed: int = 0
    """Entries at its end that are not known to be committed."""


class NodeDirectoryRestorer:
    """The directories stay locked until `stack` is closed. Raises BackupError."""

    def __init__(
        self,
        paths: Sequence[Path],
        stack: ExitStack,
        warn: Callable[[str], None],
        *,
        allow_empty: bool,
        stop_before: Mapping[int, int],
        salvage: bool = False,
    ) -> None:
        """`stop_before` has, for some partitions, the first entry to leave out."""
        self._nodes = [NodeFiles(path, stack) for path in paths]
        _check_one_cluster(self._nodes)
        self._warn = warn
        self._allow_empty = allow_empty
        self._stop_before = stop_before
        self.dropped: list[DroppedLogTail] = []
        self._may_salvage = salvage
        self._salvaged: list[int] = []
        self.lost: list[LostObject] = []
        self.partition_count = self._nodes[0].founding.partition_count
        numbers = set(range(self.partition_count))
        if any(each.has_control for each in self._nodes):
            numbers.add(CONTROL)
        self._copies: dict[int, list[OfflineReplicaReader]] = {
            number: [] for number in sorted(numbers)
        }
        """The best first."""
        self._troubles: dict[int, list[str]] = {number: [] for number in self._copies}
        self._sure_posts: dict[int, int] = {}

    def choose(self) -> None:
        """Reads the logs."""
        for node in self._nodes:
            self._read(node)
        for number, copies in self._copies.items():
            self._copies[number] = _best_first(copies)
        if not self._may_salvage:
            self._refuse_missing()
        self.dropped = [self._drop_from(*each) for each in sorted(self._stop_before.items())]

    def _drop_from(self, number: int, entry: int) -> DroppedLogTail:
        option = f"--stop-before {_name(number)}:{entry}"
        copies = self._copies.get(number)
        if not copies:
            raise BackupError(f"{option}: these directories have no {_named([number])}")
        if entry > copies[0].last:
            raise BackupError(
                f"{option}: the log of {_named([number])} ends with entry {copies[0].last}; check "
                "the number, and pass the directories of all nodes"
            )
        for copy in copies:
            copy.end = min(copy.last, entry - 1)
        trouble = "no log reaches back to that entry"
        for copy in copies:
            if copy.base < entry <= copy.last:
                try:
                    return dropped_of(copy, entry)
                except BackupError as error:
                    trouble = str(error)
        raise BackupError(f"{option}: {trouble}; check the number, or restore a backup")

    @property
    def identity(self) -> list[object]:
        """Another one as soon as a node has stored anything more."""
        return [
            [number, each.node.incarnation, each.term, each.last, each.end, each.committed]
            for number, copies in self._copies.items()
            for each in copies
        ]

    @property
    def entries(self) -> int:
        return sum(copies[0].end for copies in self._copies.values() if copies)

    def keyring(self) -> list[str]:
        return merged_keyrings([each.path for each in self._nodes], self._warn)

    def build(self, states: ScratchPartitionStores, advance: Advance) -> list[PartitionCopyLogEnd]:
        """Continues with what an interrupted call with the same `identity` has left in `states`."""
        path = states.folder / _NOTE
        if path.exists():
            # Posts may have been delivered since, so nothing is built or marked again.
            note = json.loads(path.read_bytes())
            found = [PartitionCopyLogEnd(*each) for each in note["found"]]
            for number in note["states"]:
                if states.resume(number) is None:
                    raise BackupError(
                        f"{states.folder_of(number)} is missing or unusable: run the command again"
                    )
        else:
            found = self._build_all(states, advance)
            _write_note(path, {"found": found, "states": list(states.replicas)})
        states.at_ms = max(each.at_ms for each in found)
        self._warn_of_troubles()
        return found

    def _build_all(
        self, states: ScratchPartitionStores, advance: Advance
    ) -> list[PartitionCopyLogEnd]:
        found = [self._build_best(states, number, advance) for number in self._copies]
        for each in found:
            if each.node is None:
                states.begin_empty(each.partition)
        chosen = {number: copies[0] for number, copies in self._copies.items() if copies}
        set_marks(states, {**chosen, **dict.fromkeys(self._salvaged)}, self._sure_posts)
        if self._salvaged:
            rejoin_callers(states)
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
        if wal.last_batch < marked_batch(node.path):
            self._warn(
                f"the log of {node.path} is truncated: acknowledged writes are missing unless "
                "another directory has them. --salvage may recover some from its state files"
            )
            if self._may_salvage and len(self._nodes) == 1:
                return
        for number in node.partitions:
            try:
                if number in repairing:
                    raise BackupError(
                        f"the node of {node.path} is still under repair, so its data is incomplete"
                    )
                self._copies[number].append(OfflineReplicaReader(node, wal, number))
            except BackupError as error:
                self._troubles[number].append(str(error))

    def _build_best(
        self, states: ScratchPartitionStores, number: int, advance: Advance
    ) -> PartitionCopyLogEnd:
        copies = self._copies[number]
        while copies:
            try:
                return self._build(states, copies[0], advance)
            except BackupError as error:
                trouble = str(error)
            except Exception as error:
                trouble = _damage_or_raise(states, copies[0], error)
            self._troubles[number].append(trouble)
            del copies[0]
        if self._may_salvage:
            return self._salvage(states, number, advance)
        self._refuse_missing()
        return PartitionCopyLogEnd(number)

    def _salvage(
        self, states: ScratchPartitionStores, number: int, advance: Advance
    ) -> PartitionCopyLogEnd:
        end = self._stop_before[number] - 1 if number in self._stop_before else None
        found = salvage_best(states, number, self._nodes, end, advance)
        if found is None:
            if not any(number in each.partitions for each in self._nodes):
                self._refuse_missing([number])
            self.lost.append(LostObject(number, "all its data: no file has a readable row"))
            return PartitionCopyLogEnd(number)
        node, salvaged = found
        for trouble in self._troubles.pop(number):
            self._warn(f"{trouble}; {_named([number])} is salvaged")
        self.lost += salvaged.lost
        self._salvaged.append(number)
        self._sure_posts[number] = last_post(states.replicas[number])
        return PartitionCopyLogEnd(number, node.node_id, salvaged.entry, salvaged.stamp_ms)

    def _begin(self, states: ScratchPartitionStores, copy: OfflineReplicaReader) -> Replica:
        """A state has only committed entries, so that of a directory which is behind can stand in
        for a damaged one, and the longer log still counts."""
        try:
            return copy.begin(states)
        except BackupError as error:
            for other in self._copies[copy.number][1:]:
                _remove(states, copy.number)
                with suppress(BackupError, CorruptState):
                    replica = other.begin(states)
                    if copy.base <= replica.applied_index <= other.end < copy.end:
                        self._troubles[copy.number].append(str(error))
                        return replica
            raise

    def _build(
        self, states: ScratchPartitionStores, copy: OfflineReplicaReader, advance: Advance
    ) -> PartitionCopyLogEnd:
        number, path = copy.number, states.folder_of(copy.number) / _NOTE
        known = [each.committed for each in self._copies[number] if not copy.lacks_what(each)]
        note = json.loads(path.read_bytes()) if path.exists() else {}
        replica = states.resume(number) if note.get("of") == str(copy.node.path) else None
        if replica is None:
            _remove(states, number)
            replica = self._begin(states, copy)
            committed = max(replica.applied_index, min(copy.end, max(known)))
            note = _write_note(path, {"of": str(copy.node.path), "committed": committed})
        advance(replica.applied_index)
        _apply(states, copy, note["committed"], advance)
        if "post" not in note:
            replica.flush()
            note = _write_note(path, {**note, "post": last_post(replica)})
        self._sure_posts[number] = note["post"]
        _apply(states, copy, copy.end, advance)
        replica.flush()
        end = max(copy.end, note["committed"])
        if end > copy.end:
            self._warn(
                f"the log of {copy.node.path} ends before the state of {_named([number])}: writes "
                "after that state's checkpoint are missing"
            )
        unconfirmed = end - note["committed"]
        return PartitionCopyLogEnd(number, copy.node.node_id, end, replica.stamp_ms, unconfirmed)

    def _refuse_missing(self, missing: Sequence[int] = ()) -> None:
        missing = missing or [number for number, copies in self._copies.items() if not copies]
        if not missing or (self._allow_empty and not self._stop_before.keys() & missing):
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
        text += "save the readable rows with --salvage, " * bool(troubles)
        instead = " instead of --stop-before" * bool(self._stop_before.keys() & missing)
        raise BackupError(
            f"{text}restore a backup, or discard that data with --allow-empty{instead}"
        )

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
                f"{node.path} belongs to another cluster than {nodes[0].path}, or was emptied: "
                "omit one of them"
            )


def _best_first(copies: Sequence[OfflineReplicaReader]) -> list[OfflineReplicaReader]:
    def rank(copy: OfflineReplicaReader) -> tuple[bool, int, int, int]:
        return any(map(copy.lacks_what, copies)), -copy.term, -copy.last, copy.node.node_id

    return sorted(copies, key=rank)


def _apply(
    states: ScratchPartitionStores, copy: OfflineReplicaReader, last: int, advance: Advance
) -> None:
    replica, unkept = states.replicas[copy.number], 0
    for entries in copy.batches(replica.applied_index, last):
        apply_all(replica, entries)
        unkept += sum(len(each.data) for each in entries)
        if unkept >= KEEP_EVERY_BYTES:
            replica.flush()
            unkept = 0
        advance(len(entries))


def _damage_or_raise(
    states: ScratchPartitionStores, copy: OfflineReplicaReader, error: Exception
) -> str:
    """What is wrong with a copy, if another one may do. None does for an entry that cannot be
    applied: a copy that lacks it would drop it unasked."""
    replica, name = states.replicas.get(copy.number), _name(copy.number)
    failure = None if replica is None else replica.failure
    damaged = f"{copy.node.path} restores to a damaged state"
    if failure is None:
        if not isinstance(error, (CorruptState, UnknownCommand)):
            raise error
        return f"{damaged}: {error}"
    entry = _failing_entry(states, copy, failure)
    option = f"--stop-before {name}:{entry}"
    if isinstance(error, CorruptState):
        return f"{damaged} at entry {entry}, which {option} drops: {error}"
    raise BackupError(
        f"entry {entry} of partition {name} in {copy.node.path} cannot be applied"
        f" ({described(error)}): use a release that can apply it, or drop it and all later entries"
        f" of this partition with {option}"
    ) from error


def _failing_entry(
    states: ScratchPartitionStores, copy: OfflineReplicaReader, failure: ApplyFailure
) -> int:
    """Of several entries, the first after which the state cannot be stored."""
    if failure.first == failure.last:
        return failure.last
    _remove(states, copy.number)
    replica = copy.begin(states)
    _apply(states, copy, failure.first - 1, quiet)
    try:
        for entries in copy.batches(replica.applied_index, failure.last):
            for entry in entries:
                apply_all(replica, [entry])
                replica.flush()
    except Exception:
        if replica.failure is None:
            raise
        return replica.failure.last
    return failure.first


def _write_note(path: Path, note: dict[str, Any]) -> dict[str, Any]:
    """What states do not tell after an interruption, such as what was committed."""
    path.with_suffix(".tmp").write_text(json.dumps(note))
    path.with_suffix(".tmp").replace(path)
    return note


def _remove(states: ScratchPartitionStores, number: int) -> None:
    states.drop(number)
    folder = states.folder_of(number)
    (folder / _NOTE).unlink(missing_ok=True)
    if folder.exists():
        shutil.rmtree(folder)


def _name(number: int) -> str:
    return "control" if number == CONTROL else str(number)


def _named(numbers: Sequence[int]) -> str:
    names = [_name(each) for each in numbers[:_NAMED_MAX]]
    more = f" and {len(numbers) - _NAMED_MAX:,} more" * (len(numbers) > _NAMED_MAX)
    return f"partition{'s' * (len(numbers) > 1)} {', '.join(names)}{more}"
