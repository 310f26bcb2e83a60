"""Random commands, valid and invalid.

In a form, a word in lower case is a method of `Arguments`, and `[a|b c]` stands for up to three of
its alternatives, in any order and with repetitions. `<a>` stands for a number from 1 to 3 and that
many `a`. An `Area` adds forms and words.
"""

import platform
import re
import struct
from collections.abc import Sequence
from random import Random

from tests.resp.area import Area
from tests.resp.connection import Command, words

_EXPIRY = "EX seconds|PX millis|EXAT at_seconds|PXAT at_millis"
_RANGE = "WITHSCORES|LIMIT index index"

STRINGS = (
    "GET string",
    "STRLEN string",
    "GETRANGE string index index",
    "SET string value",
    f"SET string value [NX|XX|GET|KEEPTTL|{_EXPIRY}]",
    f"SET string integer [GET|{_EXPIRY}]",
    "SETNX string value",
    "SETEX string seconds value",
    "PSETEX string millis value",
    "GETSET string value",
    "GETDEL string",
    f"GETEX string [PERSIST|{_EXPIRY}]",
    "MGET key [key]",
    "MSET string value [string value]",
    "MSETNX string value [string value]",
    "APPEND string value",
    "SETRANGE string offset value",
    "INCR string",
    "DECR string",
    "INCRBY string integer",
    "DECRBY string integer",
    # Flo rounds everywhere as Redis does on x86.
    "INCRBYFLOAT string long_double" if platform.machine() == "x86_64" else "INCRBYFLOAT string X",
)
KEYS = (
    "DEL key [key]",
    "UNLINK key [key]",
    "EXISTS key [key]",
    "TOUCH key [key]",
    "TYPE key",
    "RENAME key key",
    "RENAMENX key key",
    "COPY key key [REPLACE]",
    "EXPIRE key seconds [NX|XX|GT|LT]",
    "PEXPIRE key millis [NX|XX|GT|LT]",
    "EXPIREAT key at_seconds [NX|XX|GT|LT]",
    "PEXPIREAT key at_millis [NX|XX|GT|LT]",
    "TTL key",
    "PTTL key",
    "EXPIRETIME key",
    "PEXPIRETIME key",
    "PERSIST key",
)
SORTED_SETS = (
    "ZADD zset score member [score member]",
    "ZADD zset [NX|XX|GT|LT|CH|INCR] score member",
    "ZADD zset [NX|XX|GT|LT|CH|INCR] score member [score member]",
    "ZINCRBY zset score member",
    "ZREM zset member [member]",
    "ZSCORE zset member",
    "ZMSCORE zset member [member]",
    "ZCARD zset",
    "ZCOUNT zset low high",
    "ZRANK zset member",
    "ZREVRANK zset member",
    "ZRANGE zset index index [REV|WITHSCORES]",
    f"ZRANGE zset index index [REV|BYSCORE|{_RANGE}]",
    f"ZRANGE zset low high BYSCORE [{_RANGE}]",
    f"ZRANGE zset high low REV BYSCORE [{_RANGE}]",
    f"ZREVRANGE zset index index [REV|BYSCORE|{_RANGE}]",
    f"ZRANGEBYSCORE zset low high [{_RANGE}]",
    f"ZREVRANGEBYSCORE zset high low [{_RANGE}]",
    f"ZRANGESTORE key zset index index [REV|{_RANGE}]",
    "ZRANGESTORE key zset low high BYSCORE [REV|LIMIT index index]",
    "ZPOPMIN zset [index]",
    "ZPOPMAX zset [index]",
    "ZREMRANGEBYSCORE zset low high",
    "ZREMRANGEBYRANK zset index index",
    "ZRANDMEMBER zset",
    "ZRANDMEMBER zset count [WITHSCORES]",
)
LEXICAL = (
    "ZADD lexical 7 member [7 member]",
    "ZLEXCOUNT lexical first last",
    f"ZRANGE lexical first last BYLEX [BYSCORE|REV|{_RANGE}]",
    "ZRANGE lexical last first BYLEX REV [LIMIT index index]",
    f"ZRANGEBYLEX lexical first last [{_RANGE}]",
    f"ZREVRANGEBYLEX lexical last first [{_RANGE}]",
    "ZRANGESTORE key lexical first last BYLEX [REV|LIMIT index index]",
    "ZREMRANGEBYLEX lexical first last",
)
CONNECTION = ("PING [value]", "ECHO value", "UNWATCH", "CLIENT GETNAME", "CLIENT SETNAME name")
DATABASE = ("KEYS glob", "DBSIZE", "RANDOMKEY")
SCANS = ("SCAN 0 [MATCH glob|COUNT count|TYPE type]", "ZSCAN zset 0 [MATCH glob|COUNT count]")

