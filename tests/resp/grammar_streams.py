"""Streams and their groups. Ids are explicit, as the two servers' clocks differ."""

from tests.resp.area import Area, header
from tests.resp.connection import Command, Reply, words

_LAST = 2**64 - 1
_ODD_IDS = (b"", b" 3", b"3- 1", *words(f"0 0-0 +2 007-01 7-{_LAST} 7--01 2--0 - + ( $ >"))
_NO_IDS = (b"1" * 128, *words(f"x 1- -1 1-2-3 1--1 1.5 {_LAST + 1} 1-{_LAST + 1}"))
_TRIM = "MAXLEN length|MAXLEN = length|MINID id|MINID = id|LIMIT length"
_READ = "COUNT count|BLOCK patience"
_CLAIM = "IDLE idle|TIME 5000|RETRYCOUNT count|FORCE|FORCE|JUSTID|LASTID id"
FORMS = (
    *("XADD stream new_id member value [member value]",) * 3,
    f"XADD stream [NOMKSTREAM|{_TRIM}] new_id member value",
    f"XTRIM stream [{_TRIM}]",
    "XTRIM stream MAXLEN length",
    *("XDEL stream id [id] [id]",) * 2,
    "XLEN stream",
    "XRANGE stream lowest_id highest_id [COUNT count]",
    "XREVRANGE stream highest_id lowest_id [COUNT count]",
    f"XREAD [{_READ}] STREAMS stream after",
    f"XREAD [{_READ}|NOACK|GROUP group consumer] STREAMS stream stream after after",
    *(f"XREADGROUP GROUP group consumer [{_READ}|NOACK] STREAMS stream unread",) * 2,
    "XREADGROUP [COUNT count] GROUP group consumer STREAMS stream stream unread unread",
    "XGROUP CREATE stream group after [MKSTREAM|ENTRIESREAD count]",
    "XGROUP SETID stream group after [ENTRIESREAD count]",
    "XGROUP DESTROY stream group",
    "XGROUP CREATECONSUMER stream group consumer",
    "XGROUP DELCONSUMER stream group consumer",
    "XACK stream group id [id]",
    "XPENDING stream group",
    "XPENDING stream group lowest_id highest_id count [consumer]",
    "XPENDING stream group IDLE min_idle lowest_id highest_id count [consumer]",
    f"XCLAIM stream group consumer min_idle id [id] [{_CLAIM}]",
    "XAUTOCLAIM stream group consumer min_idle lowest_id [COUNT count|JUSTID]",
    "XINFO STREAM stream [FULL|FULL COUNT count]",
    "XINFO GROUPS stream",
    "XINFO CONSUMERS stream group",
)
_SUBCOMMANDS = {form.split()[1].encode() for form in FORMS if form.startswith(("XGROUP", "XINFO"))}
_OWN = words("radix-tree-keys radix-tree-nodes entries-read lag")
"""Fields of XINFO whose values differ: see docs/reference/limits/compatibility.md."""


def _id(each) -> bytes:
    ms, sequence = each.rng.randint(1, 6), each.rng.randrange(3)
    return each.mostly(b"%d-%d" % (ms, sequence), [b"%d" % ms], _ODD_IDS, _NO_IDS)


def _new_id(each) -> bytes:
    return each.rng.choice((_id(each), b"%d-*" % each.rng.randint(0, 6), b"6-*"))


def _bound(each, end: bytes) -> bytes:
    usual = each.rng.choice((end, end, _id(each), b"(" + _id(each)))
    return each.mostly(usual, words(f"{_LAST} ({_LAST} ({_LAST}-{_LAST} (0-0"))


def fill(arguments) -> list[Command]:
    key, rng = arguments.word("stream"), arguments.rng
    ids = [b"%d-%d" % (ms, sequence) for ms in range(1, 6) for sequence in range(3)]
    commands = [(b"DEL", key), *((b"XADD", key, of, b"n", of) for of in ids if rng.random() < 0.7)]
    for group in words("g h"):
        commands.append((b"XGROUP", b"CREATE", key, group, b"0", b"MKSTREAM"))
        for consumer in words("a b"):
            read = (b"XREADGROUP", b"GROUP", group, consumer, b"COUNT", b"%d" % rng.randint(1, 4))
            commands.append((*read, b"STREAMS", key, b">"))
    if rng.random() < 0.5:
        commands.append((b"XDEL", key, *rng.sample(ids, rng.randint(1, 6))))
    return commands


