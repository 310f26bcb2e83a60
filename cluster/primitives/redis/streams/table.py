"""Commands on streams."""

from typing import Final

from cluster.primitives.redis.command import Command

STREAM_COMMANDS: Final[list[Command]] = []
STREAM_INTERNALS: Final[list[Command]] = []
