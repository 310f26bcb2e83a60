"""WATCH, MULTI and EXEC. The node collects a transaction, and sends it as one log command."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, cast

from cluster.doors.resp.client import Transaction
from cluster.doors.resp.errors import refused
from cluster.doors.resp.pubsub import SUBSCRIBING, is_publication, publish_all, without_publications
from cluster.doors.resp.reader import bytes_in
from cluster.doors.resp.rights import refusal_of
from cluster.doors.resp.steps import ASKER, NodeCommand, RefusedError, request, run_all, values_of
from cluster.gate.ask import Ask
from cluster.primitives.redis.replies import OK, CommandError, array, error, null_array, wrong_arity
from cluster.state.packing import pack
from flo.wire.messages.redis import ATOMIC, COMMANDS_MAX, SCRIPTED, RedisRead, RedisWrite
from flo.wire.status import Reason, Refusal

if TYPE_CHECKING:
    from cluster.doors.resp.client import Client
    from cluster.doors.resp.steps import Steps
    from cluster.primitives.redis.command import Command, Words

BYTES_MAX: Final = 1 << 20
"""Of the commands, if `value_bytes_max` is not more, and of the watched keys."""
_SPARE_BYTES: Final = 16 << 10
"""So that the longest value fits, with its key and a few short commands."""
_NODE_BYTES_MAX: Final = 2 << 20
"""Of the replies that the node adds itself."""
_ADMIN_BYTES: Final = 32 << 10
"""What a command counts that may work long for a short reply."""
_TOO_MUCH: Final = "ERR too many commands for the node in one transaction: send this outside MULTI"

NEVER_QUEUED: Final = frozenset(("multi", "exec", "discard", "watch", "quit", "reset"))
_OTHER_DATABASE: Final = "CROSSSLOT a transaction stays in one database, from WATCH to EXEC"


def watch(client: Client, words: Words) -> Steps[bytes]:
    if client.is_queueing:
        raise CommandError("ERR WATCH inside MULTI is not allowed")
    transaction = client.transaction = client.transaction or Transaction(client.space)
    was_spoiled, transaction.is_spoiled = transaction.is_spoiled, True
    if transaction.space.namespace != client.space.namespace:
        raise CommandError(_OTHER_DATABASE)
    watched = transaction.watched
    new = tuple([key for key in dict.fromkeys(words[1:]) if key not in watched])
    nbytes = transaction.watched_bytes + bytes_in(new)
    if len(watched) + len(new) > COMMANDS_MAX or nbytes > BYTES_MAX:
        raise CommandError(
            f"ERR too many watched keys: at most {COMMANDS_MAX}, of {BYTES_MAX} bytes"
        )
    if new:
        home = client.space.common_home((next(iter(watched), new[0]), *new))
        values = yield from values_of([request(client.space, home, (words[0], *new))])
        watched.update(zip(new, cast("list[int]", values[0]), strict=True))
        transaction.watched_bytes = nbytes
    transaction.is_spoiled = was_spoiled
    return OK


def _unwatch(client: Client, _words: Words) -> bytes:
    client.transaction = None
    return OK


def _multi(client: Client, _words: Words) -> bytes:
    if client.is_queueing:
        raise CommandError("ERR MULTI calls can not be nested")
    client.transaction = client.transaction or Transaction(client.space)
    client.transaction.is_open = True
    return OK


def _discard(client: Client, words: Words) -> bytes:
    if not client.is_queueing:
        raise CommandError("ERR DISCARD without MULTI")
    return _unwatch(client, words)


def queue(client: Client, row: Command, words: Words) -> bytes:
    transaction = client.transaction
    assert transaction is not None, "MULTI comes first"
    if row.name == "flushall" or (row.name == "select" and words[1] != b"%d" % client.number):
        return refuse(client, _OTHER_DATABASE)
    if row.name in ("hello", "client|reply") or row.name in SUBSCRIBING:
        return refuse(client, "ERR Command not allowed inside a transaction")
    if row.run is not None and not row.has_keys and not client.space.is_tagged:
        return refuse(client, f"CROSSSLOT '{row.name}' needs all partitions: send it outside MULTI")
    if not _is_too_large(client, transaction):
        transaction.queued.append((row, words))
        transaction.words += len(words)
        transaction.nbytes += bytes_in(words)
    return b"+QUEUED\r\n"


def refuse(client: Client, text: str, row: Command | None = None) -> bytes:
    """The reply to a command with a mistake, after which EXEC runs nothing."""
    name = "" if row is None else row.name
    if name == "exec":
        client.transaction = None
        return error(f"EXECABORT Transaction discarded because of: {text.removeprefix('ERR ')}")
    # Redis would have taken the keys of such a WATCH.
    spoil(client, is_watch=name == "watch" and text != wrong_arity(name))
    return error(text)


def spoil(client: Client, *, is_watch: bool) -> None:
    """Notes a refused command."""
    if client.transaction is not None and client.transaction.is_open:
        client.transaction.is_refused = True
    elif is_watch:
        client.transaction = client.transaction or Transaction(client.space)
        client.transaction.is_spoiled = True


def _bytes_max(client: Client) -> int:
    return max(BYTES_MAX, client.server.config.limits.value_bytes_max)


def _is_too_large(client: Client, transaction: Transaction) -> bool:
    is_too_long = transaction.nbytes > _bytes_max(client) + _SPARE_BYTES
    return is_too_long or len(transaction.queued) > COMMANDS_MAX


def _exec(client: Client, _words: Words) -> Steps[bytes]:
    transaction = client.transaction
    if transaction is None or not transaction.is_open:
        raise CommandError("ERR EXEC without MULTI")
    client.transaction = None
    _check(client, transaction)
    if transaction.is_spoiled:
        return null_array(client.resp3)
    replies: tuple[bytes, ...] = ()
    outcomes = yield from run_all(_requests(client, transaction))
    for outcome in outcomes:
        if not isinstance(outcome, Refusal):
            replies = outcome.replies
        elif outcome.reason == Reason.CAS_MISMATCH:
            return null_array(client.resp3)
        else:
            raise RefusedError(outcome)
    items = yield from _publish(client, transaction, replies)
    room = _NODE_BYTES_MAX
    for at, (row, words) in enumerate(transaction.queued):
        if isinstance(row, NodeCommand) and not items[at]:
            served = _serve(client, row, words) if room > 0 else error(_TOO_MUCH)
            item = served if isinstance(served, bytes) else (yield from served)
            items[at] = item
            is_slow = "admin" in row.flags or "pubsub" in row.flags
            room -= len(item) + (_ADMIN_BYTES if is_slow else 0)
    return array(items)


def _publish(
    client: Client, transaction: Transaction, replies: tuple[bytes, ...]
) -> Steps[list[bytes]]:
    """Sends all messages in their order, before anything waits and the client may be gone. Returns
    the replies, which are empty for the node's other commands."""
    items: list[bytes] = []
    commands: list[Words] = []
    places: dict[int, int] = {}
    of_partition = iter(replies)
    for row, words in transaction.queued:
        if is_publication(words):
            places[len(items)] = len(commands)
            commands.append(words)
        items.append(b"" if row.run is None else without_publications(next(of_partition), commands))
    counts = yield from publish_all(client, commands)
    for at, place in places.items():
        items[at] = counts[place]
    return items


