"""Decides when a node's next turn begins, so that concurrent callers share it.

Callers with a connection each send their commands one by one. A round of replication costs the
nodes as much as dozens of commands, and another poll of the sockets costs little. So a turn is put
off for as long as each poll brings more input. Nothing sleeps: an empty poll starts the turn.
"""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.util.clock import Clock

GATHER_S: Final = 0.004
"""After this time no further poll begins."""
INPUTS_MAX: Final = 256
"""Nor with so many inputs: more would save little, and lengthen the turn."""
LONE_INPUTS: Final = 2
"""What a lone caller brings to one turn at most: the acknowledgements of both followers."""
LONE_TURNS: Final = 3
"""After so many turns in a row without more input, such a turn begins without another poll."""


class InputGatherer:
    """Calls `run_turn` soon after any input, and `between_polls` whenever it puts that off."""

    def __init__(
        self,
        call_soon: Callable[[Callable[[], None]], object],
        clock: Clock,
        run_turn: Callable[[], None],
        between_polls: Callable[[], None],
    ) -> None:
        self.count_commands: Callable[[], int] = lambda: 0
        """Those that the callbacks of `before_turn` will submit."""
        self._call_soon = call_soon
        self._clock = clock
        self._run_turn = run_turn
        self._between_polls = between_polls
        self._senders: deque[Callable[[], None]] = deque()
        self._is_scheduled = False
        self._inputs = 0
        self._counted = 0
        """The inputs and unsubmitted commands at the last poll; 0 before the first of a turn."""
        self._until = 0.0
        self._lone_turns = LONE_TURNS

    def add(self) -> None:
        """Notes one input: a command, a read, a peer's message or a due timer."""
        self._inputs += 1
        if not self._is_scheduled:
            self._schedule()

    def before_turn(self, send: Callable[[], None]) -> None:
        """What `send` submits is in the next turn, also if that was requested earlier."""
        self._senders.append(send)
        if not self._is_scheduled:
            self._schedule()

    def _schedule(self) -> None:
        self._is_scheduled = True
        self._call_soon(self._after_poll)

    def _after_poll(self) -> None:
        senders = self._senders
        count = self._inputs + self.count_commands() if senders else self._inputs
        if count > LONE_INPUTS:
            self._lone_turns = 0
        if self._lone_turns < LONE_TURNS and self._expects_more(count):
            self._schedule()
            self._between_polls()
            return
        if count <= LONE_INPUTS:
            self._lone_turns += 1
        try:
            for _ in range(len(senders)):
                senders.popleft()()
        finally:
            self._inputs = self._counted = 0
            self._is_scheduled = False
            if senders:
                self._schedule()
            self._run_turn()

    def _expects_more(self, count: int) -> bool:
        before, self._counted = self._counted, count
        if not before < count < INPUTS_MAX:
            return False
        now = self._clock.monotonic()
        if not before:
            self._until = now + GATHER_S
        return now < self._until
