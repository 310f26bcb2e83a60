"""Gives the cluster its identity, and keeps this node's copy of it in `identity.json`.

With the copy a node can name its cluster from its first moment, also without a majority.
"""

from __future__ import annotations

import secrets
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final, cast

from cluster.control.document import CONTROL
from cluster.control.identity_row import KEY, encode_row, identity_in, stored_identity
from cluster.control.keys import NAMESPACE
from cluster.gate.counts import OWN
from cluster.gate.request import ClientRequest, ProtocolLimits
from cluster.levels import ACCESS
from cluster.services.control_calls import control_relay, read_row
from cluster.services.multi_step import MultiStepExecution
from cluster.state.errors import CorruptState
from flo.wire.messages.engine import SystemKeyChange, SystemKeysCommit, SystemKeysRead
from flo.wire.messages.node import ClusterIdentity
from flo.wire.messages.run import ExpectedVersion
from flo.wire.status import Reason, Refusal

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from cluster.control.data_directory import DataDirectory
    from cluster.membership.peer_handler import NodePeerHandler
    from cluster.partition.partition import Partition
    from cluster.primitives.operation import Answer
    from cluster.routing.dispatch import Dispatcher
    from cluster.services.multi_step import Script

_AGAIN_S: Final = 0.5


class IdentityManager:
    """Reads the row once after a start, and writes it if there is none. Call `tick` often.

    Both are ordinary calls of the control partition, so its leader may have an earlier release.
    """

    def __init__(
        self,
        directory: DataDirectory,
        dispatcher: Dispatcher,
        groups: Mapping[int, Partition],
        handler: NodePeerHandler,
        request_turn: Callable[[int], None],
    ) -> None:
        self._request_turn = request_turn
        self._directory = directory
        self._dispatcher = dispatcher
        self._groups = groups
        self._handler = handler
        self._confirmed: tuple[str, bool] | None = None
        self._is_asking = self._is_holding = False
        self._ask_at = 0.0
        if not directory.identity and CONTROL in groups and not groups[CONTROL].is_stopped:
            with suppress(CorruptState), groups[CONTROL].replica.view() as (txn, _):
                stored = stored_identity(directory.founding.cluster_id, txn)
                handler.identities.learn(stored)
                directory.identity = stored  # Also on a full disk: the replica has it.

    def tick(self) -> None:
        directory, dispatcher, basis = self._directory, self._dispatcher, self._basis()
        if self._is_holding or not directory.identity:
            self._hold_writes()
        if basis == self._confirmed or self._is_asking or dispatcher.now() < self._ask_at:
            return
        # A founder must not ask before the level allows a control partition.
        control = self._groups.get(CONTROL)
        if directory.is_founder and (control is None or not control.group.leader):
            return
        self._is_asking = True
        asked = ClientRequest(SystemKeysRead(NAMESPACE, 0, KEY), None, ProtocolLimits(protocol=OWN))
        done = partial(self._answered, basis)
        execution = MultiStepExecution(control_relay(dispatcher), asked, dispatcher.timeout_s, done)
        proposed = directory.identity or secrets.token_hex(16)
        execution.begin(_read_or_write(directory.founding.cluster_id, proposed))

    def _hold_writes(self) -> None:
        """Without an identity, another cluster could absorb them. The control partition follows
        soon once all founders have met, and may never start otherwise."""
        directory = self._directory
        is_due = len(directory.founding.zones) > 1 and directory.bootstrap_level() >= ACCESS
        self._is_holding = is_due and not directory.identity
        for number, partition in self._groups.items():
            if number != CONTROL and partition.awaits_identity != self._is_holding:
                partition.awaits_identity = self._is_holding
                self._request_turn(number)

    def _answered(self, basis: tuple[str, bool], answer: Answer) -> None:
        self._is_asking = False
        is_valid = basis == self._basis() and isinstance(answer, ClusterIdentity)
        if is_valid and self._handler.identities.learn(cast("ClusterIdentity", answer).identity):
            self._confirmed = basis
            self._handler.reject_strangers()
        else:
            self._ask_at = self._dispatcher.now() + _AGAIN_S

    def _basis(self) -> tuple[str, bool]:
        """A response is valid while these stay the same. A node whose disk was lost may have
        founded a cluster of its own before it met the former one."""
        return self._directory.founding.cluster_id, self._directory.is_founder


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
