"""Tells the monitor which runs to read, as no index has them. Hints are not part of the state."""

from typing import Final

from cluster.primitives.runs.record import Run

FAILURES_MIN: Final = 3
"""From so many failed attempts in a row on, a job or step keeps failing."""
LONG_TASK_MS: Final = 60_000
HINTS_MAX: Final = 32
_FUNCTIONS_MAX: Final = 4096


def attempt_of(step_id: bytes) -> int:
    """The id of a failed attempt is that of its step, a dot and this number."""
    number = step_id.rpartition(b".")[2]
    return int(number[:9]) if number.isdigit() else 0


class RunHints:
    """By function: the latest runs with repeated failures, a failed undo or a long task."""

    def __init__(self) -> None:
        self._keys: dict[tuple[bytes, bytes], list[bytes]] = {}

    def add(self, run: Run) -> None:
        keys = self._keys.setdefault((run.namespace, run.function), [])
        if run.key not in keys:
            keys.append(run.key)
            del keys[:-HINTS_MAX]
        if len(self._keys) > _FUNCTIONS_MAX:
            del self._keys[next(iter(self._keys))]

    def take(self, name: tuple[bytes, bytes]) -> list[bytes]:
        return self._keys.pop(name, [])
