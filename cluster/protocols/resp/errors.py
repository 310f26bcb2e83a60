"""Errors of the protocol handler. Their first word is chosen for what clients do with it."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.gate.refusals import (
    NO_KEY,
    ROOT_IN_CLEAR,
    TOO_MANY_WRONG_KEYS,
    WRONG_KEY,
    is_over_limit,
)
from cluster.primitives.redis.replies import error, shown
from flo.wire.phrases import NOT_RUN, OUTCOME_UNKNOWN, UNSUPPORTED
from flo.wire.status import Ran, Reason, Status

if TYPE_CHECKING:
    from cluster.primitives.redis.command import Words
    from flo.wire.status import Refusal

NO_AUTH: Final = (
    "NOAUTH Authentication required. Use an API key as the client's password: create one with "
    "`flo key create`. Sentinel clients need it twice: also in sentinel_kwargs or "
    "sentinelPassword"
)
_SHOWN_BYTES: Final = 128
_INSTEAD: Final = {
    "use EVAL": "FUNCTION FCALL FCALL_RO MODULE",
    (
        "scripts are limited to 1 to 30 s of CPU time, depending on their data, and cannot be "
        "debugged"
    ): "SCRIPT|KILL SCRIPT|DEBUG",
    "read the values, and compute this in the client": "LCS",
    "a stream's last ID can only increase. Use XADD with that ID, then XDEL": "XSETID",
    "every write is on disk before its reply": "SAVE BGSAVE BGREWRITEAOF LASTSAVE WAITAOF",
    "replication is automatic; connect to any node as to a standalone Redis server": (
        "REPLICAOF SLAVEOF FAILOVER PSYNC SYNC REPLCONF CLUSTER ASKING READONLY READWRITE"
    ),
    "failover is automatic. To move clients off a node, use flo cluster drain": (
        "SENTINEL|FAILOVER SENTINEL|SIMULATE-FAILURE SENTINEL|IS-MASTER-DOWN-BY-ADDR"
    ),
    "the nodes are the sentinels, and their only setting is [redis] master_name in flo.toml": (
        "SENTINEL|MONITOR SENTINEL|REMOVE SENTINEL|RESET SENTINEL|SET SENTINEL|CONFIG"
        " SENTINEL|FLUSHCONFIG SENTINEL|DEBUG SENTINEL|INFO-CACHE SENTINEL|PENDING-SCRIPTS"
    ),
    "use flo cluster status": "MONITOR SLOWLOG LATENCY DEBUG OBJECT MEMORY LOLWUT",
    "send the node SIGTERM": "SHUTDOWN",
    "create API keys with flo key create, and send one with AUTH": "ACL",
    "copy keys with flo import redis, or with flo export and flo import": (
        "DUMP RESTORE RESTORE-ASKING MIGRATE MOVE SWAPDB"
    ),
    "use GETRANGE": "SUBSTR",
    "use COMMAND GETKEYS": "COMMAND|GETKEYSANDFLAGS",
    "read the value with GET": "PFDEBUG PFSELFTEST",
    "use a sorted set": "TS.",
    "use the JSON documents of Flo's own client": "JSON.",
    "keep an index in a sorted set": "FT.",
    "settings are in flo.toml": "CONFIG|RESETSTAT CONFIG|REWRITE",
    "turn client-side caching off": (
        "CLIENT|TRACKING CLIENT|TRACKINGINFO CLIENT|CACHING CLIENT|GETREDIR"
    ),
    "use CLIENT KILL": "CLIENT|PAUSE CLIENT|UNPAUSE CLIENT|UNBLOCK",
}
"""What to do instead, for the commands of Redis that are not served; with a dot, for a module's."""
_REMEDIES: Final = {name: text for text, names in _INSTEAD.items() for name in names.split()}


def not_served(words: Words) -> str | None:
    """The error for a command that Redis knows."""
    for name in (shown(b"|".join(words[:2]).upper()), shown(words[0].upper())):
        remedy = _REMEDIES.get(name)
        if remedy is None and "|" not in name:
            remedy = _REMEDIES.get(name[: name.find(".") + 1])
        if remedy is not None:
            return f"ERR '{name.replace('|', ' ')}' {UNSUPPORTED} {remedy}"
    return None


def unknown(words: Words) -> str:
    """In the words of Redis, which clients look for."""
    args = b""
    for word in words[1:]:
        if len(args) >= _SHOWN_BYTES:
            break
        args += b"'" + word[: _SHOWN_BYTES - len(args)].partition(b"\x00")[0] + b"' "
    quoted = args.decode("utf-8", "surrogateescape")
    return f"ERR unknown command '{shown(words[0])}', with args beginning with: {quoted}"


def will_pass(refusal: Refusal) -> bool:
    """Whether the cause is a missing leader or overload."""
    is_busy = refusal.status in (Status.UNAVAILABLE, Status.OVERLOADED)
    return is_busy and refusal.reason != Reason.WRITES_STOPPED


def refused(refusal: Refusal, *, may_repeat: bool) -> bytes:
    """After LOADING, redis-py sends its whole pipeline again: `may_repeat` allows that."""
    if refusal is NO_KEY:
        return error(NO_AUTH)
    if refusal is WRONG_KEY or refusal is ROOT_IN_CLEAR or refusal is TOO_MANY_WRONG_KEYS:
        return error(f"WRONGPASS {refusal.message}")
    if refusal.status == Status.UNAUTHORIZED:
        return error(f"NOPERM {refusal.message}")
    if refusal.ran != Ran.NO:
        return error(f"ERR {OUTCOME_UNKNOWN} it may have been applied: {refusal.message}")
    word = "MISCONF" if refusal.reason == Reason.WRITES_STOPPED else "ERR"
    if is_over_limit(refusal):
        word = "OOM"
    if will_pass(refusal):
        word = "LOADING" if may_repeat else "TRYAGAIN"
    return error(f"{word} {NOT_RUN} {refusal.message}")
