"""Commands on streams."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.levels import SCRIPTS
from cluster.primitives.redis.command import NO_KEYS, Command
from cluster.primitives.redis.streams import claims, groups, info, reads, records

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.primitives.redis.command import Words
    from cluster.primitives.redis.database import Database


def _row(
    usage: str, arity: int, flags: str, run: Callable[[Database, Words], bytes], summary: str
) -> Command:
    at = 2 if "|" in usage.partition(" ")[0] else 1
    return Command(usage, arity, flags, run, summary, keys=(at, at, 1), level=SCRIPTS)


def _read(
    usage: str, arity: int, flags: str, run: Callable[[Database, Words], bytes], summary: str
) -> Command:
    row = Command(usage, arity, flags, run, summary, keys=NO_KEYS, level=SCRIPTS)
    row.find_keys, row.blocks = reads.keys_of, reads.blocks if "blocking" in flags else None
    return row


_TRIM: Final = "MAXLEN|MINID [=|~] threshold [LIMIT count]"
_STREAMS: Final = "STREAMS key [key ...] id [id ...]"
_READ: Final = "[COUNT count] [BLOCK milliseconds]"
_XADD: Final = f"XADD key [NOMKSTREAM] [{_TRIM}] *|id field value [field value ...]"
_XREVRANGE: Final = "XREVRANGE key end start [COUNT count]"
_XREAD: Final = f"XREAD {_READ} {_STREAMS}"
_XREADGROUP: Final = f"XREADGROUP GROUP group consumer {_READ} [NOACK] {_STREAMS}"
_XPENDING: Final = "XPENDING key group [[IDLE milliseconds] start end count [consumer]]"
_XCLAIM: Final = (
    "XCLAIM key group consumer min-idle-time id [id ...] [IDLE ms] [TIME unix-ms]"
    " [RETRYCOUNT count] [FORCE] [JUSTID] [LASTID id]"
)
_XAUTOCLAIM: Final = "XAUTOCLAIM key group consumer min-idle-time start [COUNT count] [JUSTID]"
_CREATE: Final = "XGROUP|CREATE key group id|$ [MKSTREAM] [ENTRIESREAD count]"
_SETID: Final = "XGROUP|SETID key group id|$ [ENTRIESREAD count]"
_JOIN: Final = "XGROUP|CREATECONSUMER key group consumer"
_LEAVE: Final = "XGROUP|DELCONSUMER key group consumer"
_INFO: Final = "XINFO|STREAM key [FULL [COUNT count]]"

STREAM_COMMANDS: Final = [
    _row(_XADD, -5, "write", records.xadd, "Appends an entry."),
    _row(f"XTRIM key {_TRIM}", -4, "write", records.xtrim, "Removes the oldest entries."),
    _row("XDEL key id [id ...]", -3, "write", records.xdel, "Removes entries by id."),
    _row("XLEN key", 2, "readonly", records.xlen, "Counts the entries."),
    _row("XRANGE key start end [COUNT count]", -4, "readonly", records.xrange, "Lists entries."),
    _row(_XREVRANGE, -4, "readonly", records.xrange, "Lists entries, the newest first."),
    _read(_XREAD, -4, "readonly blocking", reads.xread, "Returns or awaits later entries."),
    _read(_XREADGROUP, -7, "write blocking", reads.xreadgroup, "Delivers entries to a consumer."),
    _row("XACK key group id [id ...]", -4, "write", groups.xack, "Acknowledges entries."),
    _row(_XPENDING, -3, "readonly", groups.xpending, "Lists unacknowledged entries."),
    _row(_XCLAIM, -6, "write", claims.xclaim, "Takes over pending entries."),
    _row(_XAUTOCLAIM, -6, "write", claims.xautoclaim, "Finds idle entries, and takes them over."),
    _row(_CREATE, -5, "write", groups.create, "Creates a group."),
    _row(_SETID, -5, "write", groups.set_id, "Moves the position of a group."),
    _row("XGROUP|DESTROY key group", 4, "write", groups.destroy, "Deletes a group."),
    _row(_JOIN, 5, "write", groups.create_consumer, "Creates a consumer."),
    _row(_LEAVE, 5, "write", groups.delete_consumer, "Deletes a consumer and what it has pending."),
    _row(_INFO, -3, "readonly", info.stream_info, "Describes a stream."),
    _row("XINFO|GROUPS key", 3, "readonly", info.groups_info, "Lists the groups."),
    _row("XINFO|CONSUMERS key group", 4, "readonly", info.consumers_info, "Lists the consumers."),
]
STREAM_INTERNALS: Final = [
    _read(
        f"FLO.XREAD {_READ} {_STREAMS}",
        -4,
        "readonly",
        reads.resolve,
        "Internal: resolves $ to stream IDs.",
    )
]
