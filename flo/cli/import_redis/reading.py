"""Reads the keys of the source in pipelines of bounded size, while they may change."""

import time
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import NamedTuple

from flo.cli.common.progress import Progress
from flo.cli.import_redis.key_types import KEY_TYPES, PIECE_ELEMENTS, STREAM, STRING, KeyType, Piece
from flo.cli.import_redis.ledger import BATCH_KEYS
from flo.cli.import_redis.servers import RedisConnection, Reply

KEY_BYTES_MAX = 4_085
MISSING, LASTING = -2, -1
"""Replies to PTTL."""
_PIECE_BYTES = 256 << 10
_GROUP_BYTES = 2 << 20
_ELEMENT_BYTES = 400
"""The assumed size of an element that is not read yet."""


class RoundTripTimes(NamedTuple):
    """When a pipeline was sent and answered, in ms of `now_ms`."""

    first_ms: int
    last_ms: int


@dataclass(slots=True)
class SourceKey:
    """A key of the source, with its first elements."""

    name: bytes
    ttl_ms: int
    read: RoundTripTimes
    """When `ttl_ms` was read."""
    type: KeyType = STRING
    size: int = 0
    pieces: list[Piece] = field(default_factory=list[Piece])
    cursor: int = 0
    problem: str = ""
    """Why it cannot be copied."""

    @property
    def is_gone(self) -> bool:
        if self.type is STREAM:  # It may be empty.
            return self.ttl_ms == MISSING
        return not self.pieces and not self.cursor

    @property
    def is_large(self) -> bool:
        """Whether it needs more than a small transaction."""
        if self.type in (STRING, STREAM):
            return self.type is STREAM
        return bool(self.cursor) or len(self.pieces) > 1 or _is_long(self.pieces[0][0])

    def accepts(self, reply: Reply) -> bool:
        """Notes a refusal by the source as the key's problem."""
        if isinstance(reply, Exception):
            self.problem = f"Redis refuses to read the key: {reply}"
        return not self.problem


def now_ms() -> int:
    return time.monotonic_ns() // 1_000_000


class KeyReader:
    def __init__(
        self, source: RedisConnection, pattern: bytes, value_bytes_max: int, progress: Progress
    ) -> None:
        self._progress = progress
        self.source = source
        self._pattern = pattern
        self._value_bytes_max = value_bytes_max

    def scan(self) -> Iterator[list[bytes]]:
        """Batches of the names in the selected database."""
        cursor = b"0"
        while True:
            options = ("MATCH", self._pattern, "COUNT", BATCH_KEYS * 9 // 10)
            cursor, names = self.source.call("SCAN", cursor, *options)
            for at in range(0, len(names), BATCH_KEYS):
                yield names[at : at + BATCH_KEYS]
            if cursor == b"0":
                return

    def read(self, names: list[bytes]) -> Iterator[list[SourceKey]]:
        """The keys of these names, in groups."""
        keys = self._describe(names)[::-1]
        while keys:
            group: list[SourceKey] = []
            room = _GROUP_BYTES
            while keys and room > 0:
                group.append(key := keys.pop())
                room -= key.size * (1 if key.type is STRING else _ELEMENT_BYTES)
            wanted = [key for key in group if not key.problem and key.ttl_ms != MISSING]
            replies = self.source.send([key.type.read(key.name, 0) for key in wanted])
            for key, reply in zip(wanted, replies, strict=True):
                key.cursor, key.pieces = self._parse(key, 0, reply)
            yield group

    def pieces(self, key: SourceKey) -> Iterator[Piece]:
        """All elements of a key, unless it gets a `problem` on the way."""
        yield from key.pieces
        cursor, pieces, count = key.cursor, key.pieces, 0
        while cursor:
            count += sum(map(len, pieces))
            self._progress.add(0, f", {count:,} of {key.size:,} elements")
            (reply,) = self.source.send([key.type.read(key.name, cursor)])
            cursor, pieces = self._parse(key, cursor, reply)
            yield from pieces

    def _describe(self, names: list[bytes]) -> list[SourceKey]:
        began_ms = now_ms()
        replies = self.source.send([(ask, name) for name in names for ask in ("TYPE", "PTTL")])
        span = RoundTripTimes(began_ms, now_ms())
        keys = [SourceKey(name, MISSING, span) for name in names]
        for key, kind, ttl_ms in zip(keys, replies[::2], replies[1::2], strict=True):
            if len(key.name) > KEY_BYTES_MAX or 0 in key.name:
                key.problem = f"a key name may have at most {KEY_BYTES_MAX} bytes, and no NUL"
            elif key.accepts(kind) and key.accepts(ttl_ms) and kind != b"none":
                key.ttl_ms, key.type = ttl_ms, KEY_TYPES.get(kind, STRING)
                if kind not in KEY_TYPES:
                    key.problem = f"Flo does not support the Redis type {kind.decode()}"
        wanted = [key for key in keys if not key.problem]
        sizes = self.source.send([(key.type.size, key.name) for key in wanted])
        for key, size in zip(wanted, sizes, strict=True):
            if key.accepts(size) and (key.type is not STRING or self._fits(key, size)):
                key.size = size
        return keys

    def _parse(self, key: SourceKey, cursor: int, reply: Reply) -> tuple[int, list[Piece]]:
        if not key.accepts(reply):
            return 0, []
        cursor, elements = key.type.parse(reply, cursor)
        pieces: list[Piece] = []
        room = 0
        for element in elements:
            size = sum(map(len, element))
            if not self._fits(key, max(map(len, element))):
                return 0, []
            if size >= room or len(pieces[-1]) == PIECE_ELEMENTS:
                pieces.append([])
                room = _PIECE_BYTES
            pieces[-1].append(element)
            room -= size
        return cursor, pieces

    def _fits(self, key: SourceKey, size: int) -> bool:
        if size > self._value_bytes_max:
            key.problem = f"a value has more than {self._value_bytes_max} bytes (value_bytes_max)"
        return not key.problem


def _is_long(element: tuple[bytes, ...]) -> bool:
    return sum(map(len, element)) > _PIECE_BYTES
