"""How many changes a replica collects before it stores them."""

from pathlib import Path

from cluster.assembly.data import OpenNodeStorage
from cluster.partition.store_throttle import (
    BYTES_LEAST,
    STORE_S,
    StateFlushCooldown,
    StateFlushThrottle,
)
from tests.unit.node.data_kit import config
from tests.unit.node.kit import ManualClock
from tests.unit.state.helpers import START_MS, commands_entry, put

MIB = 1 << 20
MOST = 8 * MIB
STEP = 16 << 10


def store(pace: StateFlushThrottle, clock: ManualClock, nbytes: int, seconds: float) -> None:
    pace.begin()
    clock.advance(seconds)
    pace.stored(nbytes)


def due_at(pace: StateFlushThrottle) -> int:
    return next(nbytes for nbytes in range(0, 2 * MOST, STEP) if pace.is_due(nbytes))


def stores(
    pace: StateFlushThrottle, clock: ManualClock, s_per_mib: float, count: int = 6
) -> list[int]:
    """The sizes of the next stores, with a rest after each."""
    sizes = []
    for _ in range(count):
        sizes.append(due_at(pace))
        store(pace, clock, sizes[-1], sizes[-1] / MIB * s_per_mib)
        clock.advance(100.0)
    return sizes


def test_cheap_stores_grow_in_steps_and_stay_within_the_memory() -> None:
    clock = ManualClock()
    sizes = stores(StateFlushThrottle(MOST, clock, StateFlushCooldown()), clock, 0.001)
    assert sizes[:4] == [3 * MIB // 2, 3 * MIB, 6 * MIB, 6 * MIB]


def test_stores_that_become_expensive_are_short_after_one_of_them() -> None:
    clock = ManualClock()
    pace = StateFlushThrottle(MOST, clock, StateFlushCooldown())
    stores(pace, clock, 0.001)
    for nbytes in stores(pace, clock, 0.02)[1:]:
        assert STORE_S / 2 < nbytes / MIB * 0.02 <= STORE_S


def test_slow_disk_does_not_make_stores_tiny() -> None:
    clock = ManualClock()
    assert (
        stores(StateFlushThrottle(MOST, clock, StateFlushCooldown()), clock, 5.0)[-1]
        == 3 * BYTES_LEAST // 4
    )
    assert (
        stores(StateFlushThrottle(MIB // 4, clock, StateFlushCooldown()), clock, 5.0)[-1]
        == 3 * MIB // 16
    )


def test_small_store_changes_nothing() -> None:
    clock = ManualClock()
    pace = StateFlushThrottle(MOST, clock, StateFlushCooldown())
    before = due_at(pace)
    store(pace, clock, 100, 0.002)
    clock.advance(1.0)
    assert due_at(pace) == before


def test_partition_waits_after_the_store_of_another_unless_it_is_at_its_limit() -> None:
    clock, rest = ManualClock(), StateFlushCooldown()
    first, second = StateFlushThrottle(MIB, clock, rest), StateFlushThrottle(MIB, clock, rest)
    store(first, clock, MIB, 0.04)
    clock.advance(0.039)
    assert due_at(second) == MIB
    clock.advance(0.002)
    assert due_at(second) == 3 * MIB // 4


def test_replicas_of_a_node_begin_with_small_stores(tmp_path: Path) -> None:
    data = OpenNodeStorage(config(tmp_path, partition_count=2))
    replica = next(iter(data.replicas.values()))
    for index in range(1, 5):
        entry = commands_entry(index, START_MS, put(b"%d" % index, bytes(600_000)))
        replica.apply([entry], index)
    assert replica.stored_index == 3
    data.close()
