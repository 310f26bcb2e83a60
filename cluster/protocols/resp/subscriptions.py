"""The subscriptions of one node's Redis clients, and the responses to what any node asks of
them."""

from __future__ import annotations

import re
from hashlib import blake2b
from typing import TYPE_CHECKING, Final, TypeAlias, cast

from cluster.primitives.kv.notifier import KEYEVENT, KEYSPACE
from cluster.primitives.redis.patterns import Pattern
from cluster.primitives.redis.replies import CommandError, bulk
from cluster.routing.notifications import NOTIFY
from cluster.state.packing import unpack
from flo.wire.messages.access import READ

if TYPE_CHECKING:
    from cluster.primitives.redis.command import Words
    from cluster.protocols.resp.client import Client
    from cluster.routing.broadcast import Parts, QueryBroadcaster, Work

CHANNEL: Final = 0
PATTERN: Final = 1
SHARD: Final = 2
"""Kinds of subscriptions."""

DELIVER: Final = 0
"""The question `(DELIVER, namespace, ((kind, channel, message), ...))`; the response has the number
of receivers of each message."""
COUNT: Final = 1
"""`(COUNT, scope, kind, names)`; the response has the number of subscribers of each name."""
LIST: Final = 2
"""`(LIST, scope, kind, glob or None)`; the response has the names, of patterns their digests, or is
`TOO_MANY`."""
TOO_MANY: Final = (None,)
Scope: TypeAlias = "tuple[bytes, ...] | None"
"""The namespaces whose subscriptions the requester may see; None for all."""

CLIENT_BYTES_MAX: Final = 32 << 20
NODE_BYTES_MAX: Final = 128 << 20
"""Of subscriptions, as `_bytes_of` counts them."""
LISTED_BYTES_MAX: Final = 2 << 20

_PREFIX: Final = re.compile(rb"[^*?\[\\]{0,128}")
_BYTES_PER_WORK: Final = 4096
_STEPS_PER_WORK: Final = 1024
_HEADS: Final = (
    b"3\r\n" + bulk(b"message"),
    b"4\r\n" + bulk(b"pmessage"),
    b"3\r\n" + bulk(b"smessage"),
)

_Subscribers: TypeAlias = "dict[Client, bytes]"
"""With the namespace that each had selected when it subscribed."""


def _bytes_of(kind: int, name: bytes) -> int:
    """An estimate of the memory. What follows a star may be tried at each byte of a channel, so its
    high price bounds the time of one message."""
    if kind != PATTERN:
        return 256 + len(name)
    return 8192 + 64 * len(name) + 2048 * len(name.partition(b"*")[2])


def _prefix_of(glob: bytes) -> bytes:
    found = _PREFIX.match(glob)
    return b"" if found is None else found.group()


class _Glob:
    """A pattern that is compiled when it is first needed, since that counts as work."""

    __slots__ = ("_pattern", "text", "work")

    def __init__(self, text: bytes) -> None:
        self.text = text
        self.work = 0
        """Of the last match."""
        self._pattern: Pattern | None = None

    def matches(self, channel: bytes) -> bool:
        self.work = 1
        if not channel:
            return not self.text  # Here not even a lone star matches it in Redis.
        if self._pattern is None:
            self._pattern = Pattern(self.text)
            self.work += 50 + 2 * len(self.text)
        self.work += len(channel) * (1 + self._pattern.effort) // _STEPS_PER_WORK
        return self._pattern.matches(channel)


