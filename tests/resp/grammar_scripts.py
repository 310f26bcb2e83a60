"""Random Lua scripts: commands, conversions, errors and the libraries."""

import json
from hashlib import sha1
from random import Random

import msgpack

from tests.resp import grammar, grammar_bitmaps, grammar_lists
from tests.resp.area import Area
from tests.resp.connection import Command


def _split(text: str) -> list[str]:
    return text.split()


_CALLED = [
    *[
        form
        for form in (*grammar.STRINGS, *grammar.KEYS, *grammar.SORTED_SETS)
        if not any(each in form for each in ("at_", "TTL key", "TIME", "RAND"))
    ],
    *[form for form in grammar_lists.AREA.forms if not form.startswith("B")],
    *("HSET hash member value", "HMGET hash member [member]", "HINCRBY hash member integer"),
    *("SADD set member [member]", "SMISMEMBER set member [member]", "SCARD set"),
    *[form for form in grammar_bitmaps.AREA.forms if "OVERFLOW" not in form],
    *("PFADD sketch value [value]", "PFMERGE sketch [sketch]"),
    *(
        "GEOADD places longitude latitude member",
        "GEOPOS places member",
        "GEODIST places member member",
    ),
    "GEOSEARCH places FROMMEMBER member BYRADIUS length unit ASC [WITHDIST|WITHCOORD|WITHHASH]",
    "SORT ids [BY weights|GET pattern|DESC]",
    *("PING", "ECHO value", "NOTHING", "GET", "MULTI", "WATCH key", "SCRIPT FLUSH"),
]
"""Without replies that depend on time, chance or order."""
_NUMBERS = _split(
    "0 1 -1 7 -33 127 128 -129 255 256 65535 65536 -32769 2^31 -2^31-1 2^32 2^53 2^63 -2^63 2^64"
    " 0.5 -1.9 0.1 1/3 2.5 1e15 1e17 1e-5 1e100 1767225600000 3735928559 1/0 -1/0"
)
_TEXTS = (b"", b"a", b"10", b"a b", b"-x y", b"a\r\nb\n", b"a\0b", b'"\\/\x7f\x01', "é€".encode())
_FIELDS = ("a", "name", "ok", "err", "double", "big_number", "map", "set", "[1.5]", "[3]", "[30]")
_JSON_NOISE = (*'",:[]{}\\ -.e0x\n', "\\u00e9", "\\ud83d\\ude00", "\\udc00", "nan", "true", "")
_MISTAKES = (
    "error('mine')",
    "error({err = 'MINE text'})",
    "error(redis.error_reply(ARGV[2] or 'text'))",
    "error()",
    "error('bare', 0)",
    "assert(false, 'claim')",
    "undefined = 1",
    "local _ = undefined",
    "string.len = nil",
    "local _ = {} + 1",
    "redis.call()",
    "redis.call('get', {})",
    "redis.setresp(4)",
    "local _ = ('a'):rep()",
    "table.insert(nil, 1)",
    "table.sort({1, 'a', {}})",
    "local _ = table.concat({{}})",
    "local _ = string.format('%d', 'x')",
    "local _ = math.max(1, 2, 3, 4, {})",
    "local _ = unpack()",
)
_BITS = _split("band bor bxor lshift rshift arshift rol ror tobit bnot bswap tohex")
_PATTERN_PARTS = _split(
    "a a b , . . %a %d %s %w %W [ab] [^,] [a-c%d] []] %. %b() %f[%w] %1 * * + + - - ? ( ( ) ) ()"
    " (.-) (%w+) (a*) ^ $ % ["
)
_LAYOUTS = _split("b B h H i I i3 I2 l L f d s c2 x > < !4")


def literal(text: bytes) -> str:
    signs = [chr(each) if bytes([each]).isalnum() else f"\\{each:03}" for each in text]
    return f"'{''.join(signs)}'"


def search(rng: Random) -> str:
    """A call of a function that takes a pattern."""
    text = literal("".join(rng.choices("aaabb,, 1().^", k=rng.randrange(14))).encode())
    pattern = literal("".join(rng.choices(_PATTERN_PARTS, k=rng.randrange(6))).encode())
    new = rng.choice(("'-'", "'<%0%1>'", "'%2%%'", "7", "{a = 1, b = false}", "string.upper"))
    return rng.choice(
        (
            f"string.find({text}, {pattern}, {rng.randint(-16, 16)}, {rng.choice(('nil', 1))})",
            f"({text}):find({pattern})",
            f"({text}):match({pattern}, {rng.choice(('nil', 3, -4))})",
            f"({text}):gsub({pattern}, {new}, {rng.choice(('nil', 'nil', 0, 2))})",
            f"(function() local t = {{}} for a, b in ({text}):gmatch({pattern}) do"
            " t[#t + 1] = {a, b} end return t end)()",
        )
    )


def _value(rng: Random, depth: int = 0) -> str:
    draw = rng.random() + 0.2 * depth
    if draw < 0.45:
        items = [_value(rng, depth + 1) for _ in range(rng.choice((0, 1, 2, 3, 17 * (depth == 0))))]
        names = rng.sample(_FIELDS, rng.choice((0, 0, 1, 2)))
        return f"{{{', '.join(items + [f'{name} = {_value(rng, depth + 1)}' for name in names])}}}"
    text = rng.choice((*_TEXTS, b"x" * rng.choice((31, 32, 256))))
    others = rng.choice(("true", "false", "nil", "cjson.null", "ARGV[1]", "type"))
    return rng.choice((literal(text), rng.choice(_NUMBERS), rng.choice(_NUMBERS), others))


