"""The control partition, and the form of the API keys and the audit in it.

It is an ordinary partition of which every node has a replica, and which no name hashes to. Its rows
are system keys with JSON:

    access          {"version", "closed", "keys"}: every change of a key expects it, and counts up
    key/NAME        an `ApiKey`
    removed/NAME    the key's digest, for an hour: a removal can be repeated, and a late copy of
                    the request that created the key does not bring it back
    audit/PLACE     an `AuditRow`; the newest has the lowest place
"""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Final, NamedTuple

from cluster.gate.grants import ApiKey, ApiKeyTable, key_of_json
from cluster.primitives.kv import commands as kv
from cluster.primitives.kv.system import system_namespace
from flo.wire.messages.access import KEYS_MAX, AuditRow

if TYPE_CHECKING:
    from cluster.state.store import ReadTransaction

NAMESPACE: Final = b"control"
HEAD: Final = b"access"
KEY: Final = b"key/"
REMOVED: Final = b"removed/"
AUDIT: Final = b"audit/"
REMOVED_MS: Final = 3_600_000
AUDIT_MS: Final = 400 * 86_400_000
_STORED: Final = system_namespace(NAMESPACE)
_LAST: Final = (1 << 48) - 1


class ApiKeyTableHeader(NamedTuple):
    version: int = 0
    closed: bool = False
    keys: int = 0


def encoded(content: object) -> bytes:
    return json.dumps(content, separators=(",", ":")).encode()


def head_of(value: bytes) -> ApiKeyTableHeader:
    content = json.loads(value)
    return ApiKeyTableHeader(content["version"], content["closed"], content["keys"])


def key_of(value: bytes) -> ApiKey:
    return key_of_json(json.loads(value))


def record_of(value: bytes) -> AuditRow:
    content = json.loads(value)
    return AuditRow(*[content[name] for name in AuditRow._fields])


def audit_key(time_ms: int, number: int, node_id: int) -> bytes:
    """`number` orders the records of one node within a millisecond."""
    return AUDIT + b"%012x%012x%04x" % (_LAST - time_ms, _LAST - number, node_id)


class ApiKeyTableReader:
    """Reads the keys from a replica's state, and parses only those that have changed."""

    def __init__(self) -> None:
        self._parsed: dict[bytes, ApiKey] = {}

    def read(self, known_version: int, txn: ReadTransaction) -> ApiKeyTable | None:
        """None unless the state has a later version."""
        stored = kv.kv_get(txn, 0, _STORED, HEAD)
        head = ApiKeyTableHeader() if stored is None else head_of(stored.value)
        if head.version <= known_version:
            return None
        page = kv.kv_scan(txn, 0, _STORED, KEY, b"", limit=KEYS_MAX, max_bytes=1 << 30)
        values = [record.value for _, record in page.entries]
        self._parsed = {each: self._parsed.get(each) or key_of(each) for each in values}
        return ApiKeyTable(head.version, head.closed, tuple(self._parsed.values()))
