"""Commands on sets."""

from typing import Final

from cluster.primitives.redis.command import Command

SET_COMMANDS: Final[list[Command]] = []
