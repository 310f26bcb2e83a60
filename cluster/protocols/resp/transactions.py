"""WATCH, MULTI and EXEC. The node collects a transaction, and sends it as one log command."""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING, Final, cast

from cluster.gate.large_redis import AFTER_UPGRADE
from cluster.gate.request import ClientRequest
from cluster.peers.packing import array_header
from cluster.primitives.redis.replies import OK, CommandError, array, error, null_array, wrong_arity
from cluster.protocols.resp.channels import barred_channels
from cluster.protocols.resp.client import MultiExecState
from cluster.protocols.resp.errors import refused
from cluster.protocols.resp.permissions import refusal_of
from cluster.protocols.resp.pubsub import (
    SUBSCRIBING,
    is_publication,
    publish_all,
    without_publications,
)
from cluster.protocols.resp.reader import SPARE_BYTES, WORD_BYTES, WORD_MEMORY, bytes_in
from cluster.protocols.resp.steps import (
    PROTOCOL_LIMITS,
    NodeLocalCommand,
    RefusedError,
    request,
    run_all,
    values_of,
)
from cluster.state.packing import pack
from flo.wire.messages.redis import (
    ATOMIC,
    COMMANDS_MAX,
    LARGE_COMMANDS_MAX,
    LARGE_REQUEST_BYTES_MAX,
    SCRIPTED,
    RedisRead,
    RedisWrite,
)
from flo.wire.phrases import NOT_RUN
from flo.wire.status import Reason, Refusal

if TYPE_CHECKING:
    from cluster.primitives.redis.command import Command, Words
    from cluster.protocols.resp.client import Client, Keyspace
    from cluster.protocols.resp.steps import Steps

BYTES_MAX: Final = 1 << 20
"""Below level 19: of the commands, if `value_bytes_max` is not more, and of the watched keys."""
WATCHED_BYTES_MAX: Final = 16 << 20
_NAMES_BYTES: Final = 32
"""What each command of a large transaction may have beyond the limit, for its name and key."""
_NODE_BYTES_MAX: Final = 2 << 20
"""Of the replies that the node adds itself."""
_ADMIN_BYTES: Final = 32 << 10
"""What a command counts that may work long for a short reply."""
_TOO_MUCH: Final = (
    "ERR too many server or connection commands in one transaction: send this command outside MULTI"
)

NEVER_QUEUED: Final = frozenset(("multi", "exec", "discard", "watch", "quit", "reset"))
_OTHER_DATABASE: Final = "CROSSSLOT a transaction must stay in one database, from WATCH to EXEC"


