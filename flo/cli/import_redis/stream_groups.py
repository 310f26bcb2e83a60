"""What a stream has beside its entries: groups, their consumers and their pending entries."""

from collections.abc import Iterator
from itertools import chain, zip_longest
from typing import NamedTuple

from flo.cli.import_redis.key_types import COUNT, cursor_after, id_at
from flo.cli.import_redis.reading import SourceKey
from flo.cli.import_redis.servers import Command, RedisConnection, Reply

_GONE = ("no such key", "NOGROUP")


class _CommandTemplate(NamedTuple):
    """The words of a command before and after the key."""

    name: Command
    words: Command
    idle_ms: int | None = None


def group_writes(source: RedisConnection, key: SourceKey, name: bytes) -> Iterator[list[Command]]:
    """Pipelines that complete the stream `name`, which has all entries of the key."""
    if not key.pieces:
        yield _create_empty(source, key, name)
    for facts in _facts(source, key):
        yield [
            (
                *each.name,
                name,
                *each.words,
                *(() if each.idle_ms is None else ("IDLE", each.idle_ms)),
            )
            for each in facts
        ]


def deleted_last_id(source: RedisConnection, key: SourceKey) -> bytes | None:
    """The last id of a stream with entries, if its own entry is deleted."""
    info = _by_name(_ask(source, key, "XINFO", "STREAM", key.name))
    newest, last = info.get(b"last-entry"), info.get(b"last-generated-id")
    return last if newest and newest[0] != last else None


def same_groups(source: RedisConnection, target: RedisConnection, key: SourceKey) -> bool:
    """Idle times are not compared."""
    sides = (chain.from_iterable(_facts(server, key)) for server in (source, target))
    return all(one and other and one[:2] == other[:2] for one, other in zip_longest(*sides))


def _create_empty(source: RedisConnection, key: SourceKey, name: bytes) -> list[Command]:
    info = _by_name(_ask(source, key, "XINFO", "STREAM", key.name))
    if not info:
        return []
    if (last := info[b"last-generated-id"]) != b"0-0":
        return [("XADD", name, "MAXLEN", 0, last, "x", "x")]
    return [("XGROUP", "CREATE", name, "x", 0, "MKSTREAM"), ("XGROUP", "DESTROY", name, "x")]


def _facts(server: RedisConnection, key: SourceKey) -> Iterator[list[_CommandTemplate]]:
    groups = map(_by_name, _ask(server, key, "XINFO", "GROUPS", key.name))
    for group, last in sorted((each[b"name"], each[b"last-delivered-id"]) for each in groups):
        yield [_CommandTemplate(("XGROUP", "CREATE"), (group, last))]
        consumers = map(_by_name, _ask(server, key, "XINFO", "CONSUMERS", key.name, group))
        names = sorted(each[b"name"] for each in consumers)
        for at in range(0, len(names), COUNT):
            yield [
                _CommandTemplate(("XGROUP", "CREATECONSUMER"), (group, each))
                for each in names[at : at + COUNT]
            ]
        yield from _pending(server, key, group)


def _pending(
    server: RedisConnection, key: SourceKey, group: bytes
) -> Iterator[list[_CommandTemplate]]:
    """Without those whose entries are deleted, which nobody can claim."""
    cursor = 0
    while True:
        page = _ask(server, key, "XPENDING", key.name, group, id_at(cursor), "+", COUNT)
        entries = server.send([("XRANGE", key.name, of, of) for of, _, _, _ in page])
        yield [
            _CommandTemplate(
                ("XCLAIM",), (group, holder, 0, of, "RETRYCOUNT", count, "FORCE", "JUSTID"), idle
            )
            for (of, holder, idle, count), entry in zip(page, entries, strict=True)
            if entry
        ]
        if not (cursor := cursor_after(page)):
            return


def _ask(server: RedisConnection, key: SourceKey, *command: bytes | str | int) -> list[Reply]:
    """Nothing, if the stream or group has just been deleted, or the key gets a `problem`."""
    (reply,) = server.send([command])
    if isinstance(reply, Exception) and (str(reply).startswith(_GONE) or not key.accepts(reply)):
        return []
    return list(reply)


def _by_name(flat: list[Reply]) -> dict[bytes, Reply]:
    return dict(zip(flat[::2], flat[1::2], strict=True))
