"""Writes keys into the cluster, and compares them with the source."""

from collections.abc import Iterator, Sequence
from hashlib import blake2b
from itertools import islice

from flo.cli.config.table import PARTITIONS_MAX
from flo.cli.import_redis.key_types import STREAM, STRING
from flo.cli.import_redis.ledger import (
    DIFFERENT,
    EXISTING,
    EXPIRED,
    REFUSED,
    THERE,
    WRITTEN,
    KeyOutcome,
)
from flo.cli.import_redis.reading import (
    KEY_BYTES_MAX,
    LASTING,
    MISSING,
    KeyReader,
    RoundTripTimes,
    SourceKey,
    now_ms,
)
from flo.cli.import_redis.servers import Command, RedisConnection, Reply
from flo.cli.import_redis.stream_groups import deleted_last_id, group_writes, same_groups
from flo.wire.phrases import CROSS_PARTITION
from flo.wire.routing import routing_part

STAGING_PREFIX = b"flo:import:"
_STAGING_TTL_MS = 3_600_000
_STAGING_NAMES_MAX = 20 * PARTITIONS_MAX
_TTL_TOLERANCE_MS = 5_000
_ABSENT = "is missing"
_OTHER_VALUE = "has another value"
_HARMLESS = ("no such key", "BUSYGROUP", "The ID specified in XADD is equal or smaller")
"""The key has expired, or an attempt whose response was lost has done the work."""


class RedisKeyCopier:
    """Works on the databases that source and target have selected."""

    def __init__(self, reader: KeyReader, target: RedisConnection, *, replace: bool) -> None:
        self._reader = reader
        self._target = target
        self._replace = replace
        # Keys expire at a time of the cluster's clock, which a repeated write does not postpone.
        seconds, microseconds = map(int, target.call("TIME"))
        self._clock_ahead_ms = seconds * 1000 + microseconds // 1000 - now_ms()

    def copy(self, group: list[SourceKey]) -> Iterator[KeyOutcome]:
        """Yields the outcome of each key."""
        keys: list[SourceKey] = []
        for key in group:
            if key.problem or key.is_gone:
                yield KeyOutcome(key.name, REFUSED if key.problem else EXPIRED, key.problem)
            else:
                keys.append(key)
        are_new = not keys or self._target.send([("EXISTS", *(key.name for key in keys))]) == [0]
        differences = [_ABSENT] * len(keys) if are_new else self._differences(keys, exact=True)
        small: list[SourceKey] = []
        for key, difference in zip(keys, differences, strict=True):
            if not difference:
                yield KeyOutcome(key.name, THERE)
            elif difference != _ABSENT and not self._replace:
                yield KeyOutcome(
                    key.name, EXISTING, f"{difference} in Flo, which --replace overwrites"
                )
            elif key.is_large:
                yield _outcome(key, self._write_large(key))
            else:
                small.append(key)
        yield from map(_outcome, small, self._send_each([self._writes(key) for key in small]))

    def compare(self, group: list[SourceKey]) -> Iterator[KeyOutcome]:
        """Yields the keys that differ."""
        yield from (KeyOutcome(key.name, REFUSED, key.problem) for key in group if key.problem)
        keys = [key for key in group if not key.problem]
        for key, difference in zip(keys, self._differences(keys, exact=False), strict=True):
            if difference:
                remedy = "delete the key in Flo" if key.is_gone else "repeat with --replace"
                cause = f"{difference} in Flo after the copy: stop the writers, and {remedy}"
                yield KeyOutcome(key.name, DIFFERENT, cause)

    def _writes(self, key: SourceKey) -> list[Command]:
        writes = key.type.write(key.name, key.pieces[0])
        if key.type is STRING:
            # The largest values do not fit into a transaction.
            expiry = () if key.ttl_ms == LASTING else ("PXAT", self._expires_at_ms(key))
            return [(*(writes[0][:-1] if self._replace else writes[0]), *expiry)]
        if self._replace:
            return _transaction(("DEL", key.name), *writes, self._expire(key, key.name))
        if not key.type.overwrites:
            return _transaction(*writes, self._expire(key, key.name))
        staging = self._staging_name(key.name)
        build = [*key.type.write(staging, key.pieces[0]), self._expire(key, staging)]
        delete = ("DEL", staging)
        return _transaction(delete, *build, ("RENAMENX", staging, key.name), delete)

    def _write_large(self, key: SourceKey) -> list[Reply]:
        """Builds the key under another name, so that an interruption leaves no half of it."""
        staging = self._staging_name(key.name)
        replies = self._target.send([("DEL", staging)])
        for writes in self._large_writes(key, staging):
            if _refusal(replies):
                break
            replies = self._target.send([*writes, ("PEXPIRE", staging, _STAGING_TTL_MS)])
        if not key.problem and not _refusal(replies):
            rename = ("RENAME" if self._replace else "RENAMENX", staging, key.name)
            replies = self._target.send(_transaction(self._expire(key, staging), rename))
        self._target.send([("DEL", staging)])
        return replies

    def _large_writes(self, key: SourceKey, name: bytes) -> Iterator[list[Command]]:
        for piece in self._reader.pieces(key):
            yield key.type.write(name, piece)
        if key.type is STREAM and not key.problem:
            last = deleted_last_id(self._reader.source, key)
            if last is not None and self._deletes_any_entry():
                yield [("XADD", name, last, "x", "x"), ("XDEL", name, last)]
            yield from group_writes(self._reader.source, key, name)

    def _deletes_any_entry(self) -> bool:
        """A cluster before 0.17.0 deletes only the oldest entries of a stream."""
        name = STAGING_PREFIX + b"xdel"
        adds = [("XADD", name, of, "x", "x") for of in ("1-0", "2-0")]
        return not _refusal(
            self._target.send(_transaction(*adds, ("XDEL", name, 2), ("DEL", name)))
        )

    def _staging_name(self, name: bytes) -> bytes:
        """A name in the key's partition, the same in each attempt."""
        head = STAGING_PREFIX + blake2b(name, digest_size=16).hexdigest().encode()
        tag = routing_part(name)
        staging = b"%b{%b}" % (head, tag)
        if routing_part(staging) == tag and len(staging) <= KEY_BYTES_MAX:
            return staging
        for number in range(_STAGING_NAMES_MAX):
            staging = b"%b{%d}" % (head, number)
            probe = self._target.send(_transaction(("TYPE", name), ("TYPE", staging)))
            if CROSS_PARTITION not in _refusal(probe):
                break
        return staging

    def _expire(self, key: SourceKey, name: bytes) -> Command:
        if key.ttl_ms == LASTING:
            return "PERSIST", name
        return "PEXPIREAT", name, self._expires_at_ms(key)

    def _expires_at_ms(self, key: SourceKey) -> int:
        return key.read.last_ms + key.ttl_ms + self._clock_ahead_ms

    def _differences(self, keys: list[SourceKey], *, exact: bool) -> list[str]:
        """How each key differs in the cluster; empty if it does not. Unless `exact`, a key that is
        about to expire may be gone."""
        began_ms = now_ms()
        answers = self._send_each([_questions(key) for key in keys])
        span = RoundTripTimes(began_ms, now_ms())
        found: list[str] = []
        for key, replies in zip(keys, answers, strict=True):
            difference = self._difference(key, replies, span)
            left_ms = key.read.first_ms + key.ttl_ms - now_ms()
            is_ending = key.ttl_ms >= 0 and left_ms <= _TTL_TOLERANCE_MS
            found.append("" if difference == _ABSENT and is_ending and not exact else difference)
        return found

    def _difference(self, key: SourceKey, replies: list[Reply], span: RoundTripTimes) -> str:
        *content, ttl_ms = replies
        # A name that the cluster refuses is refused again when it is written.
        if ttl_ms == MISSING or isinstance(ttl_ms, Exception):
            return "" if key.is_gone else _ABSENT
        if key.is_gone:
            return (
                "" if 0 <= ttl_ms <= _TTL_TOLERANCE_MS else "no longer exists in Redis, but exists"
            )
        if _refusal(content) or (key.type is not STRING and content[0] != key.size):
            return _OTHER_VALUE
        if not key.is_large:
            if not key.type.matches(content[-1], key.pieces[0]):
                return _OTHER_VALUE
        elif not self._has_all_pieces(key):
            return _OTHER_VALUE if self._target.call("EXISTS", key.name) else _ABSENT
        if key.type is STREAM and not same_groups(self._reader.source, self._target, key):
            return "has other groups, consumers or pending entries"
        return "" if _same_expiry(key, ttl_ms, span) else "has another time to live"

    def _has_all_pieces(self, key: SourceKey) -> bool:
        for piece in self._reader.pieces(key):
            (reply,) = self._target.send([key.type.look_up(key.name, piece)])
            if isinstance(reply, Exception) or not key.type.matches(reply, piece):
                return False
        return not key.problem

    def _send_each(self, lists: Sequence[list[Command]]) -> list[list[Reply]]:
        """Sends lists of commands in one pipeline."""
        replies = iter(self._target.send([command for each in lists for command in each]))
        return [list(islice(replies, len(each))) for each in lists]