def adjust(command: Command) -> list[Command]:
    """Leaves out what a garbled command must not do: wait for ever, or use what Flo refuses."""
    upper = [word.upper() for word in command]
    if upper[0] in (b"XINFO", b"XGROUP") and not _SUBCOMMANDS.intersection(upper[1:2]):
        return [command[:1]]  # The error would name HELP, which Flo does not serve.
    if upper[0] in (b"XREAD", b"XREADGROUP"):
        waits = [command[at + 1] for at, word in enumerate(upper[:-1]) if word == b"BLOCK"]
        if any(each.isdigit() and each != b"1" for each in waits):
            return [command[:2]]
    is_refused = upper[0] == b"XADD" and b"*" in command
    is_refused |= upper[:2] == [b"XGROUP", b"SETID"] and b"+" in command
    places = {b"XGROUP": (3, 4), b"XREADGROUP": range(2, 11), b"XCLAIM": (3,), b"XAUTOCLAIM": (3,)}
    names = [command[at] for at in places.get(upper[0], ()) if at < len(command)]
    is_refused |= any(not name or b"\0" in name for name in names)
    return [command[:2] if is_refused else command]


def _hours(reply: Reply) -> int:
    """Times of the two servers differ by a little."""
    return round(int(reply.text) / 3_600_000) if int(reply.text) < 10**10 else -1


def _pending(_command: Command, reply: Reply) -> object:
    if not reply.items or reply.items[0].kind != b"*":
        return reply.raw
    return [(*each.items[:2], _hours(each.items[2]), each.items[3]) for each in reply.items]


def _info(command: Command, reply: Reply, name: bytes = b"") -> object:
    if name in _OWN:
        return None
    if reply.kind == b":" and name in (b"idle", b"seen-time"):
        return _hours(reply)
    if name == b"pending" and reply.kind == b"*":
        return [(*each.items[:-2], _hours(each.items[-2]), each.items[-1]) for each in reply.items]
    if not reply.items or name.endswith((b"entry", b"entries")):
        return reply.raw
    names = [b"", *reply.texts]
    return header(reply), [_info(command, each, names[at]) for at, each in enumerate(reply.items)]


AREA = Area(
    forms=FORMS,
    types=("stream",),
    words={
        "id": _id,
        "new_id": _new_id,
        "lowest_id": lambda each: _bound(each, b"-"),
        "highest_id": lambda each: _bound(each, b"+"),
        "after": lambda each: each.rng.choice((b"0", b"$", _id(each))),
        "unread": lambda each: each.rng.choice((b">", b">", b"0", _id(each))),
        "length": lambda each: each.mostly(b"%d" % each.rng.randrange(14), words("-1 x")),
        "patience": lambda each: each.mostly(b"1", words("-1 1.5")),
        "group": lambda each: each.mostly(each.rng.choice(words("g h")), [b"\xff other"]),
        "consumer": lambda each: each.rng.choice((b"a", b"b", b"ab", b"\xfe")),
        "idle": lambda each: each.mostly(b"7200000", words("0 -5 x 9223372036854775807")),
        "min_idle": lambda each: each.mostly(b"0", [b"3600000"], [b"3600000"], words("-1 x")),
    },
    one_partition=("XREAD",),
    fill=fill,
    adjust=adjust,
    contents=("XINFO STREAM key FULL COUNT 0",),
    normalisers={b"XPENDING": _pending, b"XINFO": _info},
    scripts=(
        "XADD a 1 f v; XADD a 2 f v; XDEL a 1 7; XRANGE a - +; DEL a",
        "XADD a 1 f v; XADD a 2 f v; XDEL a 2; XADD a 2 f v; XREAD STREAMS a 1; XADD a 2-* f v",
        "; ".join(f"XADD a {n} f v" for n in range(1, 451))
        + "; XDEL a 50 101 102 250 450; XTRIM a MAXLEN ~ 347; XTRIM a MAXLEN ~ 346;"
        " XTRIM a MAXLEN ~ 0 LIMIT 97; XTRIM a MAXLEN ~ 0 LIMIT 98; XTRIM a MAXLEN 170",
        "; ".join(f"XADD a {n} f v" for n in range(1, 301)) + "; XTRIM a MAXLEN 7",
        "MULTI; XREAD BLOCK 0 STREAMS a $; XGROUP CREATE a g $ MKSTREAM;"
        " XREADGROUP GROUP g c BLOCK 0 STREAMS a >; EXEC; TYPE a; OBJECT ENCODING a",
        "XADD a 1-1 f v f w; XADD a MAXLEN ~ 1 2-* f v; XTRIM a MINID ~ 2; XTRIM a MAXLEN ~ 0",
        f"XADD a 5-{_LAST} f v; XTRIM a MAXLEN 0; XADD a 5-1 f v; XADD a 6 f v",
        "; ".join(f"XADD a MAXLEN ~ 120 {n} f v" for n in range(1, 451))
        + "; XLEN a; XTRIM a MAXLEN ~ 0 LIMIT 99; XTRIM a MINID ~ 420; XTRIM a MINID ~ 460",
    ),
)
