"""Messages that a script publishes. They precede its reply, and the client's node sends them."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, cast

from cluster.primitives.redis.replies import CommandError
from cluster.state.packing import pack, unpack

if TYPE_CHECKING:
    from cluster.primitives.redis.command import Words

MARK: Final = 62
"""The first byte of such a reply, which is that of a push in RESP3."""
_HEAD_BYTES: Final = 5
CHANNEL_BYTES_MAX: Final = 4096


def check_channel(name: bytes) -> None:
    if len(name) > CHANNEL_BYTES_MAX:
        raise CommandError(f"ERR the channel has {len(name)} bytes: at most {CHANNEL_BYTES_MAX}")


def with_publications(reply: bytes, commands: list[Words]) -> bytes:
    if not commands:
        return reply
    packed = pack(commands)
    return b">" + len(packed).to_bytes(_HEAD_BYTES - 1, "big") + packed + reply


def take_publications(marked: bytes) -> tuple[bytes, tuple[Words, ...]]:
    """The reply, and the commands PUBLISH and SPUBLISH of one that begins with `MARK`."""
    end = _HEAD_BYTES + int.from_bytes(marked[1:_HEAD_BYTES], "big")
    return marked[end:], cast("tuple[Words, ...]", unpack(marked[_HEAD_BYTES:end]))
