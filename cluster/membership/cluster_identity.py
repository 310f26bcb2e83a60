"""Gives the cluster its identity, and keeps this node's copy of it in `identity.json`.

With the copy a node can name its cluster from its first moment, also without a majority.
"""

from __future__ import annotations

import logging
import secrets
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

from cluster.control.document import CONTROL
from cluster.control.identity_row import KEY, encode_row, identity_in
from cluster.control.keys import NAMESPACE
from cluster.gate.counts import OWN
from cluster.gate.request import ClientRequest, ProtocolLimits
from cluster.services.control_calls import control_relay, read_row
from cluster.services.multi_step import MultiStepExecution
from cluster.storage.sealed_files import DataDirectoryError, read_sealed, write_sealed
from flo._util.system import sync_file
from flo.wire.messages.engine import SystemKeyChange, SystemKeysCommit, SystemKeysRead
from flo.wire.messages.node import ClusterIdentity
from flo.wire.messages.run import ExpectedVersion
from flo.wire.status import Reason, Refusal

if TYPE_CHECKING:
    from collections.abc import Mapping
    from concurrent.futures import Executor

    from cluster.control.data_directory import DataDirectory
    from cluster.partition.partition import Partition
    from cluster.primitives.operation import Answer
    from cluster.routing.dispatch import Dispatcher
    from cluster.services.multi_step import Script

logger = logging.getLogger("flo.node")

FILE: Final = "identity.json"
_AGAIN_S: Final = 0.5


class _IdentityCacheKey(NamedTuple):
    """A copy is valid while these stay the same. A node whose disk was lost may have founded a
    cluster of its own before it met the former one."""

    cluster_id: str
    is_founder: bool


class IdentityManager:
    """Reads the row once after a start, and writes it if there is none. Call `tick` often.

    Both are ordinary calls of the control partition, so its leader may have an earlier release.
    """

    def __init__(
        self,
        directory: DataDirectory,
        dispatcher: Dispatcher,
        groups: Mapping[int, Partition],
        disk: Executor,
    ) -> None:
        self._directory = directory
        self._dispatcher = dispatcher
        self._groups = groups
        self._disk = disk
        self._path = directory.path / FILE
        self._basis = self._present_basis()
        self._identity = self._load()
        self._is_confirmed = False
        self._is_asking = False
        self._ask_at = 0.0

    def identity(self) -> str:
        """Empty while this node does not know it."""
        basis = self._present_basis()
        if basis != self._basis:
            self._basis, self._identity, self._is_confirmed = basis, "", False
        return self._identity

    def tick(self) -> None:
        known, dispatcher = self.identity(), self._dispatcher
        if self._is_confirmed or self._is_asking or dispatcher.now() < self._ask_at:
            return
        # A founder must not ask before the level allows a control partition.
        control = self._groups.get(CONTROL)
        if self._basis.is_founder and (control is None or not control.group.leader):
            return
        self._is_asking = True
        asked = ClientRequest(SystemKeysRead(NAMESPACE, 0, KEY), None, ProtocolLimits(protocol=OWN))
        done = partial(self._answered, self._basis)
        execution = MultiStepExecution(control_relay(dispatcher), asked, dispatcher.timeout_s, done)
        execution.begin(_read_or_write(self._basis.cluster_id, known or secrets.token_hex(16)))

    def _answered(self, basis: _IdentityCacheKey, answer: Answer) -> None:
        self._is_asking = False
        if not isinstance(answer, ClusterIdentity):
            self._ask_at = self._dispatcher.now() + _AGAIN_S
        elif basis == self._present_basis():
            self._is_confirmed = True
            if answer.identity != self._identity:
                self._identity = answer.identity
                self._disk.submit(self._store, basis, answer.identity)

    def _present_basis(self) -> _IdentityCacheKey:
        return _IdentityCacheKey(self._directory.founding.cluster_id, self._directory.is_founder)

    def _load(self) -> str:
        try:
            content = read_sealed(self._path) if self._path.exists() else {}
        except DataDirectoryError:
            logger.warning("%s is unreadable: the control partition will restore it", self._path)
            return ""
        basis = (content.get("cluster_id"), content.get("is_founder"))
        return str(content["identity"]) if basis == self._basis else ""

    def _store(self, basis: _IdentityCacheKey, identity: str) -> None:
        """Blocks."""
        try:
            write_sealed(self._path, {**basis._asdict(), "identity": identity}, sync_file)
        except DataDirectoryError as error:
            logger.warning(
                "cannot save the cluster identity to disk, so the node must fetch it again at "
                "its next start: %s",
                error,
            )


def _read_or_write(cluster_id: str, proposed: str) -> Script[Answer]:
    """If several nodes propose an identity, the first commit wins, and the others read it."""
    while True:
        row = yield from read_row(KEY)
        stored = "" if row is None else identity_in(row.value, cluster_id)
        if stored:
            return ClusterIdentity(stored)
        expected = ExpectedVersion(KEY, 0 if row is None else row.version)
        change = SystemKeyChange(KEY, encode_row(cluster_id, proposed))
        answer = yield SystemKeysCommit(NAMESPACE, 0, (expected,), (change,))
        if not isinstance(answer, Refusal):
            return ClusterIdentity(proposed)
        if answer.reason is not Reason.CAS_MISMATCH:
            return answer
