"""Commands on hashes."""

from typing import Final

from cluster.primitives.redis.command import Command

HASH_COMMANDS: Final[list[Command]] = []