def watch(client: Client, words: Words) -> Steps[bytes]:
    if client.is_queueing:
        raise CommandError("ERR WATCH inside MULTI is not allowed")
    transaction = client.transaction = client.transaction or MultiExecState(client.space)
    was_spoiled, transaction.is_spoiled = transaction.is_spoiled, True
    if transaction.space.namespace != client.space.namespace:
        raise CommandError(_OTHER_DATABASE)
    watched = transaction.watched
    new = tuple([key for key in dict.fromkeys(words[1:]) if key not in watched])
    nbytes = transaction.watched_bytes + bytes_in(new)
    count_max = LARGE_COMMANDS_MAX if client.is_large else COMMANDS_MAX
    bytes_max = WATCHED_BYTES_MAX if client.is_large else BYTES_MAX
    if len(watched) + len(new) > count_max or nbytes > bytes_max:
        hope = "" if client.is_large else AFTER_UPGRADE
        raise CommandError(
            f"ERR too many watched keys: at most {count_max}, of {bytes_max} bytes{hope}"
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
    client.transaction = client.transaction or MultiExecState(client.space)
    client.transaction.is_open = True
    return OK


def _discard(client: Client, words: Words) -> bytes:
    if not client.is_queueing:
        raise CommandError("ERR DISCARD without MULTI")
    return _unwatch(client, words)


def queue(client: Client, row: Command, words: Words) -> bytes:
    transaction = client.transaction
    assert transaction is not None, "a command was queued without MULTI"
    if row.name == "flushall" or (row.name == "select" and words[1] != b"%d" % client.number):
        return refuse(client, _OTHER_DATABASE)
    if row.name in ("hello", "client|reply") or row.name in SUBSCRIBING:
        return refuse(client, "ERR Command not allowed inside a transaction")
    if row.run is not None and not row.has_keys and not client.space.is_tagged:
        return refuse(client, f"CROSSSLOT '{row.name}' needs all partitions: send it outside MULTI")
    transaction.count += 1
    if not transaction.is_too_large:
        transaction.words += len(words)
        transaction.nbytes += bytes_in(words)
        if _is_too_large(client, transaction):
            transaction.is_too_large, transaction.packed, transaction.at_node = True, [], []
        else:
            _keep(client.space, transaction, row, words)
    return b"+QUEUED\r\n"


def _keep(space: Keyspace, transaction: MultiExecState, row: Command, words: Words) -> None:
    if isinstance(row, NodeLocalCommand):
        transaction.at_node.append((transaction.count - 1, row, words))
        return
    transaction.rows[row] = words[:1]
    transaction.packed.append(pack(words))
    keys = transaction.keys
    if space.is_tagged or len(keys) > 1:
        return
    for key in row.keys_in(words):
        if not keys or space.home_of(key) != transaction.home:
            keys.append(key)
            transaction.home = space.home_of(key)
            if len(keys) > 1:
                return


def memory_of(transaction: MultiExecState) -> int:
    watched = transaction.watched_bytes + WORD_MEMORY * len(transaction.watched)
    if transaction.is_too_large:
        return watched
    objects = transaction.words if transaction.at_node else transaction.count
    return watched + transaction.nbytes + WORD_MEMORY * objects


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
        client.transaction = client.transaction or MultiExecState(client.space)
        client.transaction.is_spoiled = True


def _small_bytes_max(client: Client) -> int:
    return max(BYTES_MAX, client.server.config.limits.value_bytes_max)


def _is_too_large(client: Client, transaction: MultiExecState) -> bool:
    count, words, nbytes = transaction.count, transaction.words, transaction.nbytes
    if not client.is_large:
        return count > COMMANDS_MAX or nbytes > _small_bytes_max(client) + SPARE_BYTES
    spare = SPARE_BYTES + _NAMES_BYTES * count + WORD_BYTES * (count + words)
    is_many = count > LARGE_COMMANDS_MAX or words > client.server.words_max
    return is_many or nbytes > LARGE_REQUEST_BYTES_MAX + spare


def _too_large(client: Client) -> str:
    most = f"{COMMANDS_MAX} commands and {_small_bytes_max(client)} bytes"
    if client.is_large:
        most = f"{LARGE_COMMANDS_MAX} commands, {client.server.words_max} words"
        most += f" and {LARGE_REQUEST_BYTES_MAX} bytes"
    hope = "" if client.is_large else AFTER_UPGRADE
    remedy = "split it, or use a pipeline without MULTI"
    return f"ERR {NOT_RUN} a transaction has at most {most}; {remedy}{hope}"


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
    for at, row, words in transaction.at_node:
        if not items[at]:
            served = _serve(client, row, words) if room > 0 else error(_TOO_MUCH)
            item = served if isinstance(served, bytes) else (yield from served)
            items[at] = item
            is_slow = "admin" in row.flags or "pubsub" in row.flags
            room -= len(item) + (_ADMIN_BYTES if is_slow else 0)
    return array(items)


def _publish(
    client: Client, transaction: MultiExecState, replies: tuple[bytes, ...]
) -> Steps[list[bytes]]:
    """Sends all messages in their order, before anything waits and the client may be gone. Returns
    the replies, which are empty for the node's other commands."""
    items: list[bytes] = []
    commands: list[Words] = []
    places: dict[int, int] = {}
    has_scripts, done = any(row.is_script for row in transaction.rows), 0
    ends: list[tuple[int, Words]] = [(place, words) for place, _, words in transaction.at_node]
    ends.append((transaction.count, ()))
    for place, words in ends:
        before = replies[done : done + place - len(items)]
        done += len(before)
        if has_scripts:
            before = tuple([without_publications(client, each, commands) for each in before])
        items.extend(before)
        if is_publication(words):
            places[place] = len(commands)
            commands.append(words)
        if words:
            items.append(b"")
    counts = yield from publish_all(client, commands)
    for at, place in places.items():
        items[at] = counts[place]
    return items


def _check(client: Client, transaction: MultiExecState) -> None:
    if transaction.is_refused:
        raise CommandError("EXECABORT Transaction discarded because of previous errors.")
    if transaction.is_too_large:
        raise CommandError(_too_large(client))
    if transaction.space.namespace != client.space.namespace:
        raise CommandError(_OTHER_DATABASE)
    if not client.caller.grant.is_unlimited:  # Its key may have come into force since MULTI.
        asked: list[tuple[Command, Words]] = [(row, words) for _, row, words in transaction.at_node]
        for row, words in [*asked, *transaction.rows.items()]:
            refusal = refusal_of(client, row, words)
            if refusal is not None:
                raise RefusedError(refusal)


def _requests(client: Client, transaction: MultiExecState) -> list[ClientRequest]:
    """One, or none if nothing concerns a partition."""
    space, watched, flags = client.space, transaction.watched, client.flags | ATOMIC
    commands = transaction.packed
    home = space.common_home((*islice(watched, 1), *transaction.keys))
    if any(row.is_script for row in transaction.rows):
        flags |= SCRIPTED
    if watched or any(row.is_write for row in transaction.rows):
        if flags & SCRIPTED:
            flags |= barred_channels(client)
        # No replies would mean that it was put off, so there is always a command.
        packed = _joined(commands or [pack((b"type", next(iter(watched))))])
        write = RedisWrite(space.namespace, home, flags, packed, tuple(watched.items()))
        return [ClientRequest(write, None, PROTOCOL_LIMITS)]
    if not commands:
        return []
    return [
        ClientRequest(
            RedisRead(space.namespace, home, flags, _joined(commands)), None, PROTOCOL_LIMITS
        )
    ]


def _joined(commands: list[bytes]) -> bytes:
    """Empties the list, which would double the memory of a large transaction in progress."""
    packed = b"".join([array_header(len(commands)), *commands])
    commands.clear()
    return packed


def _serve(client: Client, row: NodeLocalCommand, words: Words) -> bytes | Steps[bytes]:
    try:
        return row.serve(client, words)
    except CommandError as failure:
        return error(str(failure))
    except RefusedError as refusal:
        return refused(cast(Refusal, refusal.args[0]), may_repeat=False)


TRANSACTION_COMMANDS: Final[list[Command]] = [
    NodeLocalCommand("UNWATCH", 1, _unwatch, "Forgets the watched keys."),
    NodeLocalCommand("MULTI", 1, _multi, "Begins a transaction."),
    NodeLocalCommand("EXEC", 1, _exec, "Runs the transaction."),
    NodeLocalCommand("DISCARD", 1, _discard, "Drops the transaction."),
]