_INTEGERS = [
    b"%d" % (sign * 2**bits + more) for bits in (31, 32, 63) for sign in (1, -1) for more in (-1, 0)
]
_NO_INTEGERS = (b"", b" 1", b"1 ", b"1\n", b"9" * 30, *words("+1 01 -0 1.0 1e2 1_0 0x1 - x \u0663"))
_FLOATS = words(
    "inf -inf +inf Infinity -INFINITY .5 5. +2 1E3 1e+3 007 0.1 0.2 1e15 1e16 1e17 1e21 1e-4 1e-5"
    " 1e-7 4503599627370497 9007199254740993 9223372036854775807 1.7976931348623157e308 -1e308"
    " 5e-324 2.2250738585072014e-308 0x10 0x1.8p1 0X.8 0e999999999999 1767225600000.5"
)
_NO_FLOATS = (
    *(b"", b" ", b" 1", b"1 ", b"1\n", b"1\0"),
    *words("nan -NaN 1e400 -1e400 1e-400 1e e1 . - 1_0 1,5 0x 0x1p 0x1p99999 infi --1 \u0663"),
)
_LONG_DOUBLES = words(
    "1e4932 -1.1e4932 1e4933 1e-4940 1e-4960 -1e-18 5e-18 -0 -0.0 1e99999999999"
    " 2e-4951 1e-4951 0x1p2000 -0x1.0000000000000002p63"
)
_NO_TIMES = (b"0", b"-1", b"-100", b"%d" % -(2**63), b"%d" % 2**63, b"1.5", b"", b"soon")
_NAMES = (b"", b"a b", b"\xff\xfe", b"\r\n", *words("a ab abc b B c* [a] a-c \\ ^ \xe9 {.}a a:b:c"))
_LONG_NAMES = [b"k" * size + end for size in (399, 400, 520, 4000) for end in (b"", b"a", b"b")]
_MEMBERS = (*_NAMES, *_LONG_NAMES[:9], b"\0", b"a\0", b"a\0b", b"a\xff", b"1", b"10", b"01", b"-1")
_GLOB_PARTS = words(
    "* * * * ? ? a a b c k m 1 [a-c] [c-a] [^a] [ab] [] [^] [a-] [\\]] [ ] \\ \\* -"
)
_JUNK = (b"junk", b"a\r\nb", b"\xff", *words("NX GET LIMIT WITHSCORES MATCH COUNT REV"))
_OWN = b"own."
_YEAR_2200_S = 7_258_118_400
TIME_STEP_S = 1000
"""Relative times are distinct multiples of this, so that no reply depends on the test's speed."""


