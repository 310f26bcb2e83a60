"""Writes the data directories of a new cluster that begins with given states."""

import os
import secrets
import shutil
import time
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, closing
from pathlib import Path

from cluster.assembly.data import INITIALIZED, snapshot_folder
from cluster.control.bootstrap_config import BootstrapParameters
from cluster.control.data_directory import DataDirectory
from cluster.control.document import founding_document
from cluster.control.key_file import store_keys
from cluster.control.keyring import FILE as KEYRING
from cluster.control.topology import CONTROL
from cluster.levels import ACCESS
from cluster.restore.states import ScratchPartitionStores
from cluster.state.freeze import FREEZE_KEY
from cluster.state.machine import CONFIGURATION_KEY, skip_numbers
from cluster.state.renumbering import VERSIONS_APART, first_session, first_version
from cluster.state.store import Table
from cluster.state.term_starts import delete_term_starts
from cluster.storage.files import DiskStorage, sync_path
from cluster.storage.records import HardState
from cluster.storage.sealed_files import write_sealed
from cluster.storage.snapshots import DiskSnapshots, PendingSnapshotFile, SnapshotInfo
from cluster.storage.wal import Wal
from cluster.storage.wal_config import WalConfig
from flo._backup.files import Advance, make_folder, quiet
from flo._util.system import sync_file

_TERM = 1
"""The new cluster shares no log with the former one, so its terms begin anew."""


def write_directories(
    states: ScratchPartitionStores,
    parameters: BootstrapParameters,
    paths: Mapping[int, Path],
    advance: Advance = quiet,
    *,
    keyring: Sequence[str] = (),
    spend: bool = False,
) -> str:
    """Writes a directory for each node id, synced; returns the id of the cluster.

    The states keep their content, unless `spend` lets each be deleted once it is written. `advance`
    counts up to their `used_bytes`. Raises PlacementError, and what `plain_errors` takes.
    """
    states.store()
    api_keys = states.api_keys()
    cluster_id = secrets.token_hex(16)
    level = max(each.level for each in states.replicas.values())
    if CONTROL in states.replicas:
        level = max(level, ACCESS)
    with ExitStack() as stack:
        directories = []
        for node, path in paths.items():
            make_folder(path)
            directories.append(stack.enter_context(closing(DataDirectory(path, node, parameters))))
        bases: dict[int, dict[int, SnapshotInfo]] = {node: {} for node in paths}
        for number in sorted(states.replicas):
            nodes = tuple(paths) if number == CONTROL else directories[0].founding.replicas[number]
            info = _write_snapshots(states, number, [paths[node] for node in nodes])
            for node in nodes:
                bases[node][number] = info
            advance(states.stores[number].used_bytes)
            if spend:
                states.drop(number)
                shutil.rmtree(states.folder_of(number))
        for directory in directories:
            directory.adopt_cluster_id(cluster_id)
            directory.note_level(level)
            # Nodes that know each other take over no other cluster's id, and refuse former nodes.
            for peer in directories:
                if peer is not directory:
                    directory.remember_peer(peer.node_id, peer.incarnation)
                    directory.record_met(peer.node_id)
            # A single node has met nobody. With this file it does not count as new either.
            if len(directories) == 1:
                directory.store_document(founding_document(directory.founding))
            # Without this file, a node would serve everybody until it has met the others.
            if api_keys is not None:
                store_keys(directory.path, api_keys)
            if keyring:
                write_sealed(directory.path / KEYRING, {"keys": keyring}, sync_file, mode=0o600)
            _write_log(directory.path, bases[directory.node_id])
    return cluster_id


def _write_snapshots(
    states: ScratchPartitionStores, number: int, paths: list[Path]
) -> SnapshotInfo:
    version = first_version(states.revision_of(number), states.at_ms, time.time_ns() // 1000)
    # A copy is changed, so that the state is still that of the backup after an interruption.
    folder = paths[0] / "copy"
    states.open_store(number, folder).discard()
    with (folder / "data.mdb").open("wb") as file:
        states.stores[number].copy_to(file.fileno())
    store = states.open_store(number, folder)
    try:
        with store.write() as txn:
            # What clients remember from after the restore point must name nothing else: versions,
            # tasks, and sessions.
            session = first_session(secrets.randbits(30))
            skip_numbers(txn, VERSIONS_APART, session=session, version=version)
            # The former replicas would be the only voters. The row of members may stay: it names
            # the former cluster's id, so nodes ignore it.
            txn.delete(Table.META, CONFIGURATION_KEY)
            txn.delete(Table.META, FREEZE_KEY)
            delete_term_starts(txn)
    finally:
        store.discard()
    snapshots = DiskSnapshots(snapshot_folder(paths[0], number), store.copy_to)
    applied_index = states.replicas[number].applied_index
    info = PendingSnapshotFile(snapshots, folder / "data.mdb", applied_index).publish(_TERM)
    shutil.rmtree(folder)
    first = snapshots.path_of(info)
    for path in paths[1:]:
        other = snapshot_folder(path, number) / first.name
        make_folder(other.parent)
        _duplicate(first, other)
    return info


def _duplicate(source: Path, target: Path) -> None:
    """A snapshot is never changed, so two directories may share its file."""
    try:
        os.link(source, target)
    except OSError:
        shutil.copyfile(source, target)
        sync_path(target)
    sync_path(target.parent)


def _write_log(path: Path, bases: Mapping[int, SnapshotInfo]) -> None:
    # The node makes later segments in its own size.
    config = WalConfig(segment_bytes=5 << 20, groups_max=len(bases) + 1)
    with (
        closing(DiskStorage(str(path / "wal"))) as storage,
        closing(Wal.open(storage, config, where=str(path / "wal"))) as wal,
    ):
        for number, info in bases.items():
            wal.group(number).set_hard_state(HardState(_TERM, 0, 0))
            wal.group(number).reset(info.last_index, info.last_term)
        ticket = wal.seal()
        if ticket is not None:
            wal.write_and_sync(ticket)
            wal.complete(ticket)
    (path / INITIALIZED).touch(0o600)
    sync_path(path / INITIALIZED)
    sync_path(path)
