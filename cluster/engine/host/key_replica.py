"""The engine's process checks keys with a copy of its node's gate. `ApiKeySender` is the node's
side, and `ApiKeyReplica` the other. Orders about keys go to the node, which answers each by its
number."""

import asyncio
from collections.abc import Callable
from itertools import count
from typing import TYPE_CHECKING

from cluster.engine.auth import (
    AccessDenial,
    ApiKeyAdminRequest,
    ApiKeyAdminResponse,
    ApiKeyListEntry,
)
from cluster.engine.host.ipc import IpcMessage, Outbox
from cluster.engine.host.key_requests import PROTOCOL, CallerIdentity, Outcome, run_order
from cluster.gate.callers import Caller, ConnectionOrigin
from cluster.gate.gate import AccessGate
from cluster.gate.grants import ApiKeyTable, Grant, table_of_json

if TYPE_CHECKING:
    from cluster.protocols.runner import RequestRunner
    from cluster.services.access import ApiKeySync


class ApiKeySender:
    """From its first `send` until `close`, the node confirms no table that the engine lacks."""

    def __init__(self, access: "ApiKeySync", outbox: Outbox) -> None:
        self._gate = access.gate
        self._access = access
        self._outbox = outbox
        self._table: ApiKeyTable | None = None
        self._rest: IpcMessage = {}
        self._confirmed = -1

    @property
    def has_sent(self) -> bool:
        return self._table is not None

    def send(self) -> None:
        """Sends what has changed. An engine that does not read gets only the latest afterwards."""
        gate = self._gate
        rest = {"roots": sorted(each.hex() for each in gate.roots), "behind": gate.is_behind}
        if not self._outbox.is_empty or (gate.table is self._table and rest == self._rest):
            return
        if self._table is None:
            self._access.holds.append(self._is_confirmed)
        message = dict(rest)
        if gate.table is not self._table:
            message["table"] = gate.table._replace(is_closed=gate.is_closed).to_json()
        self._table, self._rest = gate.table, rest
        self._outbox.put({"keys": message})

    def receive(self, message: IpcMessage) -> None:
        self._confirmed = message.get("confirmed", self._confirmed)
        self._gate.refused += message.get("refused", 0)
        if "used" in message:
            self._access.note_used([bytes.fromhex(each) for each in message["used"]])
        if "audit" in message:
            who, host, action, namespace, name = message["audit"]
            caller = Caller(self._gate, PROTOCOL, ConnectionOrigin(host), None)
            caller.grant = Grant(who, 0)
            caller.audit(action, bytes.fromhex(namespace), bytes.fromhex(name))

    def close(self) -> None:
        """When the engine has ended."""
        if self._is_confirmed in self._access.holds:
            self._access.holds.remove(self._is_confirmed)

    def _is_confirmed(self, version: int) -> bool:
        if self._confirmed < version:
            self.send()
        return self._confirmed >= version


def answer_order(
    router: "RequestRunner", message: IpcMessage, send: Callable[[IpcMessage], None]
) -> None:
    """The node's side of `ApiKeyReplica.order`."""
    number, who, order = message["order"]

    def answer(outcome: "asyncio.Future[Outcome]") -> None:
        result = outcome.result()
        send({"outcome": (number, isinstance(result, AccessDenial), result)})

    run_order(router, CallerIdentity(*who), ApiKeyAdminRequest(*order)).add_done_callback(answer)


class ApiKeyReplica:
    """Its gate refuses everybody until the first table has come."""

    def __init__(self, outbox: Outbox) -> None:
        self._outbox = outbox
        self.gate = AccessGate()
        self.gate.set_table(ApiKeyTable(is_closed=True))
        self.gate.is_behind = True
        self.gate.on_audit = self._audit
        self._used: set[bytes] = set()
        self._numbers = count()
        self._orders: dict[int, asyncio.Future[Outcome]] = {}

    def receive(self, message: IpcMessage) -> None:
        gate = self.gate
        self._used.update(gate.take_used())
        gate.roots = {bytes.fromhex(each) for each in message["roots"]}
        gate.is_behind = message["behind"]
        gate.set_table(table_of_json(message["table"]) if "table" in message else gate.table)
        # After the tasks that were cancelled just now have had their turn.
        asyncio.get_running_loop().call_soon(self._outbox.put, {"confirmed": gate.table.version})

    async def order(self, who: CallerIdentity, order: ApiKeyAdminRequest) -> Outcome:
        """It is a `KeyHandler`."""
        number = next(self._numbers)
        self._orders[number] = asyncio.get_running_loop().create_future()
        self._outbox.put({"order": (number, who, order)})
        try:
            return await self._orders[number]
        finally:
            del self._orders[number]

    def hear_outcome(self, message: IpcMessage) -> None:
        number, is_denial, (first, *rest) = message["outcome"]
        outcome = self._orders.get(number)
        if outcome is None or outcome.done():
            return
        if is_denial:
            outcome.set_result(AccessDenial(first, *rest))
        else:
            outcome.set_result(
                ApiKeyAdminResponse([ApiKeyListEntry(*each) for each in first], *rest)
            )

    def news(self) -> IpcMessage:
        """What has happened since the last call."""
        gate = self.gate
        used, self._used = self._used.union(gate.take_used()), set()
        refused, gate.refused = gate.refused, 0
        message = {"used": [each.hex() for each in used], "refused": refused}
        return {name: value for name, value in message.items() if value}

    def _audit(self, caller: Caller, action: str, namespace: bytes, name: bytes) -> None:
        record = caller.grant.who, caller.origin.host, action, namespace.hex(), name.hex()
        self._outbox.put({"audit": record})
