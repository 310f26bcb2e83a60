"""Raises the versions of members and API keys above those that a rollback has lost.

A node keeps both in files beside the control partition, and accepts only higher versions. If the
partition has gone back, the node would ignore its next changes, and its peers would refuse to serve
with keys that seem outdated. Keys that this node knows as revoked are removed again.
"""

from __future__ import annotations

import logging
from functools import partial
from typing import TYPE_CHECKING, Final

from cluster.control import keys
from cluster.control.document import CONTROL
from cluster.gate.counts import OWN
from cluster.gate.request import ClientRequest, ProtocolLimits
from cluster.membership.registry import MembershipEdit
from cluster.services.control_calls import control_relay, read_row
from cluster.services.multi_step import MultiStepExecution, ask
from flo.wire.messages.core import Done
from flo.wire.messages.engine import SystemKeyChange, SystemKeysCommit, SystemKeysRead
from flo.wire.messages.run import ExpectedVersion
from flo.wire.status import Refusal

if TYPE_CHECKING:
    from collections.abc import Mapping

    from cluster.control.document import MembershipDocument
    from cluster.gate.gate import AccessGate
    from cluster.gate.grants import ApiKeyTable
    from cluster.membership.registry import MembershipStore
    from cluster.partition.partition import Partition
    from cluster.primitives.operation import Answer
    from cluster.routing.dispatch import Dispatcher
    from cluster.services.multi_step import Script

logger = logging.getLogger("flo.node")

_AGAIN_S: Final = 1.0
_WRITES_MAX: Final = 256


class ControlVersions:
    """Create it with the members and keys with which the node has started. Call `tick` often."""

    def __init__(
        self,
        document: MembershipDocument,
        gate: AccessGate,
        groups: Mapping[int, Partition],
        registry: MembershipStore,
        dispatcher: Dispatcher,
    ) -> None:
        self._document = document if document.version else None
        self._table = gate.table if gate.table.version else None
        """Both are None once the control partition is known to have them, or later ones."""
        self._gate = gate
        self._reader = keys.ApiKeyTableReader()
        self._checked_version = 0
        self._checked_revoked: tuple[str, ...] = ()
        self._groups = groups
        self._registry = registry
        self._dispatcher = dispatcher
        self._check_at = 0.0

    def tick(self, now: float, *, is_founder: bool) -> None:
        control = self._groups.get(CONTROL)
        if now < self._check_at or control is None or not (control.serves and control.group.leader):
            return
        self._check_at = now + _AGAIN_S
        if self._document is not None and not is_founder:  # No founder has set a replica aside.
            edit = MembershipEdit(partial(_superseding, self._document), "cluster.rollback")
            self._registry.change(edit, self._document_checked)
        if self._table is not None and not is_founder:
            stored = control.read_applied(partial(self._reader.read, -1))
            if stored is not None:
                self._check_keys(self._table, stored)
        elif self._gate.table.revoked and not control.is_changing:
            if self._checked_revoked is not self._gate.table.revoked:  # A peer may have added some.
                self._checked_version, self._checked_revoked = 0, self._gate.table.revoked
            stored = control.read_applied(partial(self._reader.read, self._checked_version))
            if stored is not None:
                self._check_revoked(self._gate.table, stored)

    def _document_checked(self, outcome: object) -> None:
        if not isinstance(outcome, Refusal):
            self._document = None

    def _check_keys(self, own: ApiKeyTable, stored: ApiKeyTable) -> None:
        if stored.version > own.version or stored == own.without(()):
            self._table = None
        else:
            self._keep_only(own, stored)

    def _check_revoked(self, own: ApiKeyTable, stored: ApiKeyTable) -> None:
        valid = stored.without(own.revoked)
        if valid.keys == stored.keys:
            self._checked_version = stored.version
        else:
            self._keep_only(valid._replace(version=max(own.version, stored.version)), stored)

    def _keep_only(self, own: ApiKeyTable, stored: ApiKeyTable) -> None:
        read = SystemKeysRead(keys.NAMESPACE, 0, keys.HEAD)
        asked = ClientRequest(read, None, ProtocolLimits(protocol=OWN))
        relay, timeout_s = control_relay(self._dispatcher), self._dispatcher.timeout_s
        MultiStepExecution(relay, asked, timeout_s, lambda _: None).begin(_intersect(own, stored))


def _superseding(own: MembershipDocument, stored: MembershipDocument) -> MembershipDocument:
    if stored.version > own.version or _without_addresses(stored) == _without_addresses(own):
        return stored
    plan_version = max(own.plan_version, stored.plan_version)
    return stored._replace(version=own.version + 1, plan_version=plan_version)


def _without_addresses(document: MembershipDocument) -> MembershipDocument:
    """Each node corrects its own address."""
    nodes = {node: record._replace(address="") for node, record in document.nodes.items()}
    return document._replace(nodes=nodes)


def _intersect(own: ApiKeyTable, stored: ApiKeyTable) -> Script[Answer]:
    """Keeps only the keys that both tables have, since either may lack a revocation."""
    row = yield from read_row(keys.HEAD)
    if stored.version != (0 if row is None else keys.head_of(row.value).version):
        return Done()  # This node's replica is behind.
    digests = {each.digest for each in own.keys}
    names = [each.name for each in stored.keys if each.digest not in digests]
    is_closed, count = own.is_closed or stored.is_closed, len(stored.keys) - len(names)
    head = keys.ApiKeyTableHeader(own.version + 1, is_closed, count)
    writes = [SystemKeyChange(keys.KEY + each.encode(), None) for each in names]
    writes.append(SystemKeyChange(keys.HEAD, keys.encoded(head._asdict())))
    expected = ExpectedVersion(keys.HEAD, 0 if row is None else row.version)
    # If they do not fit, the next check writes the rest.
    yield from ask(SystemKeysCommit(keys.NAMESPACE, 0, (expected,), tuple(writes[:_WRITES_MAX])))
    if names:
        logger.warning(
            "removed API keys that a rollback may have made valid again: %s. `flo key create` with"
            " --secret-file creates new ones",
            ", ".join(names[:_WRITES_MAX]),
        )
    return Done()
