"""What one Redis command, transaction or script may do. Errors are stored, so the level decides."""

from __future__ import annotations

from typing import Final

from cluster.primitives.redis.replies import TooMuchError
from flo.wire.messages.redis import (
    COMMANDS_MAX,
    LARGE_COMMANDS_MAX,
    LARGE_PACKED_BYTES_MAX,
    LARGE_REPLY_BYTES_MAX,
)

WRITE_COST: Final = 8
"""A written byte counts as so many bytes read."""
ELEMENT_MEMORY: Final = 256
"""What an element, and each further row for it, counts in the memory limit of a write."""
MEMORY_SHIFT: Final = 32
"""The last field of a write has the size limit of values in so many bits. The higher ones have the
memory limit in MiB, or 0 for none."""


def too_much_memory(nbytes: int) -> str:
    return (
        f"ERR the write needs more than {nbytes >> 20} MiB of memory: work in smaller parts, or"
        " give the nodes more memory (memory_bytes_max)"
    )


class Limits:
    __slots__ = (
        "commands",
        "effects",
        "effects_bytes",
        "elements",
        "read_bytes",
        "reply_bytes",
        "too_many",
        "too_many_bytes",
    )

    def __init__(
        self,
        *,
        commands: int,
        elements: int,
        read_bytes: int,
        reply_bytes: int,
        effects: int,
        effects_bytes: int,
    ) -> None:
        self.commands = commands
        self.elements = elements
        self.read_bytes = read_bytes
        self.reply_bytes = reply_bytes
        self.effects = effects
        """Commands with which a script or its transaction changes something."""
        self.effects_bytes = effects_bytes
        """Of those, of its messages and of its replies, which one log entry must carry."""
        self.too_many = f"ERR too many elements: at most {elements} at once; work in smaller parts"
        self.too_many_bytes = (
            f"ERR too much data: at most {read_bytes >> 20} MiB are read at once, or"
            f" {read_bytes // WRITE_COST >> 20} MiB written; work in smaller parts"
        )

    def check_reply(self, nbytes: int) -> None:
        if nbytes > self.reply_bytes:
            raise TooMuchError(
                f"ERR the reply has more than {self.reply_bytes} bytes: ask for less at once"
            )


SMALL: Final = Limits(
    commands=COMMANDS_MAX,
    elements=100_000,
    read_bytes=256 << 20,
    reply_bytes=8 << 20,
    effects=10_000,
    effects_bytes=3 << 20,
)
"""Below the level `LARGE_REDIS`."""
LARGE: Final = Limits(
    commands=LARGE_COMMANDS_MAX,
    elements=2_000_000,
    read_bytes=1 << 30,
    reply_bytes=LARGE_REPLY_BYTES_MAX,
    effects=500_000,
    effects_bytes=LARGE_PACKED_BYTES_MAX,
)
