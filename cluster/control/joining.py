"""What a joining node and the node that it asks tell each other
(`cluster/peers/join_connections.py`).

[JOIN, wanted id or 0, peer address, zone, machine, member, member count]
[WELCOME, JSON of `JoinResponse`] | [WAIT, why] | [REFUSED, why]
"""

import json
from typing import Final, NamedTuple

from cluster.control.bootstrap_config import BootstrapConfig
from cluster.control.document import MembershipDocument, document_of
from cluster.gate.grants import ApiKeyTable, table_of_json
from cluster.util.addresses import NODE_ID_MAX, Address, check_machine, check_zone, parse_address

JOIN: Final = 1
JOIN_RESPONSE: Final = 2
WAIT: Final = 3
"""The same question may get another response later, or from another node."""
REFUSED: Final = 4
STILL_LINKED: Final = "linked"
"""After the text of REFUSED: the member to replace has an open link, but may just have died."""


class JoinRequest(NamedTuple):
    node_id: int
    """0 for any."""
    address: Address
    zone: str
    machine: str = ""
    member: int = 0
    member_count: int = 1
    """These three as in `NodeConfig`. Releases before 0.16.0 neither send nor read them."""

    def to_message(self) -> list[object]:
        on_machine = [self.machine, self.member, self.member_count] if self.machine else []
        return [JOIN, self.node_id, str(self.address), self.zone, *on_machine]


def join_request_of(message: list[object]) -> JoinRequest:
    """Raises ValueError."""
    match message:
        case [int(kind), int(node_id), str(address), str(zone), *_] if kind == JOIN:
            if not 0 <= node_id <= NODE_ID_MAX:
                raise ValueError(f"node id {node_id} must be 1 to {NODE_ID_MAX}")
            if zone:
                check_zone(zone)
            return _on_machine(JoinRequest(node_id, parse_address(address), zone), message[4:])
        case _:
            raise ValueError("a node that is not a cluster member can only send a join request")


def _on_machine(join_request: JoinRequest, rest: list[object]) -> JoinRequest:
    match rest:
        case [str(machine), int(member), int(count), *_] if machine:
            check_machine(machine)
            return join_request._replace(machine=machine, member=member, member_count=count)
        case _:
            return join_request


class JoinResponse(NamedTuple):
    """All that a new data directory needs."""

    node_id: int
    founding: BootstrapConfig
    document: MembershipDocument
    keys: ApiKeyTable
    """So the node refuses clients without a key from its first moment."""

    def to_message(self) -> list[object]:
        content = {
            "node_id": self.node_id,
            "founding": self.founding.to_json(),
            "document": self.document.to_json(),
            "keys": self.keys.to_json(),
        }
        return [JOIN_RESPONSE, json.dumps(content)]


def join_response_of(text: str) -> JoinResponse:
    content = json.loads(text)
    return JoinResponse(
        content["node_id"],
        BootstrapConfig.from_json(content["founding"]),
        document_of(content["document"]),
        table_of_json(content["keys"]),
    )
