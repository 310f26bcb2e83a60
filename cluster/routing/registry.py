"""Changes the document of members, with a record in the audit."""

from __future__ import annotations

from collections.abc import Callable  # noqa: TC003  # mypyc needs it
from typing import TYPE_CHECKING, NamedTuple

from cluster.control import keys
from cluster.control.changes import ChangeRefused
from cluster.control.document import CONTROL, KEY, Document, decode_document, founding_document
from cluster.gate.ask import Ask, Asker
from cluster.gate.counts import OWN
from cluster.levels import MEMBERS
from cluster.routing.audit import log_record
from cluster.routing.control_calls import control_relay, read_row
from cluster.routing.scripts import Performance
from flo.wire.engine_messages import SystemChange, SystemCommit, SystemRead
from flo.wire.messages import Done
from flo.wire.run_messages import Expected
from flo.wire.status import Ran, Reason, Refusal

if TYPE_CHECKING:
    from collections.abc import Mapping

    from cluster.control.founding import FoundingConfig
    from cluster.control.topology import Topology
    from cluster.control.upgrade import Upgrade
    from cluster.partition.partition import Partition
    from cluster.primitives.operation import Answer
    from cluster.routing.audit import Audit
    from cluster.routing.dispatch import Dispatcher
    from cluster.routing.scripts import Script


class Change(NamedTuple):
    edit: Callable[[Document], Document]
    """It raises ChangeRefused, and may be called several times."""
    action: str
    name: str = ""
    detail: str = ""
    """These three are for the audit."""
    is_dry: bool = False
    """Nothing is written."""


class Changed(NamedTuple):
    before: Document
    after: Document


class Registry:
    """`open_control` creates this node's replica of the control partition, or says why the cluster
    cannot have one yet."""

    def __init__(
        self,
        topology: Topology,
        founding: FoundingConfig,
        dispatcher: Dispatcher,
        *,
        groups: Mapping[int, Partition],
        upgrade: Upgrade,
        audit: Audit,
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

    def change(
        self, change: Change, done: Callable[[Changed | Refusal], None], asked: Ask | None = None
    ) -> None:
        """Makes a change for a client that has `asked`, or for this node itself."""
        refusal = self._open_control()
        if refusal is not None:
            done(refusal)
            return
        outcome: list[Changed] = []

        def answered(answer: Answer) -> None:
            done(answer if isinstance(answer, Refusal) else outcome[-1])

        asked = asked or Ask(SystemRead(keys.NAMESPACE, 0, KEY), None, Asker(door=OWN))
        performance = Performance(self._relay, asked, self._timeout_s, answered)
        performance.begin(self._commit(change, asked, outcome))

    def _commit(self, change: Change, asked: Ask, outcome: list[Changed]) -> Script[Answer]:
        """It begins again whenever another change has come between."""
        while True:
            row = yield from read_row(KEY)
            before = self._present(None if row is None else row.value)
            try:
                after = self._with_level(before, change.edit(before))
            except ChangeRefused as refused:
                return Refusal(Reason.CONDITION_FAILED, Ran.NO, str(refused))
            if after == before or change.is_dry:
                outcome.append(Changed(before, after))
                return Done()
            after = after._replace(version=before.version + 1)
            name = change.name.encode()
            record = self._audit.record(asked.caller, change.action, b"", name, change.detail)
            expected = Expected(KEY, 0 if row is None else row.version)
            writes = SystemChange(KEY, after.encode()), record
            answer = yield SystemCommit(keys.NAMESPACE, 0, (expected,), writes)
            if not isinstance(answer, Refusal):
                log_record(record)
                self._topology.adopt(after)
                outcome.append(Changed(before, after))
                return Done()
            if answer.reason is not Reason.CAS_MISMATCH:
                return answer

    def _present(self, value: bytes | None) -> Document:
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

    def _with_level(self, before: Document, after: Document) -> Document:
        """Only nodes that know configuration entries follow a change of members or plan."""
        control = self._groups.get(CONTROL)
        level = max(after.level, 0 if control is None else control.replica.level)
        is_of_level = after._replace(level=before.level, is_held=before.is_held) == before
        if level >= MEMBERS or is_of_level:
            return after
        lacking = self._upgrade.lacking(MEMBERS)
        if lacking is None and after.is_held:
            lacking = "the upgrade is held: end it with `flo cluster upgrade --now` first"
        if lacking is not None:
            raise ChangeRefused(lacking)
        return after._replace(level=MEMBERS)
