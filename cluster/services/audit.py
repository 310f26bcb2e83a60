"""The audit: who has changed keys, and who has done what else needs `admin`.

The record of a change of keys is a part of its commit. Others follow their deed, which is in
another partition, and are in this node's log first.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Final, cast

from cluster.control import keys
from cluster.gate.permissions import AUDITED
from cluster.services.control_calls import read_page
from cluster.services.multi_step import MultiStepExecution
from flo.wire.messages.access import AuditPage, AuditRead, AuditRow
from flo.wire.messages.core import CallContext
from flo.wire.messages.engine import SystemKeyChange, SystemKeysCommit
from flo.wire.messages.export import ImportRows
from flo.wire.registry import OP_OF_REQUEST
from flo.wire.status import Ran, Refusal

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.gate.callers import Caller
    from cluster.gate.gate import AccessGate
    from cluster.gate.request import ClientRequest
    from cluster.primitives.operation import Answer, DoneCallback
    from cluster.services.multi_step import Script
    from cluster.services.relay import SubrequestRunner

logger = logging.getLogger("flo.audit")

_UNWRITTEN_MAX: Final = 10_000
_FIRST_TRY: Final = CallContext(deadline_ms=1000)
"""How long a response waits for its record."""
_AGAIN_S: Final = 2.0
_BATCH_MAX: Final = 256
_IMPORT_S: Final = 60.0
"""An import comes in many requests, and gets one record in this time."""


class AuditLog:
    def __init__(
        self, relay: SubrequestRunner, gate: AccessGate, node_id: int, timeout_s: float
    ) -> None:
        self._relay = relay
        self._gate = gate
        self._node_id = node_id
        self._timeout_s = timeout_s
        self._made = 0
        self._unwritten: list[SystemKeyChange] = []
        self._again_at = 0.0
        self._imports: set[tuple[str, str]] = set()
        self._imports_until = 0.0
        gate.on_audit = self.note

    def record(
        self, caller: Caller | None, action: str, namespace: bytes, name: bytes, detail: str = ""
    ) -> SystemKeyChange:
        """The row of one record."""
        caller = caller or self._gate.own_caller("node")
        now_ms = self._relay.clock.wall_ms()
        row = AuditRow(
            now_ms,
            caller.grant.who,
            caller.origin.host,
            caller.protocol,
            self._node_id,
            action,
            namespace.decode(errors="backslashreplace"),
            name.decode(errors="backslashreplace"),
            detail,
        )
        self._made += 1
        key = keys.audit_key(now_ms, self._made, self._node_id)
        return SystemKeyChange(key, keys.encoded(row._asdict()), keys.AUDIT_MS)

    def note(self, caller: Caller, action: str, namespace: bytes, name: bytes) -> None:
        """Records a deed, once the cluster has keys."""
        if self._is_kept:
            self._write(self.record(caller, action, namespace, name), lambda: None)

    def watching(self, asked: ClientRequest, done: DoneCallback) -> DoneCallback:
        """A callback for one of the `AUDITED` requests, which records it before it is answered."""
        body, caller = asked.body, asked.caller
        if caller is None or not self._is_kept:
            return done
        if type(body) is ImportRows and not self._is_new_import(caller):
            return done
        action, namespace = OP_OF_REQUEST[type(body)].name, getattr(body, "namespace", b"")
        name = b" ".join([getattr(body, field) for field in AUDITED[type(body)]])
        record = self.record(caller, action, namespace, name)

        def answered(answer: Answer) -> None:
            if isinstance(answer, Refusal) and answer.ran is Ran.NO:
                done(answer)
            else:
                self._write(record, lambda: done(answer))

        return answered

    def read(self, asked: ClientRequest, done: DoneCallback) -> None:
        script = _read(cast(AuditRead, asked.body))
        MultiStepExecution(self._relay, asked, self._timeout_s, done).begin(script)

    def tick(self, now: float) -> None:
        """Tries records again that the control partition has not taken."""
        if self._unwritten and now >= self._again_at:
            batch, self._unwritten = self._unwritten[:_BATCH_MAX], self._unwritten[_BATCH_MAX:]
            self._again_at = now + _AGAIN_S
            self._commit(batch, lambda: None)

    @property
    def _is_kept(self) -> bool:
        return self._gate.is_closed or self._gate.table.version > 0

    def _is_new_import(self, caller: Caller) -> bool:
        now, importer = self._relay.clock.monotonic(), (caller.grant.who, caller.origin.host)
        if now >= self._imports_until:
            self._imports, self._imports_until = set(), now + _IMPORT_S
        is_new = importer not in self._imports
        self._imports.add(importer)
        return is_new

    def _write(self, record: SystemKeyChange, then: Callable[[], None]) -> None:
        log_record(record)
        self._commit([record], then)

    def _commit(self, records: list[SystemKeyChange], then: Callable[[], None]) -> None:
        def committed(answer: Answer) -> None:
            if isinstance(answer, Refusal) and len(self._unwritten) < _UNWRITTEN_MAX:
                self._unwritten += records
            then()

        commit = SystemKeysCommit(keys.NAMESPACE, 0, (), tuple(records))
        self._relay.send(commit, _FIRST_TRY, committed)


def log_record(record: SystemKeyChange) -> None:
    logger.info("%s", (record.value or b"").decode())


def _read(body: AuditRead) -> Script[Answer]:
    page = yield from read_page(keys.AUDIT, body.cursor, body.limit)
    records = tuple([keys.record_of(row.value) for row in page.rows])
    has_more = page.more and len(page.rows) > 0
    return AuditPage(records, page.rows[-1].key.removeprefix(keys.AUDIT) if has_more else None)
