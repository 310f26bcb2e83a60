"""Sends large messages in parts, so that node heartbeats and the messages of Raft pass them. No
I/O."""

from collections import deque
from collections.abc import Iterator
from typing import Final

from cluster.peers.frames import PARTED_BYTES_MAX, encode_part
from cluster.peers.packing import array_header, pack_value
from cluster.util.memory_budget import MemoryBudget

PART_BYTES: Final = 256 << 10
WINDOW: Final = 4
"""Parts that the peer has not confirmed. The buffers of a socket would take megabytes."""
QUEUED_BYTES_MAX: Final = 2 * PARTED_BYTES_MAX
ORDERED_BYTES_MAX: Final = 13 << 18
"""`send` does not cut such a message, since a blocking Redis command must not be overtaken."""
_BIN_32: Final = b"\xc6"


def pieces_of(value: object) -> Iterator[bytes]:
    """Packs a message bit by bit. At once, a reply of 128 MiB would stop the node for 0.2 s."""
    stack = [value]
    while stack:
        item = stack.pop()
        if isinstance(item, (list, tuple)):
            yield array_header(len(item))
            stack.extend(item[::-1])
        elif isinstance(item, bytes) and len(item) > PART_BYTES:
            yield _BIN_32 + len(item).to_bytes(4, "big")
            yield from slices_of(item)
        else:
            yield pack_value(item)


def slices_of(data: bytes | memoryview) -> Iterator[bytes]:
    for at in range(0, len(data), PART_BYTES):
        yield bytes(data[at : at + PART_BYTES])


class LargeMessageSender:
    """The large messages for one connection, which leave one after another."""

    __slots__ = ("_memory", "_messages", "_nbytes", "_sent")

    def __init__(self, memory: MemoryBudget | None = None) -> None:
        self._memory = memory or MemoryBudget(QUEUED_BYTES_MAX)
        self._messages: deque[tuple[Iterator[bytes], int]] = deque()
        self._nbytes = 0
        self._sent = 0

    def add(self, pieces: Iterator[bytes], nbytes: int) -> bool:
        """Queues a message of about this size; false if too much is queued."""
        if self._nbytes + nbytes > QUEUED_BYTES_MAX:
            return False
        self._messages.append((pieces, nbytes))
        self._count(nbytes)
        return True

    @property
    def is_busy(self) -> bool:
        return len(self._messages) > 0

    def clear(self) -> None:
        self._messages.clear()
        self._count(-self._nbytes)

    def _count(self, nbytes: int) -> None:
        self._nbytes += nbytes
        self._memory.sending += nbytes

    def take(self, confirmed: int) -> list[bytes]:
        """The frames that may be sent now that the peer has confirmed so many parts in all."""
        frames: list[bytes] = []
        while self._messages and self._sent - confirmed < WINDOW:
            frames.append(self._next_frame())
            self._sent += 1
        return frames

    def _next_frame(self) -> bytes:
        taken: list[bytes] = []
        nbytes = 0
        for piece in self._messages[0][0]:
            taken.append(piece)
            nbytes += len(piece)
            if nbytes >= PART_BYTES:
                return encode_part(b"".join(taken), is_last=False)
        self._count(-self._messages.popleft()[1])
        return encode_part(b"".join(taken), is_last=True)
