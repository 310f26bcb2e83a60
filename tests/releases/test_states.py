"""What the present code makes of an old log is, byte for byte, what the release had.

A failure means that the layout of a row, or the effect of a command, has changed without a level.
"""

import shutil
from contextlib import ExitStack

from cluster.assembly.data import OpenNodeStorage
from cluster.restore.node_files import NodeFiles
from tests.releases.conftest import sampled_in_ci
from tests.releases.kept import Kept, tables_of


@sampled_in_ci
def test_states_and_logs_lead_to_the_bytes_that_the_release_had(kept: Kept, tmp_path) -> None:
    for node in kept.nodes:
        replaceable, others = _states_of(kept, node)
        for folder in others:
            shutil.copytree(folder, tmp_path / folder.name)
        # A node that stops hands over, so its states may end at entries without a known digest.
        with_states, differing = _at_the_end(kept, node, needs_digest=False)
        assert not differing
        # Now from the snapshots, and without one from the first entry.
        for folder in replaceable:
            shutil.rmtree(folder)
        for folder in others:  # They have only their checkpoint, which the first pass has moved.
            shutil.rmtree(folder)
            shutil.move(tmp_path / folder.name, folder)
        has_handed_over = bool(others) and node == 3
        from_the_log, differing = _at_the_end(kept, node, needs_digest=not has_handed_over)
        changed = {table[:2] for table in from_the_log ^ with_states}
        assert not changed, "these tables are stored in another way"
        assert not differing


def _states_of(kept: Kept, node: int):
    """The folders of those that snapshot and log can rebuild, and of the others."""
    path, replaceable, others = kept.folder / f"node-{node}", [], []
    with ExitStack() as stack:
        files = NodeFiles(path, stack)
        wal = files.open_log() if any(path.glob("state/*/checkpoint")) else None
        for folder in (path / "state").iterdir():
            number = int(folder.name)
            is_needed = wal and wal.group(number).base_index and not files.snapshot(number)
            (others if is_needed else replaceable).append(folder)
    return replaceable, others


def _at_the_end(
    kept: Kept, node: int, *, needs_digest: bool
) -> tuple[set[tuple[int, str, str]], list[str]]:
    """The tables of all partitions when the whole log is applied, and where a state was another one
    than what the release told on the way."""
    tables, differing = set(), []
    data = kept.open(node)
    try:
        assert not data.is_new, "the level would be raised at once"
        for partition, digests in enumerate(kept.digests):
            if kept.joined and partition not in data.replicas:
                continue
            replica, last = data.replicas[partition], data.wal.group(partition).last_index
            told = [index for index in digests if replica.applied_index <= index <= last]
            assert told or not needs_digest, f"partition {partition} passes no known digest"
            for index in told:
                _apply(data, partition, index)
                if replica.digest() != digests[index]:
                    differing.append(f"node {node}, partition {partition}, entry {index}")
            _apply(data, partition, last)
            tables |= {(partition, name, digest) for name, digest in tables_of(replica)}
        return tables, differing
    finally:
        data.close()


def _apply(data: OpenNodeStorage, partition: int, index: int) -> None:
    replica, log = data.replicas[partition], data.wal.group(partition)
    while replica.applied_index < index:
        entries = log.entries(replica.applied_index + 1, index + 1, 1 << 20)
        replica.apply(entries, log.durable_index)