class Subscriptions:
    def __init__(self, broadcast: QueryBroadcaster) -> None:
        self.tables: list[dict[bytes, _Subscribers]] = [{}, {}, {}]
        """By kind and name."""
        self.nbytes = 0
        self._dropped = broadcast.dropped
        self._globs: dict[int, dict[bytes, dict[bytes, _Glob]]] = {}
        """By the length of their literal prefix, and by that: a message meets few patterns."""
        broadcast.serve = self.answer

    def check_capacity(self, client: Client, kind: int, names: Words) -> None:
        """Raises `CommandError` unless the client may subscribe to all."""
        nbytes = sum([_bytes_of(kind, name) for name in set(names).difference(client.names[kind])])
        if client.subscribed_bytes + nbytes > CLIENT_BYTES_MAX:
            raise CommandError(
                f"ERR too many subscriptions: the limit is {CLIENT_BYTES_MAX >> 20} MiB per "
                "connection; unsubscribe, or open another connection"
            )
        if self.nbytes + nbytes > NODE_BYTES_MAX:
            raise CommandError(
                f"ERR too many subscriptions: the limit is {NODE_BYTES_MAX >> 20} MiB per node; "
                "unsubscribe, or connect to another node"
            )

    def add(self, client: Client, kind: int, name: bytes) -> None:
        if name in client.names[kind]:
            return
        if kind == PATTERN and name not in self.tables[kind]:
            prefix = _prefix_of(name)
            self._globs.setdefault(len(prefix), {}).setdefault(prefix, {})[name] = _Glob(name)
        self.tables[kind].setdefault(name, {})[client] = client.space.namespace
        client.names[kind][name] = None
        client.subscribed_bytes += _bytes_of(kind, name)
        self.nbytes += _bytes_of(kind, name)

    def remove(self, client: Client, kind: int, name: bytes) -> None:
        if name not in client.names[kind]:
            return
        del client.names[kind][name]
        client.subscribed_bytes -= _bytes_of(kind, name)
        self.nbytes -= _bytes_of(kind, name)
        subscribers = self.tables[kind][name]
        del subscribers[client]
        if not subscribers:
            del self.tables[kind][name]
            if kind == PATTERN:
                self._forget_glob(name)

    def remove_all(self, client: Client) -> None:
        for kind, names in enumerate(client.names):
            for name in list(names):
                self.remove(client, kind, name)

    def _forget_glob(self, name: bytes) -> None:
        prefix = _prefix_of(name)
        of_length = self._globs[len(prefix)]
        del of_length[prefix][name]
        if not of_length[prefix]:
            del of_length[prefix]
        if not of_length:
            del self._globs[len(prefix)]

    # --- questions; clients come and go while one is answered ---

    def answer(self, question: Parts) -> Work:
        yield 1
        if question[0] == DELIVER:
            messages = cast("tuple[tuple[int, bytes, bytes], ...]", question[2])
            work = self._deliver(cast(bytes, question[1]), messages)
        elif question[0] == NOTIFY:
            numbers, flags = cast("tuple[int, ...]", question[2]), cast(int, question[3])
            work = self._notify(cast(bytes, question[1]), numbers, flags, cast(bytes, question[4]))
        elif question[0] == COUNT:
            names = cast("Words", question[3])
            work = self._count(cast("Scope", question[1]), cast(int, question[2]), names)
        else:
            glob = cast("bytes | None", question[3])
            work = self._list(cast("Scope", question[1]), cast(int, question[2]), glob)
        parts = yield from work
        return parts

    def _deliver(self, namespace: bytes, messages: tuple[tuple[int, bytes, bytes], ...]) -> Work:
        counts: list[int] = []
        for kind, channel, message in messages:
            yield 1 + len(self._globs) // 8
            audiences = [(_HEADS[kind], self.tables[kind].get(channel))]
            for glob in self._globs_for(channel) if kind == CHANNEL else []:
                if glob.matches(channel):
                    head = _HEADS[PATTERN] + bulk(glob.text)
                    audiences.append((head, self.tables[PATTERN].get(glob.text)))
                yield glob.work
            count = 0
            for head, subscribers in audiences:
                if not subscribers:
                    continue
                body = head + bulk(channel) + bulk(message)
                frames = (b"*" + body, b">" + body)
                for client in list(subscribers):
                    if client in subscribers and client.caller.grant.allows(READ, namespace):
                        count += self._send(client, frames[1] if client.resp3 else frames[0])
                    yield 1 + len(body) // _BYTES_PER_WORK
            counts.append(count)
        return tuple(counts)

    def _notify(
        self, namespace: bytes, numbers: tuple[int, ...], flags: int, packed: bytes
    ) -> Work:
        """The messages belong to the namespace of the keys, so only its readers get them."""
        words = cast("Words", unpack(packed)) if self.nbytes else ()
        messages: list[tuple[int, bytes, bytes]] = []
        for at in range(0, len(words), 2):
            name, key = words[at], words[at + 1]
            for number in numbers:
                if flags & KEYSPACE:
                    messages.append((CHANNEL, b"__keyspace@%d__:%b" % (number, key), name))
                if flags & KEYEVENT:
                    messages.append((CHANNEL, b"__keyevent@%d__:%b" % (number, name), key))
        yield from self._deliver(namespace, tuple(messages))
        return ()

    def _globs_for(self, channel: bytes) -> list[_Glob]:
        found: list[_Glob] = []
        for length, of_length in self._globs.items():
            globs = of_length.get(channel[:length])
            if globs is not None:
                found.extend(globs.values())
        return found

    def announce(self, client: Client, words: list[bytes]) -> None:
        """Sends a subscriber a message of this node itself, which belongs to no namespace."""
        head = b"%b%d\r\n" % (b">" if client.resp3 else b"*", len(words))
        self._send(client, head + b"".join([bulk(word) for word in words]))

    def _send(self, client: Client, frame: bytes) -> int:
        """As in Redis, a client that stays connected misses nothing that has reached its node."""
        if client.link.send(frame, needs_room=True):
            return 1
        self._dropped["subscriber"] += 1
        self.remove_all(client)
        client.link.cut_off("left too many published messages unread")
        return 0

    def _count(self, scope: Scope, kind: int, names: Words) -> Work:
        counts: list[int] = []
        for name in names:
            subscribers = self.tables[kind].get(name, {})
            counts.append(_seen(scope, subscribers))
            yield _work_of(scope, subscribers)
        return tuple(counts)

    def _list(self, scope: Scope, kind: int, text: bytes | None) -> Work:
        glob, table = None if text is None else _Glob(text), self.tables[kind]
        found: list[bytes] = []
        nbytes = 0
        for name in list(table):
            subscribers = table.get(name, {})
            if _seen(scope, subscribers) and (glob is None or glob.matches(name)):
                found.append(blake2b(name, digest_size=8).digest() if kind == PATTERN else name)
                nbytes += len(found[-1]) + 2
                if nbytes > LISTED_BYTES_MAX:
                    return TOO_MANY
            yield max(_work_of(scope, subscribers), 0 if glob is None else glob.work)
        return tuple(found)


def _seen(scope: Scope, subscribers: _Subscribers) -> int:
    if scope is None:
        return len(subscribers)
    return len([each for each in subscribers.values() if each in scope])


def _work_of(scope: Scope, subscribers: _Subscribers) -> int:
    return 1 if scope is None else 1 + len(subscribers) // 32
