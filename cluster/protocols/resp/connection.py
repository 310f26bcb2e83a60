"""Commands of the connection."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.primitives.redis.keys.commands import database_number
from cluster.primitives.redis.numbers import to_int
from cluster.primitives.redis.replies import (
    EMPTY_ARRAY,
    OK,
    SYNTAX,
    CommandError,
    bulk,
    bulks,
    integer,
    mapping,
    null,
    shown,
    status,
    verbatim,
    wrong_arity,
)
from cluster.protocols.resp.client import Keyspace
from cluster.protocols.resp.info import REDIS_VERSION
from cluster.protocols.resp.steps import NodeLocalCommand, RefusedError
from cluster.protocols.resp.subscriptions import CHANNEL, PATTERN, SHARD
from flo.wire.limits import NAMESPACE_BYTES_MAX
from flo.wire.messages.access import ADMIN

if TYPE_CHECKING:
    from cluster.primitives.redis.command import Command, Words
    from cluster.protocols.resp.client import Client

NAME_BYTES_MAX: Final = 512
_TYPES: Final = (b"normal", b"master", b"replica", b"slave", b"pubsub")


def _echo(_client: Client, words: Words) -> bytes:
    return bulk(words[1])


def _ping(client: Client, words: Words) -> bytes:
    if len(words) > 2:
        raise CommandError(wrong_arity("ping"))
    if client.subscribed_bytes and not client.resp3:
        return bulks([b"pong", words[1] if len(words) == 2 else b""])
    return bulk(words[1]) if len(words) == 2 else status(b"PONG")


def _quit(client: Client, _words: Words) -> bytes:
    client.is_leaving = True
    return OK


def _reset(client: Client, _words: Words) -> bytes:
    client.reset()
    client.caller.forget_key()
    return status(b"RESET")


def _select(client: Client, words: Words) -> bytes:
    name = words[1]
    if not name.strip(b"+-.0123456789 "):
        client.number = database_number(name)
        client.space = client.server.databases[client.number]
    elif len(name) > NAMESPACE_BYTES_MAX or 0 in name:
        raise CommandError(
            f"ERR a namespace must have at most {NAMESPACE_BYTES_MAX} bytes and no NUL byte"
        )
    else:
        client.number, client.space = -1, Keyspace(name, client.space.partition_count)
    return OK


def _auth(client: Client, words: Words) -> bytes:
    if len(words) > 3:
        raise CommandError(SYNTAX)
    _present(client, words[-1])
    return OK


def _present(client: Client, key: bytes | None) -> None:
    """Without a key, the client must have sent one before."""
    caller = client.caller
    refusal = caller.refuse_right(0, None, "hello") if key is None else caller.present(key)
    if refusal is not None:
        raise RefusedError(refusal)


def _hello(client: Client, words: Words) -> bytes:
    version, name, at = 3 if client.resp3 else 2, client.name, 2
    key: bytes | None = None
    if len(words) > 1:
        version = to_int(words[1], "ERR Protocol version is not an integer or out of range")
    if version not in (2, 3):
        raise CommandError("NOPROTO unsupported protocol version")
    while at < len(words):
        if words[at].upper() == b"AUTH" and at + 2 < len(words):
            key = words[at + 2]
            at += 3
        elif words[at].upper() == b"SETNAME" and at + 1 < len(words):
            name = _checked("Client names", words[at + 1])
            at += 2
        else:
            raise CommandError(f"ERR Syntax error in HELLO option '{shown(words[at])}'")
    _present(client, key)
    client.resp3, client.name = version == 3, name
    fields = {
        b"server": bulk(b"redis"),
        b"version": bulk(REDIS_VERSION.encode()),
        b"proto": integer(version),
        b"id": integer(client.id),
        b"mode": bulk(b"standalone"),
        b"role": bulk(b"master"),
        b"modules": EMPTY_ARRAY,
    }
    return mapping(fields, client.resp3)


def _checked(what: str, name: bytes) -> bytes:
    """A name that cannot break a line of CLIENT LIST."""
    if len(name) > NAME_BYTES_MAX:
        raise CommandError(f"ERR {what} can have at most {NAME_BYTES_MAX} bytes")
    if name and not 33 <= min(name) <= max(name) <= 126:
        raise CommandError(f"ERR {what} cannot contain spaces, newlines or special characters.")
    return name


def _id(client: Client, _words: Words) -> bytes:
    return integer(client.id)


def _get_name(client: Client, _words: Words) -> bytes:
    return bulk(client.name) if client.name else null(client.resp3)


def _set_name(client: Client, words: Words) -> bytes:
    client.name = _checked("Client names", words[2])
    return OK


def _set_info(client: Client, words: Words) -> bytes:
    if words[2].lower() not in client.library:
        raise CommandError(f"ERR Unrecognized option '{shown(words[2])}'")
    client.library[words[2].lower()] = _checked(shown(words[2]), words[3])
    return OK


def _switch(_client: Client, words: Words) -> bytes:
    if words[2].upper() not in (b"ON", b"OFF"):
        raise CommandError(SYNTAX)
    return OK


def _reply(client: Client, words: Words) -> bytes:
    mode = words[2].upper()
    if mode == b"SKIP":
        client.skips = 2  # This reply, and the next.
    else:
        _switch(client, words)
        client.is_silent, client.skips = mode == b"OFF", 0
    return OK


def _line(client: Client) -> bytes:
    transaction = client.transaction if client.is_queueing else None
    now = client.server.clock.monotonic()
    states = {"P": client.subscribed_bytes > 0, "x": client.is_queueing, "b": client.is_blocked}
    flags = "".join([flag for flag, holds in states.items() if holds]) or "N"
    # redis-py needs the fields that are always 0.
    return (
        f"id={client.id} addr={client.link.address('peername')}"
        f" laddr={client.link.address('sockname')} name={client.name.decode()}"
        f" age={int(now - client.connected_at)} idle={int(now - client.heard_at)}"
        f" flags={flags} db={client.number} sub={len(client.names[CHANNEL])}"
        f" psub={len(client.names[PATTERN])} ssub={len(client.names[SHARD])}"
        f" multi={-1 if transaction is None else transaction.count}"
        " qbuf=0 qbuf-free=0 argv-mem=0 obl=0 oll=0 omem=0 tot-mem=0 user=default"
        f" resp={3 if client.resp3 else 2} lib-name={client.library[b'lib-name'].decode()}"
        f" lib-ver={client.library[b'lib-ver'].decode()}\n"
    ).encode()


def _info(client: Client, _words: Words) -> bytes:
    return verbatim(_line(client), client.resp3)


def _list(client: Client, words: Words) -> bytes:
    clients, grant = list(client.server.clients.values()), client.caller.grant
    if not grant.allows(ADMIN, None):
        clients = [each for each in clients if each.caller.grant is grant]
    if len(words) > 3 and words[2].upper() == b"ID":
        ids = {to_int(word, "ERR Invalid client ID") for word in words[3:]}
        clients = [each for each in clients if each.id in ids]
    elif len(words) == 4 and words[2].upper() == b"TYPE":
        clients = [each for each in clients if _matches(each, b"TYPE", words[3])]
    elif len(words) > 2:
        raise CommandError(SYNTAX)
    return verbatim(b"".join([_line(each) for each in clients]), client.resp3)


def _kill(client: Client, words: Words) -> bytes:
    is_short = len(words) == 3
    pairs: Words = (b"ADDR", words[2], b"SKIPME", b"no") if is_short else words[2:]
    filters = {pairs[at - 1].upper(): pairs[at] for at in range(1, len(pairs), 2)}
    skips = filters.pop(b"SKIPME", b"yes").lower()
    if len(pairs) % 2 or skips not in (b"yes", b"no"):
        raise CommandError(SYNTAX)
    found = [each for each in client.server.clients.values() if not each.is_leaving]
    for name, value in filters.items():
        _matches(client, name, value)  # Checks the filter even if no client is left.
        found = [each for each in found if _matches(each, name, value)]
    found = [each for each in found if each is not client or skips == b"no"]
    if is_short and not found:
        raise CommandError("ERR No such client")
    for each in found:
        each.is_leaving = True
        if each is not client:
            each.link.abort()
    return OK if is_short else integer(len(found))


def _matches(client: Client, name: bytes, value: bytes) -> bool:
    if name == b"ID":
        return client.id == to_int(value, "ERR client-id should be greater than 0")
    if name in (b"ADDR", b"LADDR"):
        return client.link.address("peername" if name == b"ADDR" else "sockname").encode() == value
    if name == b"USER":
        return value == b"default"
    if name != b"TYPE":
        raise CommandError(SYNTAX)
    if value.lower() not in _TYPES:
        raise CommandError(f"ERR Unknown client type '{shown(value)}'")
    return value.lower() == (b"pubsub" if client.subscribed_bytes else b"normal")


CONNECTION_COMMANDS: Final[list[Command]] = [
    NodeLocalCommand("PING [message]", -1, _ping, "Checks the connection."),
    NodeLocalCommand("ECHO message", 2, _echo, "Returns the message."),
    NodeLocalCommand("QUIT", -1, _quit, "Closes the connection."),
    NodeLocalCommand("RESET", 1, _reset, "Resets the connection's state."),
    NodeLocalCommand("SELECT number|namespace", 2, _select, "Chooses a database or a namespace."),
    NodeLocalCommand(
        "AUTH [user] password", -2, _auth, "Authenticates with an API key as the password."
    ),
    NodeLocalCommand(
        "HELLO [2|3] [AUTH user password] [SETNAME name]", -1, _hello, "Chooses RESP2 or RESP3."
    ),
    NodeLocalCommand("CLIENT|ID", 2, _id, "Returns the id of the connection."),
    NodeLocalCommand("CLIENT|INFO", 2, _info, "Describes the connection."),
    NodeLocalCommand(
        "CLIENT|LIST [TYPE type|ID id ...]", -2, _list, "Lists this node's clients.", "admin"
    ),
    NodeLocalCommand(
        "CLIENT|KILL filter [value ...]", -3, _kill, "Disconnects clients of this node.", "admin"
    ),
    NodeLocalCommand("CLIENT|GETNAME", 2, _get_name, "Returns the name of the connection."),
    NodeLocalCommand("CLIENT|SETNAME name", 3, _set_name, "Names the connection."),
    NodeLocalCommand(
        "CLIENT|SETINFO LIB-NAME|LIB-VER value",
        4,
        _set_info,
        "Sets the client library's name or version.",
    ),
    NodeLocalCommand("CLIENT|NO-EVICT ON|OFF", 3, _switch, "Has no effect: nothing is evicted."),
    NodeLocalCommand("CLIENT|NO-TOUCH ON|OFF", 3, _switch, "Has no effect: nothing is evicted."),
    NodeLocalCommand("CLIENT|REPLY ON|OFF|SKIP", 3, _reply, "Turns replies on or off."),
]
