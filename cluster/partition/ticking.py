"""Gives ticks to the partitions that are awake, and sends this node's pulses."""

from typing import TYPE_CHECKING, Final

from cluster.peers.packing import pack_message
from cluster.raft.messages import PULSE
from cluster.raft.pulses import PULSE_S, Pulses

if TYPE_CHECKING:
    from cluster.partition.partition import Partition
    from cluster.partition.turn import Network, Turns
    from cluster.util.clock import Clock

_SLEEP_S: Final = 1.0
"""A sleeping partition is looked at after so long, as something in its state may have expired."""


class Ticking:
    def __init__(
        self,
        partitions: "dict[int, Partition]",
        pulses: Pulses,
        turns: "Turns",
        network: "Network",
        clock: "Clock",
    ) -> None:
        self._partitions = partitions
        self._pulses = pulses
        self._turns = turns
        self._network = network
        self._clock = clock
        self._ticked_at = self._pulsed_at = self._woke_at = clock.monotonic()
        self._pulse = b""
        self._pulse_of = self._idle_of = -1
        """The count of turns when the pulse was made, and when all partitions were idle. Both hold
        until the next turn, or until all partitions are woken."""

    @property
    def is_idle(self) -> bool:
        """True if no partition needs the next tick."""
        if self._idle_of != self._turns.count:
            for partition in self._partitions.values():
                if not partition.is_asleep and not self._waits_for_nothing(partition):
                    return False
            self._idle_of = self._turns.count
        return not self._pulses.is_waiting

    def pulse(self) -> None:
        """Tells the peers which groups this node leads, if that is due."""
        now = self._clock.monotonic()
        if now < self._pulsed_at + PULSE_S or not self._pulses.peers:
            return
        self._pulsed_at = now
        if self._pulse_of != self._turns.count:
            self._pulse, self._pulse_of = self._new_pulse(), self._turns.count
        for node in self._pulses.peers:
            self._network.send_packed(node, self._pulse)
        self._network.flush()

    def _new_pulse(self) -> bytes:
        pulse: list[object] = [PULSE]
        for partition in self._partitions.values():
            if partition.group.is_leader and not partition.broken:
                pulse.append(partition.partition_id)
                pulse.append(partition.group.term)
        return pack_message(pulse)

    def tick(self) -> None:
        now, pulses = self._clock.monotonic(), self._pulses
        pulses.pass_time(now, now - self._ticked_at)
        self._ticked_at = now
        wakes_all = pulses.has_news or now >= self._woke_at + _SLEEP_S
        if wakes_all:
            pulses.has_news, self._woke_at = False, now
            self._pulse_of = self._idle_of = -1
        for partition in self._partitions.values():
            if (wakes_all or not partition.is_asleep) and partition.takes_part and partition.tick():
                self._turns.request(partition)
        self._turns.tick()

    def _waits_for_nothing(self, partition: "Partition") -> bool:
        if partition.broken:
            return True
        group = partition.group
        # Without a reachable leader, an election is due soon.
        in_sight = group.is_leader or self._network.connected(group.leader)
        return in_sight and partition.is_idle
