"""Publish and subscribe. Every node gets every message, and gives it to its own subscribers."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final, cast

from cluster.levels import SCRIPTS
from cluster.primitives.redis.replies import (
    CommandError,
    bulk,
    bulks,
    error,
    integer,
    null,
    shown,
)
from cluster.primitives.redis.scripts.publications import (
    CHANNEL_BYTES_MAX,
    MARK,
    check_channel,
    take_publications,
)
from cluster.protocols.resp.channels import refusal_to_publish
from cluster.protocols.resp.errors import refused
from cluster.protocols.resp.steps import NodeLocalCommand, RefusedError
from cluster.protocols.resp.subscriptions import (
    CHANNEL,
    COUNT,
    DELIVER,
    LIST,
    LISTED_BYTES_MAX,
    PATTERN,
    SHARD,
    TOO_MANY,
)
from flo.wire.messages.access import READ

if TYPE_CHECKING:
    from cluster.primitives.redis.command import Command, Words
    from cluster.protocols.resp.client import Client
    from cluster.protocols.resp.steps import Serve, Steps
    from cluster.protocols.resp.subscriptions import Scope
    from cluster.routing.broadcast import BroadcastQuery, Parts

GLOB_BYTES_MAX: Final = 1024
"""With the longest channel, one match takes some milliseconds."""

PUBLISHING: Final = frozenset(("publish", "spublish"))
SUBSCRIBING: Final = frozenset(
    ("subscribe", "psubscribe", "ssubscribe", "unsubscribe", "punsubscribe", "sunsubscribe")
)
"""Their confirmations are messages rather than replies."""
_WHILE_SUBSCRIBED: Final = SUBSCRIBING | {"ping", "quit", "reset"}
_LETTERS: Final = (b"", b"p", b"s")
"""Before the name of a command, by the kind."""


def mistake_of_subscriber(client: Client, row: Command) -> str | None:
    """In RESP2 a subscriber could not tell most replies from messages."""
    if client.resp3 or row.name in _WHILE_SUBSCRIBED:
        return None
    return (
        f"ERR Can't execute '{row.name}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT /"
        " RESET are allowed in this context"
    )


def _check_glob(glob: bytes) -> None:
    if len(glob) > GLOB_BYTES_MAX:
        raise CommandError(f"ERR the pattern has {len(glob)} bytes: at most {GLOB_BYTES_MAX}")


def _subscribe(kind: int, client: Client, words: Words) -> bytes:
    subscriptions, names = client.server.subscriptions, words[1:]
    for name in names:
        if kind == PATTERN:
            _check_glob(name)
        else:
            check_channel(name)
    subscriptions.check_capacity(client, kind, names)
    confirmations: list[bytes] = []
    for name in names:
        subscriptions.add(client, kind, name)
        confirmations.append(_confirmation(client, kind, b"subscribe", bulk(name)))
    return b"".join(confirmations)


def _unsubscribe(kind: int, client: Client, words: Words) -> bytes:
    confirmations: list[bytes] = []
    for name in words[1:] or tuple(client.names[kind]):
        client.server.subscriptions.remove(client, kind, name)
        confirmations.append(_confirmation(client, kind, b"unsubscribe", bulk(name)))
    return b"".join(confirmations) or _confirmation(
        client, kind, b"unsubscribe", null(client.resp3)
    )


def _confirmation(client: Client, kind: int, what: bytes, name: bytes) -> bytes:
    names = client.names
    count = len(names[SHARD]) if kind == SHARD else len(names[CHANNEL]) + len(names[PATTERN])
    head = b">3\r\n" if client.resp3 else b"*3\r\n"
    return head + bulk(_LETTERS[kind] + what) + name + integer(count)


# --- publishing ---


def is_publication(words: Words) -> bool:
    """Whether it is a PUBLISH or an SPUBLISH without a mistake."""
    is_named = len(words) == 3 and words[0].lower() in (b"publish", b"spublish")
    return is_named and len(words[1]) <= CHANNEL_BYTES_MAX


def _send(client: Client, commands: list[Words]) -> BroadcastQuery:
    messages = [
        (CHANNEL if len(words[0]) == len(b"publish") else SHARD, words[1], words[2])
        for words in commands
    ]
    client.burst.has_written = True
    question = (DELIVER, client.space.namespace, tuple(messages))
    return client.server.broadcast.ask(question, len(messages))


def _answers_to(client: Client, poll: BroadcastQuery) -> Steps[list[Parts]]:
    if poll.awaited:
        poll.on_done = client.wake
        yield []
    return poll.answers


def _sums(answers: list[Parts], size: int) -> list[int]:
    sums = [0] * size
    for answer in answers:
        for at, count in enumerate(answer[:size]):
            sums[at] += cast(int, count)
    return sums


def publish_all(client: Client, commands: list[Words]) -> Steps[list[bytes]]:
    """Sends publications in one question to each node, and returns their replies."""
    if not commands:
        return []
    refusal = client.burst.standing_refusal()
    if refusal is not None:
        raise RefusedError(refusal)
    denials = [refusal_to_publish(client, words[1]) for words in commands]
    allowed = [words for at, words in enumerate(commands) if denials[at] is None]
    answers = yield from _answers_to(client, _send(client, allowed))
    counts = iter(_sums(answers, len(allowed)))
    return [
        integer(next(counts)) if each is None else refused(each, may_repeat=False)
        for each in denials
    ]


def publish(client: Client, commands: list[Words]) -> Steps[bytes]:
    replies = yield from publish_all(client, commands)
    return b"".join(replies)


def _publish(client: Client, words: Words) -> Steps[bytes]:
    check_channel(words[1])
    return publish(client, [words])


def without_publications(client: Client, reply: bytes, commands: list[Words]) -> bytes:
    """Moves what a script has published from its reply to `commands`. Below the level
    `BARRED_CHANNELS`, a forbidden channel fails it only now."""
    if reply[0] != MARK:
        return reply
    rest, published = take_publications(reply)
    for words in published:
        refusal = refusal_to_publish(client, words[1])
        if refusal is None:
            commands.append(words)
        else:
            rest = error(f"NOPERM {refusal.message}; the rest of the script has taken effect")
    return rest


def publish_from(client: Client, replies: tuple[bytes, ...]) -> tuple[bytes, ...]:
    """Sends what scripts have published, and returns their replies without it."""
    if len(replies) == 1 and replies[0][0] != MARK:
        return replies
    commands: list[Words] = []
    replies = tuple([without_publications(client, each, commands) for each in replies])
    if commands:
        _send(client, commands)
    return replies


# --- PUBSUB; a transaction would lose its other replies if steps raised ---


def _scope_of(client: Client) -> Scope:
    grant = client.caller.grant
    return None if grant.allows(READ, None) else tuple(grant.rights)


def _numsub(kind: int, client: Client, words: Words) -> Steps[bytes]:
    names = words[2:]
    poll = client.server.broadcast.ask((COUNT, _scope_of(client), kind, names))
    answers = yield from _answers_to(client, poll)
    counts = _sums(answers, len(names))
    pairs = [bulk(name) + integer(counts[at]) for at, name in enumerate(names)]
    return b"*%d\r\n" % (2 * len(pairs)) + b"".join(pairs)


def _channels(kind: int, client: Client, words: Words) -> Steps[bytes]:
    if len(words) > 3:
        raise CommandError(
            f"ERR unknown subcommand or wrong number of arguments for '{shown(words[1])}'. Try"
            " PUBSUB HELP."
        )
    glob = words[2] if len(words) == 3 else None
    _check_glob(glob or b"")
    return _listing(client, kind, glob)


def _numpat(client: Client, _words: Words) -> Steps[bytes]:
    return _listing(client, PATTERN, None)


def _listing(client: Client, kind: int, glob: bytes | None) -> Steps[bytes]:
    poll = client.server.broadcast.ask((LIST, _scope_of(client), kind, glob))
    answers = yield from _answers_to(client, poll)
    if TOO_MANY in answers:
        return error(
            f"ERR a node's channel list exceeds {LISTED_BYTES_MAX >> 20} MiB: use a pattern that "
            "matches fewer channels"
        )
    names = {cast(bytes, name) for answer in answers for name in answer}
    return integer(len(names)) if kind == PATTERN else bulks(sorted(names))


def _row(usage: str, arity: int, serve: Serve, summary: str) -> Command:
    row = NodeLocalCommand(usage, arity, serve, summary, "pubsub")
    row.level = SCRIPTS
    return row


PUBSUB_COMMANDS: Final[list[Command]] = [
    _row(
        "PUBLISH channel message", 3, _publish, "Sends a message to the subscribers of all nodes."
    ),
    _row(
        "SUBSCRIBE channel [channel ...]", -2, partial(_subscribe, CHANNEL), "Listens to channels."
    ),
    _row(
        "UNSUBSCRIBE [channel ...]",
        -1,
        partial(_unsubscribe, CHANNEL),
        "Unsubscribes from some or all channels.",
    ),
    _row(
        "PSUBSCRIBE pattern [pattern ...]",
        -2,
        partial(_subscribe, PATTERN),
        "Subscribes to channels that match patterns.",
    ),
    _row(
        "PUNSUBSCRIBE [pattern ...]",
        -1,
        partial(_unsubscribe, PATTERN),
        "Unsubscribes from some or all patterns.",
    ),
    _row("SPUBLISH channel message", 3, _publish, "Sends a message on a shard channel."),
    _row(
        "SSUBSCRIBE channel [channel ...]",
        -2,
        partial(_subscribe, SHARD),
        "Listens to shard channels.",
    ),
    _row(
        "SUNSUBSCRIBE [channel ...]",
        -1,
        partial(_unsubscribe, SHARD),
        "Unsubscribes from some or all shard channels.",
    ),
    _row(
        "PUBSUB|CHANNELS [pattern]",
        -2,
        partial(_channels, CHANNEL),
        "Lists the channels with subscribers.",
    ),
    _row(
        "PUBSUB|NUMSUB [channel ...]",
        -2,
        partial(_numsub, CHANNEL),
        "Counts the subscribers of channels.",
    ),
    _row("PUBSUB|NUMPAT", 2, _numpat, "Counts the distinct subscribed patterns."),
    _row(
        "PUBSUB|SHARDCHANNELS [pattern]",
        -2,
        partial(_channels, SHARD),
        "Lists the shard channels with subscribers.",
    ),
    _row(
        "PUBSUB|SHARDNUMSUB [channel ...]",
        -2,
        partial(_numsub, SHARD),
        "Counts the subscribers of shard channels.",
    ),
]
