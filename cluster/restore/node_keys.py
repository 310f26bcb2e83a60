"""Carries over what the files of stopped nodes, or later restore points, know about keys."""

from collections.abc import Callable, Sequence
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import cast

from cluster.control import keyring, keys
from cluster.control.topology import CONTROL
from cluster.gate.grants import ApiKeyTable, table_of_json
from cluster.levels import ACCESS
from cluster.restore.replay import apply_all, replay
from cluster.restore.states import ScratchPartitionStores, plain_errors, raise_level
from cluster.state.commands import encode_entry
from cluster.storage.records import COMMANDS_KIND, RaftLogEntry
from cluster.storage.sealed_files import DataDirectoryError, read_sealed
from flo._backup.files import BackupError, quiet
from flo._backup.manifests import read_manifest
from flo._backup.sets import finished_sets
from flo.wire.runs.run_ops import SYSTEM_COMMIT


def merged_keyrings(nodes: Sequence[Path], warn: Callable[[str], None]) -> list[str]:
    found: list[str] = []
    for path in (each / keyring.FILE for each in nodes):
        try:
            found += cast("list[str]", read_sealed(path)["keys"]) if path.exists() else []
        except DataDirectoryError:
            warn(
                f"{path} cannot be read: function secrets can be decrypted only with the key that "
                "encrypted them"
            )
    return list(dict.fromkeys(found))


def update_keys(
    states: ScratchPartitionStores, nodes: Sequence[Path], warn: Callable[[str], None]
) -> None:
    """Writes API keys that are newer than the control partition into it. In a file alone, they
    would hide the next changes, whose versions would be lower."""
    stored = states.api_keys() or ApiKeyTable()
    tables = [stored]
    is_unreadable = False
    for path in (each / "keys.json" for each in nodes):
        try:
            tables += [table_of_json(read_sealed(path))] if path.exists() else []
        except DataDirectoryError:
            warn(
                f"{path} cannot be read: clients need an API key; create one with `flo key "
                "create` and --secret-file"
            )
            is_unreadable = True
    newest = max(tables, key=lambda each: each.version)
    if is_unreadable and not newest.is_closed:
        newest = newest._replace(version=newest.version + 1, is_closed=True)
    if newest is not stored:
        write_keys(states, newest)
    revoked = tuple([each for table in tables for each in table.revoked])
    _keep_only(states, newest.without(revoked), warn)


def apply_later_revocations(
    states: ScratchPartitionStores, backup: Path, restored: Path, warn: Callable[[str], None]
) -> None:
    """Lets in nobody whom the last readable restore point of a backup refuses."""
    stored = states.api_keys() or ApiKeyTable()
    if stored.is_closed and not stored.keys:
        return
    for manifests in reversed(finished_sets(backup)):
        if manifests[-1] == restored:
            return
        try:
            with (
                TemporaryDirectory(dir=states.folder) as folder,
                plain_errors(states.folder),
                ScratchPartitionStores(Path(folder), states.partition_count) as later,
            ):
                replay(later, map(read_manifest, manifests), [CONTROL], quiet)
                latest = later.api_keys() or stored
        except BackupError as error:
            warn(f"cannot check later restore points for changes of API keys: {error}")
            if restored in manifests:
                return
        else:
            if latest.is_closed and not stored.is_closed:
                # With the later keys, since the restored ones may let nobody in.
                write_keys(states, latest._replace(version=max(latest.version, stored.version + 1)))
                states.store()
                warn(
                    "API keys became required after this restore point, so the new cluster "
                    "requires those of the last one. `flo key require --off` opens it"
                )
            else:
                _keep_only(states, latest, warn)
            return


def _keep_only(
    states: ScratchPartitionStores, valid: ApiKeyTable, warn: Callable[[str], None]
) -> None:
    stored, digests = states.api_keys() or ApiKeyTable(), {each.digest for each in valid.keys}
    if names := [each.name for each in stored.keys if each.digest not in digests]:
        kept = tuple([each for each in stored.keys if each.digest in digests])
        write_keys(states, ApiKeyTable(stored.version + 1, stored.is_closed, kept))
        states.store()
        warn(
            f"API keys that were revoked later are not restored: {', '.join(names)}. To create "
            "new ones without a key, pass --secret-file to the nodes and to `flo key create`"
        )


def write_keys(states: ScratchPartitionStores, newest: ApiKeyTable) -> None:
    stored = states.api_keys() or ApiKeyTable()
    replica = states.replicas.get(CONTROL) or states.add(CONTROL)
    raise_level(replica, ACCESS)
    head = keys.ApiKeyTableHeader(newest.version, newest.is_closed, len(newest.keys))
    rows: dict[bytes, bytes | None] = {keys.KEY + each.name.encode(): None for each in stored.keys}
    rows |= {keys.KEY + each.name.encode(): keys.encoded(each.to_json()) for each in newest.keys}
    rows[keys.HEAD] = keys.encoded(head._asdict())
    writes = tuple((key, value, 0) for key, value in rows.items())
    command = (SYSTEM_COMMIT, 0, 0, 0, keys.NAMESPACE, (), writes, ())
    data = bytes([COMMANDS_KIND]) + encode_entry(replica.stamp_ms, [command])
    apply_all(replica, [RaftLogEntry(replica.applied_index + 1, 1, data)])
