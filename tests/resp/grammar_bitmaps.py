"""Commands on the bits of strings in the random comparison."""

from tests.resp.area import Area
from tests.resp.connection import Command, words
from tests.resp.grammar import Arguments

_UNIT = "[BIT|BYTE]"
_GET = "GET field place"
_CHANGE = "SET field place operand|INCRBY field place operand"
_NO_OFFSETS = (b"", *words(f"-1 {2**32} {2**63} 1.5 01 #1 #-1 # #x"))
_NO_FIELDS = (b"", *words("u64 i65 u0 i0 i-1 u i 8 x8 u08 U8 I8"))


def _offset(arguments: Arguments) -> bytes:
    reach = arguments.rng.choice((8, 40, 40, 400, 30_000))
    return arguments.mostly(b"%d" % arguments.rng.randrange(reach), _NO_OFFSETS)


def _field(arguments: Arguments) -> bytes:
    rng = arguments.rng
    usual = rng.choice((b"i%d", b"u%d")) % rng.choice((1, 4, 8, 16, 63, rng.randint(1, 63)))
    return arguments.mostly(usual, [b"i64"], _NO_FIELDS)


def _operand(arguments: Arguments) -> bytes:
    """Redis overflows for numbers nearer to -2^63."""
    rng = arguments.rng
    reach = 2 ** rng.choice((1, 4, 8, 16, 62))
    return arguments.mostly(b"%d" % rng.randint(-reach, reach), words(f"{2**63 - 1} {2**63} x"))


def _adjust(command: Command) -> list[Command]:
    """A BITFIELD whose changes all fail may lengthen its key, which Redis hides from WATCH."""
    fails = b"FAIL" in [word.upper() for word in command]
    return [command, (b"STRLEN", command[1])] if fails else [command]


def _fill(arguments: Arguments) -> list[Command]:
    rng = arguments.rng
    parts = [b"\0" * 9, b"\xff" * 9, b"\xff", b"\0", rng.randbytes(3)]
    values = [b"".join(rng.choices(parts, k=rng.randrange(5))) for _ in range(2)]
    return [(b"SET", *pair) for pair in zip(arguments.keys_of["bits"], values, strict=True)]


AREA = Area(
    forms=(
        "SETBIT bits bit_offset bit",
        "GETBIT bits bit_offset",
        "BITCOUNT bits",
        f"BITCOUNT bits index index {_UNIT}",
        "BITPOS bits bit [index]",
        f"BITPOS bits bit index index {_UNIT}",
        *(f"BITOP {each} bits bits [bits]" for each in ("AND", "OR", "XOR", "NOT")),
        f"BITFIELD bits [{_GET}|{_CHANGE}]",
        f"BITFIELD bits OVERFLOW SAT [{_CHANGE}] [{_GET}|{_CHANGE}|OVERFLOW WRAP]",
        f"BITFIELD bits OVERFLOW FAIL [{_CHANGE}] [{_GET}|{_CHANGE}|OVERFLOW SAT]",
        f"BITFIELD_RO bits [{_GET}|{_GET}|{_GET}|{_CHANGE}]",
    ),
    types=("bits",),
    words={
        "bit": lambda each: each.mostly(each.rng.choice((b"0", b"1")), words("2 -1 x 01")),
        "bit_offset": _offset,
        "field": _field,
        "place": lambda each: each.rng.choice((_offset(each), b"#%d" % each.rng.randrange(5))),
        "operand": _operand,
    },
    one_partition=("BITOP",),
    fill=_fill,
    adjust=_adjust,
    scripts=(
        "SET b a EX 1000; SETBIT b 9 1; BITFIELD b SET u8 8 3; TTL b; BITOP NOT b b; TTL b",
        "SET b a; WATCH b; SETBIT b 1 1; BITFIELD b INCRBY u8 0 0 GET u8 99; MULTI; EXEC",
        "SET b a; WATCH b; SETBIT b 8 0; MULTI; EXEC; BITOP AND b no; EXISTS b",
        f"GETBIT b {2**32 - 1}; BITFIELD b GET i64 {2**32 - 1}; BITFIELD b; EXISTS b",
        f"BITFIELD b SET i64 0 {-(2**63)} OVERFLOW SAT INCRBY i64 0 -1 OVERFLOW WRAP INCRBY i64 0"
        f" -1 OVERFLOW FAIL INCRBY i64 0 1 SET u63 0 -1 OVERFLOW SAT SET u63 0 -1 GET u63 0",
        "SETBIT b 1200000 1; BITPOS b 1; BITPOS b 1 3 -2 BIT; BITCOUNT b 5 1200000 BIT;"
        " BITOP NOT c b; BITPOS c 0; BITPOS c 0 1 -2; BITCOUNT c 3 -3 BIT; BITPOS c 0 150001",
    ),
)
