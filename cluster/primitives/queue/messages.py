"""A message of a queue, as decoded from its rows; see `rows.py`."""

from __future__ import annotations

from typing import Final

READY: Final = 0
DELAYED: Final = 1
LEASED: Final = 2
DEAD: Final = 3
"""The states of a message. Rows of QUEUE_STATE hold the numbers of the two in the middle."""


class MessageBody:
    """A message as it was enqueued."""

    __slots__ = ("enqueued_at_ms", "payload", "priority")

    def __init__(self, enqueued_at_ms: int, priority: int, payload: bytes) -> None:
        self.enqueued_at_ms = enqueued_at_ms
        self.priority = priority
        self.payload = payload


class Message:
    """A message without its body; `size` is that of its payload. One object passes through the
    states: whoever has taken it out of one may change it.

    `deliveries` only grows from level 5 on, so it is the token of the latest delivery. The
    `excused` ones do not count. `dedup` is the key of its row in QUEUE_DEDUP, if it has one.
    """

    __slots__ = (
        "at_ms",
        "death",
        "dedup",
        "deliveries",
        "excused",
        "key",
        "priority",
        "sequence",
        "size",
        "state",
    )

    def __init__(self, state: int, sequence: int, priority: int, size: int) -> None:
        self.state = state
        self.sequence = sequence
        self.priority = priority
        self.size = size
        self.deliveries = 0
        self.excused = 0
        self.dedup = b""
        self.key = b""
        """If it is ready: the key of its row, which is its place in the order of delivery."""
        self.at_ms = 0
        """If it is delayed or leased: when it becomes ready."""
        self.death = 0
        """If it is dead: its number among the dead letters."""

    @property
    def attempts(self) -> int:
        """The deliveries that count."""
        return self.deliveries - self.excused