class Arguments:
    """Draws from few keys and members, so that commands meet each other's data."""

    def __init__(
        self, rng: Random, tag: bytes = b"", *, is_spread: bool = False, areas: Sequence[Area] = ()
    ) -> None:
        self.rng = rng
        self._tag = tag
        names = [each for each in _NAMES if each or not is_spread]
        self.keys = [tag + each for each in rng.sample(names, 4) + rng.sample(_LONG_NAMES, 2)]
        rng.shuffle(self.keys)
        types = [name for area in areas for name in area.types]
        self.keys_of = {
            name: [tag + each for each in words(f"{name}:1 {name}:2")] for name in types
        }
        self.keys += [key for keys in self.keys_of.values() for key in keys]
        self._words = {name: draw for area in areas for name, draw in area.words.items()}
        self.equal_scores, self.always_string = tag + b"equal", tag + b"text"
        self.members = rng.sample(_MEMBERS, 10)
        self._durations: set[int] = set()

    def command(self, form: str) -> Command:
        def choose(group: re.Match[str]) -> str:
            count = self.rng.choice((0, 0, 1, 1, 1, 2, 2, 3))
            return " ".join(self.rng.choices(group[1].split("|"), k=count))

        def repeat(group: re.Match[str]) -> str:
            count = self.rng.randint(1, 3)
            return " ".join([str(count), *[group[1]] * count])

        form = re.sub(r"<(.*?)>", repeat, re.sub(r"\[(.*?)]", choose, form))
        return tuple(self.word(each) for each in form.split())

    def garbled(self, command: Command) -> Command:
        """Arguments keep their places: none becomes a key or a short time to live."""
        place = self.rng.randint(1, len(command))
        if place == len(command):
            return (*command, min(self.keys, key=len))
        is_key = command[place] in (*self.keys, self.equal_scores, self.always_string)
        if is_key or _OWN in command[place] or command[0].upper() == b"CLIENT":
            return command[:place]
        rest = (self.rng.choice(_JUNK), *command[place + 1 :])
        return command[:place] + self.rng.choice(((), rest))

    def word(self, word: str) -> bytes:
        if word in self.keys_of:
            return self.mostly(self.rng.choice(self.keys_of[word]), self.keys)
        if word in self._words:
            return self._words[word](self)
        if word.islower():
            return getattr(self, word)()
        return self.mostly(word.encode(), words(f"{word.lower()} {word.title()}"))

    def mostly(self, usual: bytes, *rare: Sequence[bytes]) -> bytes:
        for choices in rare:
            if self.rng.random() < 0.08:
                return self.rng.choice(choices)
        return usual

    def key(self) -> bytes:
        return self.rng.choice(self.keys)

    def own(self, *names: str) -> bytes:
        """A key that only the forms of one area name."""
        return self._tag + _OWN + self.rng.choice(names).encode()

    def string(self) -> bytes:
        return self.mostly(self.rng.choice(self.keys[:3]), self.keys)

    def zset(self) -> bytes:
        return self.mostly(self.rng.choice(self.keys[4:6]), self.keys)

    def lexical(self) -> bytes:
        return self.mostly(self.equal_scores, [self.always_string])

    def name(self) -> bytes:
        return self.rng.choice(_NAMES)

    def member(self) -> bytes:
        return self.mostly(self.rng.choice(self.members), _MEMBERS)

    def value(self) -> bytes:
        binary = self.rng.randbytes(self.rng.choice((0, 1, 8, 50, 3000)))
        return self.rng.choice((binary, self.integer(), self.integer(), self.long_double()))

    def integer(self) -> bytes:
        return self.mostly(b"%d" % self.rng.randint(-9, 9), _INTEGERS, _INTEGERS, _NO_INTEGERS)

    def index(self) -> bytes:
        return self.mostly(self.count(), _INTEGERS, [b"0"], [b"-1"])

    def count(self) -> bytes:
        reach = self.rng.choice((2, 2, 8, 160))
        return self.mostly(b"%d" % self.rng.randint(-reach, 2 * reach), _NO_INTEGERS)

    def offset(self) -> bytes:
        return self.mostly(self.count(), [b"0", b"5000"])

    def score(self) -> bytes:
        rng = self.rng
        any_double = struct.unpack("d", rng.randbytes(8))[0]
        decimal = rng.randint(-99_999, 99_999) / 10 ** rng.randrange(9)
        drawn = words(f"{any_double} {decimal}")
        return self.mostly(b"%d" % rng.randint(-3, 3), _FLOATS, _FLOATS[:2], drawn, _NO_FLOATS)

    def long_double(self) -> bytes:
        digits = self.rng.randrange(1, 25)
        decimal = b"%de-%d" % (self.rng.randint(-(10**digits), 10**digits), digits // 2)
        return self.mostly(self.rng.choice((decimal, self.score())), _LONG_DOUBLES, _FLOATS)

    def low(self) -> bytes:
        return self.rng.choice((b"-inf", self.score(), b"(" + self.score()))

    def high(self) -> bytes:
        return self.rng.choice((b"+inf", self.score(), b"(" + self.score()))

    def first(self) -> bytes:
        return self._lexical_bound(b"-")

    def last(self) -> bytes:
        return self._lexical_bound(b"+")

    def _lexical_bound(self, end: bytes) -> bytes:
        usual = self.rng.choice((end, b"[" + self.member(), b"(" + self.member()))
        return self.mostly(usual, (b"", *words("+ - +a -a a ( [")))

    def glob(self) -> bytes:
        start = self.mostly(b"", self.keys, [self.key()[:3]], [b"*"])
        return start + b"".join(self.rng.choices(_GLOB_PARTS, k=self.rng.randrange(5)))

    def type(self) -> bytes:
        return self.rng.choice(words("string zset ZSET hash set list stream nothing"))

    def _duration_s(self) -> int:
        while (steps := self.rng.randrange(1, 100_000)) in self._durations:
            pass
        self._durations.add(steps)
        return steps * TIME_STEP_S

    def seconds(self) -> bytes:
        overflowing = (b"%d" % (2**63 // 1000), b"%d" % (2**63 - 1))
        return self.mostly(b"%d" % self._duration_s(), _NO_TIMES, overflowing)

    def millis(self) -> bytes:
        return self.mostly(b"%d000" % self._duration_s(), _NO_TIMES, [b"%d" % (2**63 - 1)])

    def at_seconds(self) -> bytes:
        usual = b"%d" % (_YEAR_2200_S + self.rng.randrange(3))
        return self.mostly(usual, _NO_TIMES, (b"1", b"%d" % (2**63 // 1000 + 1)))

    def at_millis(self) -> bytes:
        usual = b"%d" % (_YEAR_2200_S * 1000 + self.rng.choice((0, 1, 499, 500, 999, 1000)))
        return self.mostly(usual, _NO_TIMES, [b"1"])
