"""All Redis commands that run in a partition. The protocol handler adds those of the connection."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.primitives.redis.event_setting import EVENT_INTERNALS
from cluster.primitives.redis.geo.commands import GEO_COMMANDS
from cluster.primitives.redis.geo.search import GEO_SEARCHES
from cluster.primitives.redis.hashes.commands import HASH_COMMANDS
from cluster.primitives.redis.hll.commands import HLL_COMMANDS
from cluster.primitives.redis.keys.commands import KEY_COMMANDS, WATCH
from cluster.primitives.redis.keys.expiry import EXPIRY_COMMANDS
from cluster.primitives.redis.keys.listing import INTERNAL_COMMANDS, LISTING_COMMANDS
from cluster.primitives.redis.keys.sorting import SORT_COMMANDS
from cluster.primitives.redis.lists.commands import LIST_COMMANDS
from cluster.primitives.redis.lists.pops import LIST_POPS, ZSET_POPS
from cluster.primitives.redis.scripts.commands import SCRIPT_COMMANDS, SCRIPT_INTERNALS
from cluster.primitives.redis.sets.commands import SET_COMMANDS
from cluster.primitives.redis.streams.table import STREAM_COMMANDS, STREAM_INTERNALS
from cluster.primitives.redis.strings.bitmaps import BITMAP_COMMANDS
from cluster.primitives.redis.strings.commands import STRING_COMMANDS
from cluster.primitives.redis.zsets.algebra import ZSET_ALGEBRA
from cluster.primitives.redis.zsets.reads import ZSET_READS
from cluster.primitives.redis.zsets.writes import ZSET_WRITES

if TYPE_CHECKING:
    from cluster.primitives.redis.command import Command, Words

GROUPS: Final = {
    "string": STRING_COMMANDS,
    "generic": KEY_COMMANDS + EXPIRY_COMMANDS + LISTING_COMMANDS + SORT_COMMANDS,
    "hash": HASH_COMMANDS,
    "list": LIST_COMMANDS + LIST_POPS,
    "set": SET_COMMANDS,
    "sorted-set": ZSET_WRITES + ZSET_READS + ZSET_ALGEBRA + ZSET_POPS,
    "bitmap": BITMAP_COMMANDS,
    "hyperloglog": HLL_COMMANDS,
    "geo": GEO_COMMANDS + GEO_SEARCHES,
    "stream": STREAM_COMMANDS,
    "scripting": SCRIPT_COMMANDS,
    "transactions": [WATCH],
}
"""By the names of groups in `COMMAND DOCS`."""


def by_name(groups: list[list[Command]]) -> dict[bytes, Command]:
    """In lower and in upper case, as clients send them."""
    lower = {command.name.encode(): command for group in groups for command in group}
    return lower | {name.upper(): command for name, command in lower.items()}


def look_up(commands: dict[bytes, Command], words: Words) -> Command | None:
    """The row of a command, or of a subcommand, whose name is such as "client|id"."""
    found = commands.get(words[0])
    if found is None:
        found = commands.get(words[0].lower())
    if found is not None:
        return None if found.is_sub else found
    return commands.get(b"|".join(words[:2]).lower())


PUBLIC: Final = by_name(list(GROUPS.values()))
COMMANDS: Final = PUBLIC | by_name(
    [INTERNAL_COMMANDS, SCRIPT_INTERNALS, STREAM_INTERNALS, EVENT_INTERNALS]
)
"""With those that only nodes send."""
