"""`keys.json` in the data directory: the API keys that were last in force on this node.

A state may be behind its log after a crash, until a leader tells what is committed. With this copy
a node knows from its first moment whom to refuse, also while the control partition has no majority.
"""

import logging
from pathlib import Path

from cluster.gate.grants import ApiKeyTable, table_of_json
from cluster.storage.sealed_files import (
    LEVEL_FORMAT,
    DataDirectoryError,
    read_sealed,
    write_sealed,
)
from flo._util.system import sync_file

logger = logging.getLogger("flo.node")

KEYS_FILE = "keys.json"


def load_keys(directory: Path) -> ApiKeyTable:
    path = directory / KEYS_FILE
    if not path.exists():
        return ApiKeyTable()
    try:
        return table_of_json(read_sealed(path))
    except DataDirectoryError:
        logger.error(
            "%s is unreadable: all API keys are rejected until the file is restored from the log",
            path,
        )
        return ApiKeyTable(is_closed=True)


def store_keys(directory: Path, table: ApiKeyTable) -> None:
    """Synced when this returns. Raises DataDirectoryError."""
    write_sealed(directory / KEYS_FILE, table.to_json(), sync_file, LEVEL_FORMAT, mode=0o600)
