"""Carries over the keys that stopped nodes keep in files beside their partitions."""

from collections.abc import Callable, Sequence
from pathlib import Path
from typing import cast

from cluster.control import keyring, keys
from cluster.control.topology import CONTROL
from cluster.gate.grants import ApiKeyTable, table_of_json
from cluster.levels import ACCESS
from cluster.restore.replay import apply_all
from cluster.restore.states import ScratchPartitionStores, raise_level
from cluster.state.commands import encode_entry
from cluster.storage.records import COMMANDS_KIND, RaftLogEntry
from cluster.storage.sealed_files import DataDirectoryError, read_sealed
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
