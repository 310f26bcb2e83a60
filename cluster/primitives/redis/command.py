"""A row of the table of Redis commands."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, TypeAlias

from cluster.gate.refusals import RESERVED_PREFIXES
from cluster.levels import REDIS
from cluster.primitives.redis.limits import LARGE, Limits
from cluster.primitives.redis.numbers import count_in
from cluster.primitives.redis.replies import wrong_arity
from flo.wire.limits import KEY_WITH_NAMESPACE_BYTES_MAX

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.primitives.redis.database import Database

Words: TypeAlias = tuple[bytes, ...]
"""The name of a command, and its arguments."""

KEY_BYTES_MAX: Final = 4085
_MANY_KEYS: Final = 64
_SURELY_SHORT: Final = min(KEY_BYTES_MAX, KEY_WITH_NAMESPACE_BYTES_MAX)
_ANY_NUMBER: Final = 1 << 30

NO_KEYS: Final = (0, 0, 0)
ONE_KEY: Final = (1, 1, 1)
TWO_KEYS: Final = (1, 2, 1)
ALL_KEYS: Final = (1, -1, 1)
KEY_PAIRS: Final = (1, -1, 2)
"""Positions of keys, as `COMMAND` tells them: first, last, step."""


class BlockedOnKeys:
    """What a blocking command waits for: data in one of `keys`, which have this `kind`.

    `timeout_ms` is 0 for no limit. Commands with different `line`s do not take each other's data,
    as readers of different groups. `resolve` is a read whose reply is the command to wait with, if
    this one refers to the present, as `$` does. `give_back` makes of the decoded reply commands
    that return what was taken for a client that is gone. `narrow` makes of the words the same
    command for the keys with these indexes; without it, a key of another type ends the wait.
    """

    __slots__ = ("give_back", "keys", "kind", "line", "narrow", "resolve", "timeout_ms")

    def __init__(
        self,
        kind: int,
        keys: Words,
        timeout_ms: int,
        *,
        line: bytes = b"",
        resolve: Words = (),
        give_back: Callable[[object], list[Words]] | None = None,
        narrow: Callable[[Words, list[int]], Words] | None = None,
    ) -> None:
        self.kind = kind
        self.keys = keys
        self.timeout_ms = timeout_ms
        self.line = line
        self.resolve = resolve
        self.give_back = give_back
        self.narrow = narrow


def counted_keys(at: int, *, target: bool = False) -> Callable[[Words], Words]:
    """Finds keys that follow their number in word `at`; with `target`, word 1 is a key too."""

    def find(words: Words) -> Words:
        text = words[at] if at < len(words) else b""
        count = 1 if text == b"1" else count_in(text)
        keys = words[at + 1 : at + 1 + count] if at + count < len(words) else ()
        return words[1:2] + keys if target else keys

    return find


class Command:
    """`usage` is the name and the syntax of the arguments. `arity` counts the words, the name
    included; if it is negative, there may be more. `flags` are those of Redis, such as "write".

    `run` makes the reply in a partition of at least this `level`. Commands of the connection have
    none. `find_keys` replaces `keys` if their positions depend on the words; it never raises.

    `blocks` tells what the command waits for, if anything, or raises `CommandError`. Its `run`
    never waits: a null reply means that there is nothing yet.

    Two flags are our own: "script" for what only the leader can run, and "noscript" for what a
    script must not call.
    """

    __slots__ = (
        "_has_one_key",
        "_words_for_one_key",
        "_words_max",
        "_words_min",
        "arity",
        "blocks",
        "find_keys",
        "flags",
        "is_for_scripts",
        "is_script",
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
        find_keys: Callable[[Words], Words] | None = None,
        blocks: Callable[[Words], BlockedOnKeys | None] | None = None,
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
        self.find_keys = find_keys
        self.blocks = blocks
        self.is_script = "script" in self.flags
        self.is_for_scripts = not self.is_script and "noscript" not in self.flags
        self._has_one_key = keys == ONE_KEY and find_keys is None and abs(arity) > 1
        self._words_min, self._words_max = abs(arity), arity if arity >= 0 else _ANY_NUMBER
        is_range = keys[0] == 1 and keys[1] < 0 and find_keys is None
        self._words_for_one_key = 1 - keys[1] if is_range else -1
        """With so many words, the second one is the only key, as in most uses of DEL or BLPOP."""

    @property
    def has_keys(self) -> bool:
        return self.keys[0] > 0 or self.find_keys is not None

    def takes(self, words: int) -> bool:
        return self._words_min <= words <= self._words_max

    def keys_in(self, words: Words) -> Words:
        if self.find_keys is not None:
            return self.find_keys(words)
        first, last, step = self.keys
        if last < 0:
            return words[first : len(words) + last + 1 : step]
        return words[first : last + 1] if first else ()

    def mistake_in(
        self, words: Words, namespace: bytes, is_tagged: bool, limits: Limits = LARGE
    ) -> str | None:
        """What is wrong with the number of words or with a key, if anything."""
        if not self._words_min <= len(words) <= self._words_max:
            return wrong_arity(self.name)
        if self._has_one_key or len(words) == self._words_for_one_key:
            key = words[1]
            if is_tagged and len(key) + len(namespace) <= _SURELY_SHORT and 0 not in key:
                return None
            return mistake_in_key(key, namespace, is_tagged)
        keys = self.keys_in(words)
        if len(keys) > limits.elements:
            return limits.too_many
        if is_tagged and len(keys) > _MANY_KEYS and _are_plain(keys, namespace):
            return None
        for key in keys:
            mistake = mistake_in_key(key, namespace, is_tagged)
            if mistake is not None:
                return mistake
        return None


def _are_plain(keys: Words, namespace: bytes) -> bool:
    """Much faster than a look at each."""
    return max(map(len, keys)) + len(namespace) <= _SURELY_SHORT and 0 not in b"".join(keys)


def mistake_in_key(key: bytes, namespace: bytes, is_tagged: bool) -> str | None:
    most = min(KEY_BYTES_MAX, KEY_WITH_NAMESPACE_BYTES_MAX - len(namespace))
    if len(key) > most:
        return f"ERR the key has {len(key)} bytes: at most {most}"
    if 0 in key:
        return "ERR the key contains a NUL byte: encode it, in hexadecimal for example"
    if not is_tagged and (not key or key.startswith(RESERVED_PREFIXES)):
        return "ERR the key is empty or has a reserved prefix: use a numbered database"
    return None