def _check(client: Client, transaction: Transaction) -> None:
    if transaction.is_refused:
        raise CommandError("EXECABORT Transaction discarded because of previous errors.")
    if _is_too_large(client, transaction):
        raise CommandError(
            f"ERR not run: a transaction has at most {COMMANDS_MAX} commands and"
            f" {_bytes_max(client)} bytes; split it, or use a pipeline without MULTI"
        )
    if transaction.space.namespace != client.space.namespace:
        raise CommandError(_OTHER_DATABASE)
    if not client.caller.grant.is_unlimited:  # Its key may have come into force since MULTI.
        for row, words in transaction.queued:
            refusal = refusal_of(client, row, words)
            if refusal is not None:
                raise RefusedError(refusal)


def _requests(client: Client, transaction: Transaction) -> list[Ask]:
    """One, or none if nothing concerns a partition."""
    space, watched, flags = client.space, transaction.watched, client.flags | ATOMIC
    commands = [words for row, words in transaction.queued if row.run is not None]
    keys = [key for row, words in transaction.queued for key in row.keys_in(words)]
    home = space.common_home((*watched, *keys))
    if any(row.is_script for row, _ in transaction.queued):
        flags |= SCRIPTED
    if watched or any(row.is_write for row, _ in transaction.queued):
        # No replies would mean that it was put off, so there is always a command.
        packed = pack(commands or [(b"type", next(iter(watched)))])
        write = RedisWrite(space.namespace, home, flags, packed, tuple(watched.items()))
        return [Ask(write, None, ASKER)]
    read = RedisRead(space.namespace, home, flags, pack(commands))
    return [Ask(read, None, ASKER)] if commands else []


def _serve(client: Client, row: NodeCommand, words: Words) -> bytes | Steps[bytes]:
    try:
        return row.serve(client, words)
    except CommandError as failure:
        return error(str(failure))
    except RefusedError as refusal:
        return refused(cast(Refusal, refusal.args[0]), may_repeat=False)


TRANSACTION_COMMANDS: Final[list[Command]] = [
    NodeCommand("UNWATCH", 1, _unwatch, "Forgets the watched keys."),
    NodeCommand("MULTI", 1, _multi, "Begins a transaction."),
    NodeCommand("EXEC", 1, _exec, "Runs the transaction."),
    NodeCommand("DISCARD", 1, _discard, "Drops the transaction."),
]
