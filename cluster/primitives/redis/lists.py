"""Commands on lists."""

from typing import Final

from cluster.primitives.redis.command import Command

LIST_COMMANDS: Final[list[Command]] = []
