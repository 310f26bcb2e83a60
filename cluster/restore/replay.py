"""Builds the states of a cut from the snapshots and logs of a backup."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from cluster.partition.replica import Replica
from cluster.restore.states import States
from cluster.state.errors import CorruptState, UnknownCommand
from cluster.storage.records import Entry
from flo._backup.files import Advance, BackupError, DamagedError, quiet, verify
from flo._backup.manifests import Cut, Part, read_manifest
from flo._backup.sets import entries_of

_BATCH_BYTES = 256 << 10


@contextmanager
def replayed(
    chain: Sequence[Path],
    folder: Path,
    advance: Advance = quiet,
    on_compared: Callable[[Cut], None] = lambda _: None,
) -> Iterator[States]:
    """The states at the last cut of a chain (`flo._backup.sets.chain_to`), kept in `folder`.

    Every file is verified before it is used, and the states at every cut that has digests. Raises
    BackupError, and OSError or StoreFull for `folder`.
    """
    first = read_manifest(chain[0])
    with States(folder, first.partition_count) as states:
        for part in first.parts:
            _load(states, first, part, advance)
        compared = None
        for path in chain:
            cut = read_manifest(path)
            _apply(states, cut, advance)
            if any(part.digest for part in cut.parts):
                _compare(states, first, compared, cut)
                on_compared(cut)
                compared = cut
            states.at_ms = cut.at_ms
        yield states


def apply_all(replica: Replica, entries: list[Entry]) -> None:
    """Raises what `Replica.apply` raises."""
    while entries:
        entries = entries[len(replica.apply(entries, entries[-1].index)) :]


def _load(states: States, cut: Cut, part: Part, advance: Advance) -> None:
    assert part.snapshot is not None, "the first cut of a set has snapshots"
    path = cut.path.with_name(part.snapshot.file)
    verify(path, part.snapshot.size, advance)
    with _blaming(path):
        applied = states.add(part.partition, path).applied_index
    if applied != part.snapshot.entry:
        raise DamagedError(path, f"ends with entry {applied}, not {part.snapshot.entry}")


def _apply(states: States, cut: Cut, advance: Advance) -> None:
    path = cut.path.with_name(cut.log)
    verify(path, cut.log_bytes)
    batch: list[Entry] = []
    size = 0
    with _blaming(path):
        for part, term, data in entries_of(cut):
            replica = states.replicas[part.partition]
            batch.append(Entry(replica.applied_index + len(batch) + 1, term, data))
            size += len(data)
            if size >= _BATCH_BYTES or batch[-1].index >= part.entry:
                apply_all(replica, batch)
                advance(size)
                batch, size = [], 0
    for part in cut.parts:
        if states.replicas[part.partition].applied_index != part.entry:
            raise DamagedError(path, f"does not end with the cut in partition {part.partition}")


def _compare(states: States, first: Cut, compared: Cut | None, cut: Cut) -> None:
    for part, base in zip(cut.parts, first.parts, strict=True):
        assert base.snapshot is not None
        snapshot = first.path.with_name(base.snapshot.file)
        with _blaming(snapshot):
            is_equal = not part.digest or states.replicas[part.partition].digest() == part.digest
        if not is_equal:
            begin = snapshot.name if compared is None else f"the cut {compared.path.name}"
            raise DamagedError(
                cut.path,
                f"has another digest of partition {part.partition} than the restored state: the"
                f" damage is between {begin} and {cut.log}",
            )


@contextmanager
def _blaming(path: Path) -> Iterator[None]:
    try:
        yield
    except UnknownCommand as error:
        raise BackupError(f"{path} is damaged, or of a later release: {error}") from error
    except CorruptState as error:
        what = str(error).partition("; remove this replica")[0]
        raise DamagedError(path, f"leads to a damaged state: {what}") from error
