"""Random sequences of commands on two connections."""

from collections.abc import Sequence
from random import Random
from typing import NamedTuple

from tests.resp import grammar
from tests.resp.areas import AREAS
from tests.resp.connection import Command, words

DATABASES = (0, 1, 15)
_BLOCKS = 120
_GROUPS = (grammar.STRINGS, grammar.KEYS, grammar.SORTED_SETS, grammar.LEXICAL)
_ONE_PARTITION = ("MSETNX", "RENAME", "COPY", "ZRANGESTORE")
_ONE_PARTITION += tuple(start for area in AREAS for start in area.one_partition)
_AREA_OF = {form: area for area in AREAS for form in area.forms}


class Step(NamedTuple):
    connection: int
    command: Command
    is_pipelined: bool = False
    """The next command of this connection is sent without waiting for the reply."""
    muted: tuple[Command, ...] = ()
    """Commands sent before it, which get no reply because of `CLIENT REPLY`."""


class Scenario:
    """The steps of a seed. In a spread namespace, what needs one partition gets tagged keys."""

    def __init__(self, seed: int, protocol: int, *, is_spread: bool) -> None:
        self._rng = rng = Random(f"{seed} {protocol} {is_spread}")
        self._protocol = protocol
        self._is_spread = is_spread
        self._any = grammar.Arguments(rng, is_spread=is_spread, areas=AREAS)
        self._together = grammar.Arguments(rng, b"{t}", areas=AREAS) if is_spread else self._any
        # Each seed stresses other groups.
        groups = [*_GROUPS, *(area.forms for area in AREAS)]
        self._forms = [form for group in groups for form in group * rng.choice((1, 1, 8))]
        self._forms += grammar.CONNECTION + (() if is_spread else grammar.DATABASE)
        self._pipelining = rng.choice((0.3, 0.9, 0.97))
        self._connection = 0
        self.steps: list[Step] = []
        blocks = {
            self._plain: 60,
            self._fill: 6,
            self._fill_area: 2 * len(AREAS),
            self._scan: 8,
            self._transaction: 6,
            self._watch: 12,
            self._mute: 1,
            self._misplace: 1,
            self._change_database: 0 if is_spread else 2,
        }
        for area in AREAS:
            self._add(*area.fill(self._together))
        for block in [self._fill, *rng.choices(list(blocks), list(blocks.values()), k=_BLOCKS)]:
            if rng.random() < 0.1:
                self._connection ^= 1
            block()

    def _add(self, *commands: Command, muted: tuple[Command, ...] = ()) -> None:
        for command in commands:
            is_pipelined = self._rng.random() < self._pipelining
            self.steps.append(Step(self._connection, command, is_pipelined, muted))

    def _draw(self, forms: Sequence[str], *, together: bool = False) -> list[Command]:
        form = self._rng.choice(forms)
        arguments = self._together if together or form.startswith(_ONE_PARTITION) else self._any
        command = arguments.command(form)
        if self._rng.random() < 0.07:
            command = arguments.garbled(command)
        if form in _AREA_OF:
            return _AREA_OF[form].adjust(command)
        if form.startswith(("ZRANK", "ZREVRANK")):
            command = command[:3]  # Redis 7.2 takes one more argument.
        if form.startswith("SET ") and b"1" in command[4:]:
            # Redis stores a key whose time is over, and counts it until it is looked up.
            return [command, (b"EXISTS", command[1])]
        return [command]

    def _plain(self) -> None:
        for _ in range(3):
            self._add(*self._draw(self._forms))

    def _scan(self) -> None:
        self._add(*self._draw(grammar.SCANS * 2 + grammar.DATABASE))

    def _fill(self) -> None:
        """Redis changes the encoding of a sorted set above 128 members."""
        rng = self._rng
        arguments = rng.choice((self._any, self._together))
        prefix = rng.choice((b"m", b"m", b"k" * 450))
        more = [prefix + b"%d" % each for each in range(rng.choice((0, 0, 12, 150)))]
        members = arguments.members + more
        scored = [word for each in members for word in (b"%d" % rng.randint(-3, 3), each)]
        equal = [word for each in members for word in (b"7", each)]
        key = arguments.zset()
        self._add((b"DEL", key), (b"ZADD", key, *scored), (b"ZADD", arguments.equal_scores, *equal))
        self._add((b"SET", arguments.always_string, b"text"))

    def _fill_area(self) -> None:
        self._add(*self._rng.choice(AREAS).fill(self._rng.choice((self._any, self._together))))

    def _transaction(self) -> None:
        rng = self._rng
        self._add(words("MULTI"))
        for _ in range(rng.randrange(6)):
            self._add(*self._draw(self._forms, together=True))
        if rng.random() < 0.15:
            odd = ["MULTI", "WATCH key", "NOTHING [member]"]
            self._add(*self._draw(odd if self._is_spread else [*odd, "FLUSHDB"], together=True))
            self._add(*self._draw(self._forms, together=True))
        self._add(words(rng.choices(("EXEC", "DISCARD", "EXEC now"), (20, 2, 1))[0]))

    def _watch(self) -> None:
        rng, watcher = self._rng, self._connection
        forms = ["FLUSHDB"] if rng.random() < 0.03 and not self._is_spread else self._forms
        between = self._draw(forms, together=True)
        named = [each for each in between[0][1:3] if each in self._together.keys]
        self._add((b"WATCH", rng.choice(named or [self._together.equal_scores])))
        if rng.random() < 0.3:
            self._add(*self._draw(["WATCH key [key]"], together=True))
        if len(between) == 1:
            self._connection = rng.randrange(2)
            self._add(*between)
            if named and rng.random() < 0.3:
                self._remove(named[0])
            self._connection = watcher
        if rng.random() < 0.2:
            self._add(*self._draw(["WATCH key [key]", "UNWATCH", "DISCARD"], together=True))
        self._transaction()

    def _remove(self, key: bytes) -> None:
        removals = ((b"DEL", key), (b"EXPIRE", key, b"0"), (b"RENAME", key, self._together.key()))
        flush = [] if self._is_spread else [words("FLUSHDB")]
        self._add(self._rng.choice((*removals, (b"ZPOPMIN", key, b"999"), *flush)))

    def _mute(self) -> None:
        first, *rest = self._draw(self._forms)
        if self._rng.random() < 0.5:
            self._add(words("PING"), muted=(words("CLIENT REPLY SKIP"), first))
        else:
            muted = (words("CLIENT REPLY OFF"), *self._draw(self._forms), first)
            self._add(words("CLIENT REPLY ON"), muted=muted)
        self._add(*rest)

    def _misplace(self) -> None:
        self._add(*self._draw(("EXEC", "DISCARD", "NOTHING [member]", "CLIENT REPLY NEVER")))

    def _change_database(self) -> None:
        draw = self._rng.random()
        if draw < 0.4:
            self._add(words(f"SELECT {self._rng.choice((*DATABASES, 16, -1))}"))
        elif draw < 0.7:
            self._add(*self._draw(("FLUSHDB [SYNC|ASYNC]", "FLUSHALL [SYNC|ASYNC]")))
        else:
            self._add(self._any.command("WATCH key"), words("MULTI"), *self._draw(self._forms))
            self._add(words("RESET"), words("CLIENT GETNAME"), words(f"HELLO {self._protocol}"))