def _questions(key: SourceKey) -> list[Command]:
    """PTTL is the last, so it also tells of a key that expires between them."""
    commands: list[Command] = [] if key.type is STRING else [(key.type.size, key.name)]
    if not key.is_gone and not key.is_large:
        commands.append(key.type.look_up(key.name, key.pieces[0]))
    return [*commands, ("PTTL", key.name)]


def _same_expiry(key: SourceKey, ttl_ms: int, span: RoundTripTimes) -> bool:
    if LASTING in (ttl_ms, key.ttl_ms):
        return ttl_ms == key.ttl_ms
    least_ms, most_ms = span.first_ms - key.read.last_ms, span.last_ms - key.read.first_ms
    return least_ms - _TTL_TOLERANCE_MS <= key.ttl_ms - ttl_ms <= most_ms + _TTL_TOLERANCE_MS


def _transaction(*commands: Command) -> list[Command]:
    return [("MULTI",), *commands, ("EXEC",)]


def _refusal(reply: Reply) -> str:
    """The first error in replies, also in those of a transaction; empty if there is none."""
    if isinstance(reply, list):
        return next(filter(None, map(_refusal, reply)), "")
    is_error = isinstance(reply, Exception) and not str(reply).startswith(_HARMLESS)
    return str(reply) if is_error else ""


def _outcome(key: SourceKey, replies: list[Reply]) -> KeyOutcome:
    refusal = _refusal(replies)
    cause = f"Flo refuses the key: {refusal}" if refusal else key.problem
    return KeyOutcome(key.name, REFUSED if cause else WRITTEN, cause)
