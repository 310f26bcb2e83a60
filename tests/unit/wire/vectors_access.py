"""What `own_access.jsonl` says in our own types."""

from flo.wire import Done
from flo.wire.messages import access

_CHANGED = access.AccessKeysChanged(True, (3,))
_KEY = access.AccessKeyRow(b"web", access.WRITE, b"shop", 99, "(secret)", 200, 150)
_RECORD = access.AuditRow(99, "ops", "10.0.0.7", "http", 2, "queue.purge", "shop", "mail", "")

EXAMPLES = {
    "auth": (access.Auth(b"flo_abc"), Done()),
    "key.create": (
        access.AccessKeyCreate(b"web", bytes(range(32)), 2, b"shop", 500, True),
        _CHANGED,
    ),
    "key.remove": (access.AccessKeyRemove(b"web"), _CHANGED),
    "key.require": (access.SetAuthRequired(True), _CHANGED),
    "key.list": (access.AccessKeyList(b"a", 10), access.AccessKeyPage((_KEY,), True, True)),
    "audit.read": (access.AuditRead(b"0f", 10), access.AuditPage((_RECORD,), b"1f")),
}
