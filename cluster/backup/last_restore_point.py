"""The row of the control partition that tells of the last backup, for findings and metrics."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Final, NamedTuple

from cluster.control.keys import NAMESPACE, encoded
from cluster.primitives.kv.commands import kv_get
from cluster.primitives.kv.system import system_namespace
from flo.wire.messages.engine import SystemKeyChange, SystemKeysCommit

if TYPE_CHECKING:
    from cluster.state.store import ReadTransaction

_KEY: Final = b"backup"


class LastRestorePoint(NamedTuple):
    at_ms: int = 0
    """The time of the last restore point that a backup has stored; 0 for none."""
    every_ms: int = 0
    """After how long the next one is expected; 0 for never."""


def read_last_cut(cluster_id: str, txn: ReadTransaction) -> LastRestorePoint:
    """A restored cluster has the row of the former one, which does not count."""
    stored = kv_get(txn, 0, system_namespace(NAMESPACE), _KEY)
    row = {} if stored is None else json.loads(stored.value)
    return (
        LastRestorePoint(row["at_ms"], row["every_ms"])
        if row.get("of") == cluster_id
        else LastRestorePoint()
    )


def commit_of(cluster_id: str, cut: LastRestorePoint) -> SystemKeysCommit:
    row = encoded({"of": cluster_id, "at_ms": cut.at_ms, "every_ms": cut.every_ms})
    return SystemKeysCommit(NAMESPACE, 0, (), (SystemKeyChange(_KEY, row),))
