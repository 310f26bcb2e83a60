"""The node's part of `[redis] confirm_pops`: learns whether clients have the replies of their
blocking pops, and tells the partitions, which keep the elements meanwhile."""

from __future__ import annotations

import logging
from collections import deque
from functools import partial
from typing import TYPE_CHECKING, Final

from cluster.levels import CONFIRMED_POPS
from cluster.primitives.redis.unconfirmed import SETTLE_POPS, SETTLED_MAX
from cluster.primitives.redis.unconfirmed_rows import ID_BYTES
from flo.wire.status import Refusal

if TYPE_CHECKING:
    from collections.abc import Callable
    from random import Random

    from cluster.protocols.handler import HandlerConnection
    from cluster.routing.calls import Outcome
    from cluster.routing.dispatch import Dispatcher

logger: Final = logging.getLogger("flo.gateway")

RENEW_S: Final = 1.0
_RETRY_S: Final = 0.1


class Holder:
    """The pops that this node has under one id in one partition."""

    __slots__ = ("confirmed", "due_at", "id", "is_sending", "kept", "partition", "returning")

    def __init__(self, partition: int, holder_id: bytes) -> None:
        self.partition = partition
        self.id = holder_id
        self.kept = 0
        """Pops that have a reply, and no verdict."""
        self.confirmed: list[bytes] = []
        self.returning: list[bytes] = []
        """Numbers that the partition has yet to be told, the newest last."""
        self.is_sending = False
        self.due_at = 0.0


class Pop:
    __slots__ = ("holder", "input_end", "number", "reply_end")

    def __init__(self, holder: Holder, number: bytes) -> None:
        self.holder = holder
        self.number = number
        self.reply_end = 0
        """The position after its reply in the connection's output."""
        self.input_end = 0
        """The input up to this position had arrived before the reply."""


class PopConfirmer:
    """Has one command in progress for each holder. It carries the verdicts since the last one, and
    shares a log entry with the client's command that has caused it."""

    def __init__(
        self,
        dispatcher: Dispatcher,
        level: Callable[[], int],
        rng: Random,
        call_soon: Callable[[Callable[[], None]], object],
    ) -> None:
        self._dispatcher = dispatcher
        self._level = level
        self._rng = rng
        self._call_soon = call_soon
        self._current: dict[int, Holder] = {}
        self._busy: dict[Holder, None] = {}
        """Those with pops or verdicts."""
        self._count = 0
        self._is_allowed = False
        self._has_warned = False
        dispatcher.on_tick.append(self._tick)

    def begin(self, partition: int) -> Pop | None:
        """Names one attempt to pop; None while the cluster's level does not allow that."""
        self._is_allowed = self._is_allowed or self._level() >= CONFIRMED_POPS
        if not self._is_allowed:
            if not self._has_warned:
                self._has_warned = True
                logger.warning(
                    "[redis] confirm_pops has no effect until the cluster reaches level %d: "
                    "finish the upgrade of all nodes",
                    CONFIRMED_POPS,
                )
            return None
        holder = self._current.get(partition)
        if holder is None:
            holder = self._current[partition] = Holder(partition, self._rng.randbytes(ID_BYTES))
        self._count += 1
        return Pop(holder, self._count.to_bytes(ID_BYTES, "big"))

    def keep(self, pop: Pop) -> None:
        """The pop has taken something. `settle` must follow."""
        holder = pop.holder
        holder.kept += 1
        if holder not in self._busy:
            self._busy[holder] = None
            holder.due_at = self._dispatcher.now() + RENEW_S

    def settle(self, pop: Pop, *, is_confirmed: bool) -> None:
        holder = pop.holder
        holder.kept -= 1
        (holder.confirmed if is_confirmed else holder.returning).append(pop.number)
        if not holder.is_sending:
            holder.is_sending = True
            self._call_soon(partial(self._send, holder))

    def abandon(self, pop: Pop) -> None:
        """The outcome of the pop is unknown. It may even run after its return was asked for, so
        later pops get another holder, and the lease of this one ends some day."""
        if self._current.get(pop.holder.partition) is pop.holder:
            del self._current[pop.holder.partition]
        self.keep(pop)
        self.settle(pop, is_confirmed=False)

    def _tick(self, now: float) -> None:
        for holder in list(self._busy):
            if holder.is_sending:
                continue
            if not (holder.kept or holder.confirmed or holder.returning):
                del self._busy[holder]
            elif now >= holder.due_at:
                self._send(holder)

    def _send(self, holder: Holder) -> None:
        confirmed, returning = holder.confirmed[-SETTLED_MAX:], holder.returning[-SETTLED_MAX:]
        del holder.confirmed[-SETTLED_MAX:]
        del holder.returning[-SETTLED_MAX:]
        holder.is_sending, holder.due_at = True, self._dispatcher.now() + RENEW_S
        args = (holder.id, b"".join(confirmed), b"".join(returning))
        done = partial(self._sent, holder, confirmed, returning)
        self._dispatcher.write(holder.partition, SETTLE_POPS, args, None, done)

    def _sent(
        self, holder: Holder, confirmed: list[bytes], returning: list[bytes], outcome: Outcome
    ) -> None:
        left = None if isinstance(outcome, Refusal) or outcome[0] != 0 else outcome[1]
        if not isinstance(left, bytes):
            holder.confirmed = confirmed + holder.confirmed
            holder.returning = holder.returning + returning
            holder.is_sending, holder.due_at = False, self._dispatcher.now() + _RETRY_S
            return
        holder.returning += [left[at : at + ID_BYTES] for at in range(0, len(left), ID_BYTES)]
        holder.is_sending = len(holder.confirmed) + len(holder.returning) > 0
        if holder.is_sending:
            self._call_soon(partial(self._send, holder))


class UnconfirmedReplies:
    """The pops of one connection whose replies the client may lack.

    Input confirms a pop only if the client's machine has acknowledged the reply, and the input had
    not arrived before the reply was made. An orderly close needs only the first, or a program that
    pops once and exits would get the same element for ever.
    """

    __slots__ = ("_confirmer", "_input_bytes", "_link", "_pops")

    def __init__(self, confirmer: PopConfirmer, link: HandlerConnection) -> None:
        self._confirmer = confirmer
        self._link = link
        self._pops: deque[Pop] = deque()
        self._input_bytes = 0

    def add(self, pop: Pop, reply_bytes: int) -> bool:
        """Notes the connection's next reply. False if the client has gone: the pop returns."""
        self._confirmer.keep(pop)
        unread = self._link.unread_input()
        if unread is None:
            self._confirmer.settle(pop, is_confirmed=False)
            return False
        pop.input_end = self._input_bytes + unread
        pop.reply_end = self._link.output_bytes() + reply_bytes
        self._pops.append(pop)
        return True

    def note_input(self, nbytes: int) -> None:
        """0 stands for an orderly close by either side."""
        self._input_bytes += nbytes
        pops = self._pops
        acknowledged = self._link.acknowledged_bytes() if pops else 0
        while pops and pops[0].reply_end <= acknowledged:
            if nbytes and pops[0].input_end >= self._input_bytes:
                break
            self._confirmer.settle(pops.popleft(), is_confirmed=True)

    def lose(self) -> None:
        """The connection has ended."""
        while self._pops:
            self._confirmer.settle(self._pops.popleft(), is_confirmed=False)
