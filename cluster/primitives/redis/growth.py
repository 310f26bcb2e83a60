"""Which Redis commands grow the data; see `cluster.primitives.growth`."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any, Final

from cluster.primitives.redis.replies import error
from cluster.primitives.redis.table import COMMANDS, look_up
from cluster.state.commands import OVER_LIMIT
from flo.wire.phrases import NOT_RUN

if TYPE_CHECKING:
    from collections.abc import Sequence

    from cluster.primitives.redis.command import Words

NONE: Final = 0
"""Takes, acknowledges, deletes, moves or configures."""
WORK: Final = 1
"""Adds what consumers need to finish accepted work: leases, progress and results."""
DATA: Final = 2
"""Adds new data or new work."""

LEASE_BYTES_MAX: Final = 256


def _names(text: str) -> frozenset[str]:
    return frozenset(text.split())


TAKES: Final = _names(
    "blmove blmpop blpop brpop brpoplpush bzmpop bzpopmax bzpopmin lmove lmpop lpop lrem rpop"
    " rpoplpush smove spop srem xack xautoclaim xclaim xreadgroup zmpop zpopmax zpopmin zrem"
)
"""See `is_consuming`. Producers use deletes and trims too."""
_MOVES: Final = _names("blmove brpoplpush lmove rpoplpush smove")
_DELETES_BY_NAME: Final = _names("del hdel srem unlink xack xdel zrem")
PUSHES: Final = _names("linsert lpush lpushx rpush rpushx xadd")
ADDING: Final = PUSHES | _names(
    "append bitfield bitop copy decr decrby geoadd geosearchstore getset hincrby hincrbyfloat"
    " hmset hset hsetnx incr incrby incrbyfloat lset mset msetnx pfadd pfmerge psetex sadd"
    " sdiffstore set setbit setex setnx setrange sinterstore sunionstore zadd zdiffstore zincrby"
    " zinterstore zrangestore zunionstore"
)
STORING: Final = frozenset(("georadius", "georadiusbymember", "sort"))
"""Reads, unless they have the option STORE."""
NOT_ADDING: Final = TAKES | _names(
    "del eval evalsha expire expireat flo.script flo.setevents flushdb getdel getex hdel ltrim"
    " persist pexpire pexpireat rename renamenx script|flush script|load unlink xdel"
    " xgroup|create xgroup|createconsumer xgroup|delconsumer xgroup|destroy xgroup|setid xtrim"
    " zremrangebylex zremrangebyrank zremrangebyscore"
)

_OF_WORKERS: Final = re.compile(
    rb"_kombu\.binding|\.pidbox|celery-task(set)?-meta-|:stalled(-check)?$|^rq:worker"
    rb"|:__heartbeats__$|unacked(_index)?$"
)
"""Keys that the workers of Celery, BullMQ, RQ and Dramatiq write apart from a take."""


def reply_of(refusal: Sequence[Any]) -> bytes:
    """The error for one command that the disks or a limit have no space for."""
    word = "OOM" if refusal[0] == OVER_LIMIT else "MISCONF"
    return error(f"{word} {NOT_RUN} {refusal[1].decode()}")


def name_of(words: Words) -> str:
    """Empty for a read or an unknown command."""
    row = look_up(COMMANDS, words)
    return row.name if row is not None and row.is_write and row.takes(len(words)) else ""


def growth_of(words: Words) -> int:
    """Of one command. A script is judged by its effects."""
    name = name_of(words)
    if not name or name in NOT_ADDING:
        return NONE
    if name in STORING:
        return DATA if _has_option(words[2:], (b"store", b"storedist")) else NONE
    if name == "bitfield" and not _has_option(words[2:], (b"set", b"incrby")):
        return NONE
    return WORK if _is_lock(name, words) or _OF_WORKERS.search(words[1]) else DATA


def growth_of_all(commands: Sequence[Words]) -> int:
    """Of a transaction, or of the effects of a script."""
    if _records_unacked(commands):
        return NONE
    growth = max([NONE, *[growth_of(words) for words in commands]])
    return WORK if growth == DATA and is_consuming(commands) else growth


def is_consuming(commands: Sequence[Words]) -> bool:
    """Whether they take from a key to which they do not add. BullMQ may refill all such keys when
    it ends one job and takes the next, but then it also deletes the job's lock."""
    sources: list[Sequence[bytes]] = []
    refilled: set[bytes] = set()
    unlocks = False
    for words in commands:
        name = name_of(words)
        if name in _MOVES:
            sources.append(words[1:2])
            refilled.add(words[2])
        elif name in TAKES and (row := look_up(COMMANDS, words)) is not None:
            sources.append(row.keys_in(words))
        elif name in ADDING:
            refilled.add(words[1])
        elif name == "del" and words[1].endswith(b":lock"):
            unlocks = True
    return any(unlocks or refilled.isdisjoint(keys) for keys in sources)


def named_deletes(commands: Sequence[Words]) -> int:
    """About the number of keys and elements that they delete by name."""
    return sum([len(words) - 1 for words in commands if name_of(words) in _DELETES_BY_NAME])


def has_any(commands: Sequence[Words], names: frozenset[str]) -> bool:
    return any(name_of(words) in names for words in commands)


def _records_unacked(commands: Sequence[Words]) -> bool:
    """Celery records a message this way after it has popped it: a refusal would lose it."""
    if len(commands) != 2 or len(commands[0]) != 4 or len(commands[1]) != 4:
        return False
    index, message = commands[0], commands[1]
    if name_of(index) != "zadd" or name_of(message) != "hset" or index[3] != message[2]:
        return False
    return message[1].endswith(b"unacked") and index[1] == message[1] + b"_index"


def _is_lock(name: str, words: Words) -> bool:
    if name != "set" or len(words[2]) > LEASE_BYTES_MAX:
        return False
    is_exclusive = words[1].endswith(b":lock") or _has_option(words[3:], (b"nx", b"xx"))
    return is_exclusive and _has_option(words[3:], (b"ex", b"px"))


def _has_option(words: Words, options: Words) -> bool:
    return any(word.lower() in options for word in words)
