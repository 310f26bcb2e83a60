"""A row of the table of Redis commands."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, TypeAlias

from cluster.gate.refusals import RESERVED_PREFIXES
from cluster.levels import REDIS
from cluster.primitives.redis.database import ELEMENTS_MAX, TOO_MANY
from cluster.primitives.redis.replies import wrong_arity
from flo.wire.limits import KEY_WITH_NAMESPACE_BYTES_MAX

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.primitives.redis.database import Database

Words: TypeAlias = tuple[bytes, ...]
"""The name of a command, and its arguments."""

KEY_BYTES_MAX: Final = 4085

NO_KEYS: Final = (0, 0, 0)
ONE_KEY: Final = (1, 1, 1)
TWO_KEYS: Final = (1, 2, 1)
ALL_KEYS: Final = (1, -1, 1)
KEY_PAIRS: Final = (1, -1, 2)
"""Positions of keys, as `COMMAND` tells them: first, last, step."""


class Command:
    """`usage` is the name and the syntax of the arguments. `arity` counts the words, the name
    included; if it is negative, there may be more. `flags` are those of Redis, such as "write".

    `run` makes the reply in a partition of at least this `level`. Commands of the connection have
    none.
    """

    __slots__ = (
        "arity",
        "flags",
        "is_sub",
        "is_write",
        "keys",
        "level",
        "name",
        "run",
        "summary",
        "syntax",
    )

    def __init__(
        self,
        usage: str,
        arity: int,
        flags: str,
        run: Callable[[Database, Words], bytes] | None,
        summary: str,
        *,
        keys: tuple[int, int, int] = ONE_KEY,
        level: int = REDIS,
    ) -> None:
        name, _, syntax = usage.partition(" ")
        self.name = name.lower()
        self.is_sub = "|" in name
        self.syntax = syntax
        self.arity = arity
        self.flags = flags.split()
        self.is_write = "write" in flags
        self.run = run
        self.summary = summary
        self.keys = keys
        self.level = level

    def takes(self, words: int) -> bool:
        return words == self.arity or 0 < -self.arity <= words

    def keys_in(self, words: Words) -> Words:
        first, last, step = self.keys
        if last < 0:
            return words[first : len(words) + last + 1 : step]
        return words[first : last + 1] if first else ()

    def mistake_in(self, words: Words, namespace: bytes, is_tagged: bool) -> str | None:
        """What is wrong with the number of words or with a key, if anything."""
        if not self.takes(len(words)):
            return wrong_arity(self.name)
        keys = self.keys_in(words)
        if len(keys) > ELEMENTS_MAX:
            return TOO_MANY
        most = min(KEY_BYTES_MAX, KEY_WITH_NAMESPACE_BYTES_MAX - len(namespace))
        for key in keys:
            if len(key) > most:
                return f"ERR the key has {len(key)} bytes: at most {most}"
            if 0 in key:
                return "ERR the key contains a NUL byte: encode it, in hexadecimal for example"
            if not is_tagged and (not key or key.startswith(RESERVED_PREFIXES)):
                return "ERR the key is empty or has a reserved prefix: use a numbered database"
        return None
