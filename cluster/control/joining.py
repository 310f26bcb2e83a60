"""What a joining node and the node that it asks tell each other (`cluster/peers/guests.py`).

[JOIN, wanted id or 0, peer address, zone]
[WELCOME, JSON of `Welcome`] | [WAIT, why] | [REFUSED, why]
"""

import json
from typing import Final, NamedTuple

from cluster.control.document import Document, document_of
from cluster.control.founding import FoundingConfig
from cluster.gate.grants import KeyTable, table_of_json
from cluster.util.addresses import NODE_ID_MAX, Address, check_zone, parse_address

JOIN: Final = 1
WELCOME: Final = 2
WAIT: Final = 3
"""The same question may get another answer later, or from another node."""
REFUSED: Final = 4


class Applicant(NamedTuple):
    node_id: int
    """0 for any."""
    address: Address
    zone: str

    def to_message(self) -> list[object]:
        return [JOIN, self.node_id, str(self.address), self.zone]


def applicant_of(message: list[object]) -> Applicant:
    """Raises ValueError."""
    match message:
        case [int(kind), int(node_id), str(address), str(zone), *_] if kind == JOIN:
            if not 0 <= node_id <= NODE_ID_MAX:
                raise ValueError(f"node id {node_id} must be 1 to {NODE_ID_MAX}")
            if zone:
                check_zone(zone)
            return Applicant(node_id, parse_address(address), zone)
        case _:
            raise ValueError("a node that has not joined can only ask to join")


class Welcome(NamedTuple):
    """All that a new data directory needs."""

    node_id: int
    founding: FoundingConfig
    document: Document
    keys: KeyTable
    """So the node refuses clients without a key from its first moment."""

    def to_message(self) -> list[object]:
        content = {
            "node_id": self.node_id,
            "founding": self.founding.to_json(),
            "document": self.document.to_json(),
            "keys": self.keys.to_json(),
        }
        return [WELCOME, json.dumps(content)]


def welcome_of(text: str) -> Welcome:
    content = json.loads(text)
    return Welcome(
        content["node_id"],
        FoundingConfig.from_json(content["founding"]),
        document_of(content["document"]),
        table_of_json(content["keys"]),
    )
