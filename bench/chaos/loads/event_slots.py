"""Which slots of its schedule the runs of a function are."""

from collections.abc import Collection
from typing import NoReturn

from flo.functions._store.gateway import Gateway
from flo.functions._store.schedules import run_of_slot
from flo.wire.messages.run_ids import parse_id


class ScheduleSlots(Gateway):
    """Derives ids as the engine does, without a cluster."""

    def __init__(self, namespace: str, partitions: int, interval_ms: int) -> None:
        super().__init__(_no_caller, namespace.encode())
        self._partitions = partitions
        self._interval_ms = interval_ms

    @property
    def partition_count(self) -> int:
        return self._partitions

    def of(self, function: str, runs: Collection[str], from_ms: int, to_ms: int) -> dict[str, int]:
        """The slot of each of these runs that has one between the two times.

        An id is a hash, so this tries every slot: a day of leaps takes a few tenths of a second.
        """
        name, step_ms = function.encode(), self._interval_ms
        texts = {parse_id(each): each for each in runs}
        return {
            texts[run]: slot_ms
            for slot_ms in range(-(-from_ms // step_ms) * step_ms, to_ms + 1, step_ms)
            if (run := run_of_slot(self, name, slot_ms)) in texts
        }


def _no_caller() -> NoReturn:
    raise AssertionError("deriving a run id must not send a request")
