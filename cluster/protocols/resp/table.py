"""The table of all Redis commands. It yields `COMMAND` and docs/reference/redis-commands.md."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from cluster.levels import release_of
from cluster.primitives.redis.command import NO_KEYS, Command
from cluster.primitives.redis.replies import (
    CommandError,
    array,
    bulk,
    bulks,
    integer,
    mapping,
    null,
    set_of,
    shown,
    status,
    wrong_arity,
)
from cluster.primitives.redis.table import GROUPS as PARTITION_GROUPS
from cluster.primitives.redis.table import by_name, look_up
from cluster.protocols.resp.connection import CONNECTION_COMMANDS
from cluster.protocols.resp.errors import not_served, unknown
from cluster.protocols.resp.info import SERVER_COMMANDS
from cluster.protocols.resp.pubsub import PUBSUB_COMMANDS
from cluster.protocols.resp.sentinel import SENTINEL_COMMANDS
from cluster.protocols.resp.steps import NodeLocalCommand
from cluster.protocols.resp.transactions import TRANSACTION_COMMANDS

if TYPE_CHECKING:
    from cluster.primitives.redis.command import Words
    from cluster.protocols.resp.client import Client

NAMES_MAX: Final = 1000
"""Of one COMMAND INFO or COMMAND DOCS."""
_ARGUMENT: Final = re.compile(r"\[([^\]]*)\]|(\S+)")


def find(words: Words) -> Command | None:
    row = look_up(_COMMANDS, words)
    if row is _COMMAND and len(words) > 1:
        return _COMMANDS.get(b"command|" + words[1].lower())
    return row


def why_not(words: Words) -> str:
    """The error for a command without a row."""
    text, name = not_served(words), shown(words[0].lower())
    if text is not None or name not in _SUBCOMMANDS:
        return text or unknown(words)
    if len(words) == 1:
        return wrong_arity(name)
    return f"ERR unknown subcommand '{shown(words[1])}'. Try COMMAND DOCS {name.upper()}."


def _named(words: Words) -> list[Command | None]:
    if len(words) > NAMES_MAX:
        raise CommandError(f"ERR too many names: at most {NAMES_MAX}")
    names = [word.lower() for word in words] or list(_TOP)
    return [_TOP.get(name) or _COMMANDS.get(name) for name in names]


def _info(client: Client, words: Words) -> bytes:
    resp3 = client.resp3
    return array(
        [null(resp3) if row is None else _info_of(row, resp3) for row in _named(words[2:])]
    )


def _info_of(row: Command, resp3: bool) -> bytes:
    return array(
        [
            bulk(row.name.encode()),
            integer(row.arity),
            set_of([status(flag.encode()) for flag in row.flags if flag != "script"], resp3),
            *[integer(position) for position in row.keys],
            *[set_of([], resp3)] * 3,  # ACL categories, tips, key specifications
            array([_info_of(each, resp3) for each in _SUBCOMMANDS.get(row.name, [])]),
        ]
    )


def _docs(client: Client, words: Words) -> bytes:
    return _docs_of([row for row in _named(words[2:]) if row is not None], client.resp3)


def _docs_of(rows: list[Command], resp3: bool) -> bytes:
    docs: dict[bytes, bytes] = {}
    for row in rows:
        fields = {
            b"summary": bulk(row.summary.encode()),
            b"since": bulk(release_of(row.level).encode()),
            b"group": bulk(_GROUP_OF[row.name.partition("|")[0]].encode()),
        }
        if row.syntax:
            found = _ARGUMENT.findall(row.syntax)
            fields[b"arguments"] = array([_argument(each[0], each[1], resp3) for each in found])
        if row.name in _SUBCOMMANDS:
            fields[b"subcommands"] = _docs_of(_SUBCOMMANDS[row.name], resp3)
        docs[row.name.encode()] = mapping(fields, resp3)
    return mapping(docs, resp3)


def _argument(optional: str, required: str, resp3: bool) -> bytes:
    fields = {b"name": bulk((optional or required).encode()), b"type": bulk(b"string")}
    if optional:
        fields[b"flags"] = set_of([status(b"optional")], resp3)
    return mapping(fields, resp3)


def _count(_client: Client, _words: Words) -> bytes:
    return integer(len(_TOP))


def _list(_client: Client, words: Words) -> bytes:
    if len(words) > 2:
        raise CommandError("ERR 'COMMAND LIST FILTERBY' is not served by Flo: filter in the client")
    return bulks([*_TOP, *[row.name.encode() for row in _ROWS if row.is_sub]])


def _get_keys(_client: Client, words: Words) -> bytes:
    row = find(words[2:])
    if row is None:
        raise CommandError("ERR Invalid command specified")
    if not row.has_keys:
        raise CommandError("ERR The command has no key arguments")
    if not row.takes(len(words) - 2):
        raise CommandError("ERR Invalid number of arguments specified for command")
    return bulks(list(row.keys_in(words[2:])))


def _subcommands(rows: list[Command]) -> dict[str, list[Command]]:
    found: dict[str, list[Command]] = {}
    for row in rows:
        if row.is_sub:
            found.setdefault(row.name.partition("|")[0], []).append(row)
    return found


_COMMAND: Final = NodeLocalCommand("COMMAND", -1, _info, "Describes all commands.")
GROUPS: Final[dict[str, list[Command]]] = {
    **PARTITION_GROUPS,
    "transactions": PARTITION_GROUPS["transactions"] + TRANSACTION_COMMANDS,
    "pubsub": PUBSUB_COMMANDS,
    "connection": CONNECTION_COMMANDS,
    "sentinel": SENTINEL_COMMANDS,
    "server": [
        *SERVER_COMMANDS,
        _COMMAND,
        NodeLocalCommand("COMMAND|COUNT", 2, _count, "Counts the commands."),
        NodeLocalCommand("COMMAND|LIST", -2, _list, "Lists the names of the commands."),
        NodeLocalCommand("COMMAND|INFO [name ...]", -2, _info, "Returns arity, flags and keys."),
        NodeLocalCommand("COMMAND|DOCS [name ...]", -2, _docs, "Returns summary and syntax."),
        NodeLocalCommand(
            "COMMAND|GETKEYS command [word ...]",
            -4,
            _get_keys,
            "Returns the key arguments of a command.",
        ),
    ],
}

_ROWS: Final = [row for rows in GROUPS.values() for row in rows]
_COMMANDS: Final = by_name([_ROWS])
_SUBCOMMANDS: Final = _subcommands(_ROWS)
_GROUP_OF: Final = {
    row.name.partition("|")[0]: name for name, rows in GROUPS.items() for row in rows
}
_TOP: Final = {
    **{
        name.encode(): Command(name, -2, "", None, "Has subcommands.", keys=NO_KEYS)
        for name in _SUBCOMMANDS
    },
    **{row.name.encode(): row for row in _ROWS if not row.is_sub},
}
