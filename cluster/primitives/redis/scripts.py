"""Commands that run and store scripts."""

from typing import Final

from cluster.primitives.redis.command import Command

SCRIPT_COMMANDS: Final[list[Command]] = []
SCRIPT_INTERNALS: Final[list[Command]] = []
