"""Counts the runs that end in a partition, for metrics. The counts are not part of the state."""


class EndedRunCounts:
    def __init__(self) -> None:
        self.is_counting = False
        """True while the replica applies entries that it has proposed as the leader. So no end is
        counted by two replicas, or again when the log is replayed."""
        self._counts: dict[tuple[bytes, bytes, int], int] = {}

    def add(self, namespace: bytes, function: bytes, state: int) -> None:
        if self.is_counting:
            key = (namespace, function, state)
            self._counts[key] = self._counts.get(key, 0) + 1

    def take(self) -> dict[tuple[bytes, bytes, int], int]:
        """The ends since the last call, by namespace, function and state."""
        counts, self._counts = self._counts, {}
        return counts
