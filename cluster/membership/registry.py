"""Changes the document of members, with a record in the audit."""

from __future__ import annotations

from collections.abc import Callable  # noqa: TC003  # mypyc needs it
from typing import TYPE_CHECKING, Final, NamedTuple

from cluster.control import keys
from cluster.control.changes import ChangeRefused
from cluster.control.document import (
    CONTROL,
    KEY,
    MembershipDocument,
    decode_document,
    founding_document,
)
from cluster.gate.counts import OWN
from cluster.gate.request import ClientRequest, ProtocolLimits
from cluster.levels import MACHINES, MEMBERS
from cluster.services.audit import log_record
from cluster.services.control_calls import control_relay, read_row
from cluster.services.multi_step import MultiStepExecution
from flo.wire.messages.core import Done
from flo.wire.messages.engine import SystemKeyChange, SystemKeysCommit, SystemKeysRead
from flo.wire.messages.run import ExpectedVersion
from flo.wire.run_terms import DATA_BYTES_MAX
from flo.wire.status import Ran, Reason, Refusal

if TYPE_CHECKING:
    from collections.abc import Mapping

    from cluster.control.bootstrap_config import BootstrapConfig
    from cluster.control.topology import Topology
    from cluster.control.upgrade import UpgradeCoordinator
    from cluster.partition.partition import Partition
    from cluster.primitives.operation import Answer
    from cluster.routing.dispatch import Dispatcher
    from cluster.services.audit import AuditLog
    from cluster.services.multi_step import Script

_REFRESH_S: Final = 1.0
_TOO_LARGE: Final = Refusal(
    Reason.CONDITION_FAILED,
    Ran.NO,
    f"the replica placement plan would exceed {DATA_BYTES_MAX} bytes: lower the replication first",
)


class MembershipEdit(NamedTuple):
    edit: Callable[[MembershipDocument], MembershipDocument]
    """It raises ChangeRefused, and may be called several times."""
    action: str
    name: str = ""
    detail: str = ""
    """These three are for the audit."""
    is_dry: bool = False
    """Nothing is written."""
    may_raise_level: bool = True
    """If not, it is refused until the cluster has the level that it needs."""


class MembershipChangeResult(NamedTuple):
    before: MembershipDocument
    after: MembershipDocument


