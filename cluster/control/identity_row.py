"""The row of the control partition that holds the cluster's identity.

The cluster id is derived from settings, so clusters that are founded alike share it. The identity
is random, and lets clients and nodes tell such clusters apart.
"""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Final

from cluster.control.keys import NAMESPACE, encoded
from cluster.primitives.kv.commands import kv_scan
from cluster.primitives.kv.system import system_namespace

if TYPE_CHECKING:
    from cluster.state.store import ReadTransaction

KEY: Final = b"identity"


def encode_row(cluster_id: str, identity: str) -> bytes:
    return encoded({"of": cluster_id, "identity": identity})


def identity_in(row: bytes, cluster_id: str) -> str:
    """Empty for the row that a restored cluster has inherited."""
    content = json.loads(row)
    return str(content["identity"]) if content["of"] == cluster_id else ""


def stored_identity(cluster_id: str, txn: ReadTransaction) -> str:
    """Empty if a state of the control partition has none."""
    page = kv_scan(txn, 0, system_namespace(NAMESPACE), KEY, b"", limit=1, max_bytes=1 << 30)
    return next((identity_in(it.value, cluster_id) for key, it in page.entries if key == KEY), "")


def is_only_row(txn: ReadTransaction) -> bool:
    """Whether the control partition holds nothing else, so that no user has changed it."""
    page = kv_scan(txn, 0, system_namespace(NAMESPACE), b"", b"", limit=2, max_bytes=1 << 30)
    return all(key == KEY for key, _ in page.entries)
