"""Holds a node's next turn back while Redis commands keep arriving.

Each Redis client has a connection of its own, so their commands arrive one by one. A log entry
costs every replica as much as dozens of commands, and another poll of the sockets costs little.
"""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.util.clock import Clock

DELAY_S: Final = 0.004
"""After this time no further poll begins. Nothing sleeps: a poll without a command ends the
delay."""


class TurnDelay:
    """Both methods stand in for `call_soon` of the event loop."""

    def __init__(self, call_soon: Callable[[Callable[[], None]], object], clock: Clock) -> None:
        self.count_commands: Callable[[], int] = lambda: 0
        """Those that the callbacks of `before_turn` will submit."""
        self._call_soon = call_soon
        self._clock = clock
        self._senders: deque[Callable[[], None]] = deque()
        self._turns: deque[Callable[[], None]] = deque()
        self._is_scheduled = False
        self._counted = 0
        self._until = 0.0

    def before_turn(self, send: Callable[[], None]) -> None:
        """What `send` submits is in the next turn, also if that was requested earlier."""
        self._senders.append(send)
        self._schedule()

    def call_soon(self, turn: Callable[[], None]) -> None:
        self._turns.append(turn)
        self._schedule()

    def _schedule(self) -> None:
        if not self._is_scheduled:
            self._is_scheduled = True
            self._call_soon(self._run)

    def _run(self) -> None:
        try:
            if self._senders and self._expects_more():
                return
            self._counted = 0
            for _ in range(len(self._senders)):
                self._senders.popleft()()
            for _ in range(len(self._turns)):
                self._turns.popleft()()
        finally:
            self._is_scheduled = False
            if self._senders or self._turns:
                self._schedule()

    def _expects_more(self) -> bool:
        before, self._counted = self._counted, self.count_commands()
        if self._counted <= before:
            return False
        now = self._clock.monotonic()
        if not before:
            self._until = now + DELAY_S
        return now < self._until