class MembershipStore:
    """`open_control` creates this node's replica of the control partition, or says why the cluster
    cannot have one yet."""

    def __init__(
        self,
        topology: Topology,
        founding: BootstrapConfig,
        dispatcher: Dispatcher,
        *,
        groups: Mapping[int, Partition],
        upgrade: UpgradeCoordinator,
        audit: AuditLog,
        open_control: Callable[[], Refusal | None],
    ) -> None:
        self._topology = topology
        self._founding = founding
        self._relay = control_relay(dispatcher)
        self._timeout_s = dispatcher.timeout_s
        self._groups = groups
        self._upgrade = upgrade
        self._audit = audit
        self._open_control = open_control
        self._refreshed = 0
        """The version of the row that `refresh` has read last."""

    def change(
        self,
        change: MembershipEdit,
        done: Callable[[MembershipChangeResult | Refusal], None],
        asked: ClientRequest | None = None,
    ) -> None:
        """Makes a change for a client that has `asked`, or for this node itself."""
        if change.is_dry and not self._may_have_row:
            done(self._tried(change, self._present(None)))
            return
        refusal = self._open_control()
        if refusal is not None:
            done(refusal)
            return
        outcome: list[MembershipChangeResult] = []

        def answered(answer: Answer) -> None:
            done(answer if isinstance(answer, Refusal) else outcome[-1])

        asked = asked or ClientRequest(
            SystemKeysRead(keys.NAMESPACE, 0, KEY), None, ProtocolLimits(protocol=OWN)
        )
        execution = MultiStepExecution(self._relay, asked, self._timeout_s, answered)
        execution.begin(self._commit(change, asked, outcome))

    def refresh(self, done: Callable[[bool], None]) -> None:
        """Brings the topology up to the newest document; `done` is told whether that worked."""
        if not self._may_have_row:
            done(True)
            return

        def answered(answer: Answer) -> None:
            done(not isinstance(answer, Refusal))

        asked = ClientRequest(
            SystemKeysRead(keys.NAMESPACE, 0, KEY), None, ProtocolLimits(protocol=OWN)
        )
        MultiStepExecution(self._relay, asked, _REFRESH_S, answered).begin(self._refresh())

    @property
    def level(self) -> int:
        """The highest that a replica here has; all partitions follow it."""
        return max([each.replica.level for each in self._groups.values()], default=0)

    @property
    def _may_have_row(self) -> bool:
        return CONTROL in self._groups or self._topology.document.version > 0

    def _refresh(self) -> Script[Answer]:
        row = yield from read_row(KEY)
        if row is not None and row.version != self._refreshed:
            self._refreshed = row.version
            self._topology.adopt(decode_document(row.value))
        return Done()

    def _tried(
        self, change: MembershipEdit, before: MembershipDocument
    ) -> MembershipChangeResult | Refusal:
        try:
            return MembershipChangeResult(
                before, self._with_level(change, before, change.edit(before))
            )
        except ChangeRefused as refused:
            return refusal_of(refused)

    def _commit(
        self, change: MembershipEdit, asked: ClientRequest, outcome: list[MembershipChangeResult]
    ) -> Script[Answer]:
        """It begins again whenever another change has come between."""
        while True:
            row = yield from read_row(KEY)
            before = self._present(None if row is None else row.value)
            # The edit may ask the topology about the nodes of this document.
            self._topology.adopt(before)
            tried = self._tried(change, before)
            if isinstance(tried, Refusal):
                return tried
            if tried.after == before or change.is_dry:
                outcome.append(tried)
                return Done()
            after = tried.after._replace(version=max(before.version + 1, tried.after.version))
            value = after.encode()
            if len(value) > DATA_BYTES_MAX:
                return _TOO_LARGE
            name = change.name.encode()
            record = self._audit.record(asked.caller, change.action, b"", name, change.detail)
            expected = ExpectedVersion(KEY, 0 if row is None else row.version)
            writes = SystemKeyChange(KEY, value), record
            answer = yield SystemKeysCommit(keys.NAMESPACE, 0, (expected,), writes)
            if not isinstance(answer, Refusal):
                log_record(record)
                self._topology.adopt(after)
                outcome.append(MembershipChangeResult(before, after))
                return Done()
            if answer.reason is not Reason.CAS_MISMATCH:
                return answer

    def _present(self, value: bytes | None) -> MembershipDocument:
        topology = self._topology
        stored = None if value is None else decode_document(value)
        if stored is not None and stored.cluster_id == topology.cluster_id:
            return stored
        first = founding_document(self._founding)
        nodes = dict(first.nodes)
        for node, record in first.nodes.items():
            addresses = topology.told_addresses.get(node) or topology.addresses_of(node)
            nodes[node] = record._replace(address=str(addresses[0]) if addresses else "")
        return first._replace(cluster_id=topology.cluster_id, nodes=nodes)

    def _with_level(
        self, change: MembershipEdit, before: MembershipDocument, after: MembershipDocument
    ) -> MembershipDocument:
        """Only nodes that know configuration entries follow a change of members or plan, and only
        those that know machines keep them."""
        needed = MEMBERS if _to_follow(after) != _to_follow(before) else 0
        if after != before and any(each.machine for each in after.nodes.values()):
            needed = MACHINES
        if max(after.level, self.level) >= needed:
            return after
        if not change.may_raise_level:
            raise ChangeRefused(
                f"this change must wait until the cluster is upgraded to level {needed}"
            )
        lacking = self._upgrade.lacking(needed)
        if lacking is None and after.is_held:
            lacking = "the upgrade is held: finish it with `flo cluster upgrade --now` first"
        if lacking is not None:
            raise ChangeRefused(lacking)
        return after._replace(level=needed)


def refusal_of(refused: ChangeRefused) -> Refusal:
    return Refusal(Reason.CONDITION_FAILED, Ran.NO, str(refused))


def _to_follow(document: MembershipDocument) -> tuple[object, ...]:
    """What nodes have to act on; addresses, zones and a hold need no level."""
    states = {node: record.state for node, record in document.nodes.items()}
    return document.plan, document.replication, states