def _document(rng: Random, depth: int = 0) -> object:
    if rng.random() + 0.25 * depth < 0.6:
        items = [_document(rng, depth + 1) for _ in range(rng.randrange(4))]
        return rng.choice((items, dict(zip(("a", "long name", "é"), items, strict=False))))
    whole = rng.choice((1, -1)) * rng.getrandbits(rng.randrange(1, 63))
    return rng.choice((None, True, False, whole, whole, whole / 64, 'a"\n😀', "x" * 40))


def _damaged(rng: Random, data: bytes, noise: bytes) -> str:
    at = rng.randrange(len(data) + 1)
    changed = data[:at] + noise + data[at + rng.choice((0, 1, 99)) :]
    return literal(rng.choice((data, changed)))


def expression(rng: Random) -> str:
    """One that calls no command."""
    numbers = ", ".join(rng.choices(_NUMBERS[:-2], k=rng.choice((1, 2, 2, 2, 3))))
    text = json.dumps(_document(rng), ensure_ascii=rng.random() < 0.5).encode()
    text_of_json = _damaged(rng, text, rng.choice(_JSON_NOISE).encode())
    packed = _damaged(rng, msgpack.packb(_document(rng)), rng.choice((b"", b"\x01", b"\xc1")))
    layout = literal("".join(rng.choices(_LAYOUTS, k=3)).encode())
    small = ", ".join(rng.choices(_NUMBERS[:17], k=3))
    return rng.choice(
        (
            _value(rng),
            f"cjson.encode({_value(rng)})",
            f"cjson.encode(cjson.decode({text_of_json}))",
            f"cmsgpack.pack(cjson.decode({text_of_json}))",
            f"cmsgpack.pack({_value(rng)}, {_value(rng)})",
            # Damage may make keys whose order differs: tables, and strings of 32 bytes.
            f"cmsgpack.pack(cmsgpack.unpack({literal(msgpack.packb(_document(rng)))}))",
            f"{{cmsgpack.unpack_limit({packed}, {rng.randrange(3)}, {rng.randrange(2)})}}",
            f"bit.{rng.choice(_BITS[:-1])}({numbers})",
            f"bit.tohex({rng.choice(_NUMBERS)}, {rng.randint(-9, 9)})",
            f"struct.pack({layout}, {small})",
            f"cmsgpack.pack(struct.unpack({layout}, struct.pack({layout}, {small})))",
            f"redis.{rng.choice(('status_reply', 'error_reply', 'sha1hex'))}({_value(rng, 2)})",
            f"(math.randomseed({rng.randint(-9, 99_999)}) or math.random(1000000))",
            f"{{{search(rng)}}}",
        )
    )


def _call(arguments) -> str:
    rng = arguments.rng
    command = arguments.command(rng.choice(_CALLED))
    given = [
        each.decode() if each.isdigit() and len(each) < 5 and rng.random() < 0.5 else literal(each)
        for each in command
    ]
    return f"redis.{rng.choice(('call', 'pcall', 'pcall'))}({', '.join(given)})"


def _program(arguments) -> bytes:
    rng = arguments.rng
    lines = [rng.choice(("", "", "", "", "", "#!lua", "#!lua flags=no-writes")), "local t = {}"]
    for _ in range(rng.randrange(5)):
        made = _call(arguments) if rng.random() < 0.6 else expression(rng)
        usual = (f"t[#t + 1] = {made}", f"t[#t + 1] = {{pcall(function() return {made} end)}}")
        rare = (
            rng.choice(_MISTAKES),
            f"t[#t + 1] = {{xpcall(function() {rng.choice(_MISTAKES)} end, type)}}",
            f"redis.setresp({rng.choice((2, 3, 3))})",
            f"t[#t + 1] = redis.call('echo', {rng.choice(_NUMBERS)})",
        )
        lines.append(rng.choice(usual if rng.random() < 0.8 else rare))
    last = rng.choice(("t", "t", "t", "{KEYS, ARGV}", "(", _call(arguments), expression(rng)))
    return "\n".join((*lines, f"return {last}")).encode()


def _adjust(command: Command) -> list[Command]:
    """Redis has one store for all databases, so a script is stored right before its use."""
    if len(command) < 2 or not command[0].upper().startswith(b"EVALSHA"):
        return [command]
    return [(b"EVAL", *command[1:]), (command[0], _sha(command[1]).encode(), *command[2:])]


def _sha(text: bytes) -> str:
    return sha1(text).hexdigest()


_ONE = _sha(b"return(1)")
AREA = Area(
    forms=(
        *["EVAL program <key> [value]"] * 4,
        "EVALSHA program <key> [value]",
        "EVAL_RO program <key> [value]",
        "EVALSHA_RO program <key>",
    ),
    words={"program": _program},
    one_partition=("EVAL",),
    adjust=_adjust,
    scripts=(
        f"SCRIPT FLUSH; EVALSHA {_ONE} 0; SCRIPT LOAD return(1); EVALSHA {_ONE.upper()} 0;"
        f" FLUSHDB; SCRIPT EXISTS x {_ONE}; SCRIPT FLUSH ASYNC; EVALSHA_RO {_ONE} 0",
        f"MULTI; SCRIPT LOAD return(1); EVALSHA {_ONE} 0; SCRIPT FLUSH; EVALSHA {_ONE} 0; EXEC",
        f"SCRIPT LOAD (; EVAL ( 0; SCRIPT EXISTS {_sha(b'(')}; SCRIPT FLUSH x; SCRIPT FLUSH a b",
        f"EVAL x -1; EVAL x 2 a; EVAL x y; EVALSHA x y; EVALSHA {_ONE} y; EVAL #!lua 0",
        f"EVAL return{{KEYS,ARGV}} 150 {' '.join(map(str, range(400)))}",
    ),
)
