"""A worker's runs that wait but cannot be suspended, since they also await something unknown."""

AWAKE_MAX = 1000
STAY_S = 60.0
"""How long one keeps its place against a newcomer."""
_PAUSE_PER_OBJECT_S = 1e-4
"""About twenty times what a search for references takes."""


class AwakeRuns:
    def __init__(self) -> None:
        self._since: dict[bytes, float] = {}
        self._search_at_s: dict[bytes, float] = {}

    def __len__(self) -> int:
        return len(self._since)

    def __contains__(self, run: bytes) -> bool:
        return run in self._since

    def add(self, run: bytes, now_s: float) -> None:
        """Does nothing if there is no place."""
        if len(self._since) >= AWAKE_MAX:
            oldest, since_s = next(iter(self._since.items()))
            if now_s - since_s < STAY_S:
                return
            del self._since[oldest]
        self._since[run] = now_s

    def note_search(self, function: bytes, objects: int, now_s: float) -> None:
        """Limits the time for searches that suspend nothing, for each function by itself."""
        self._search_at_s[function] = now_s + objects * _PAUSE_PER_OBJECT_S

    def may_search(self, function: bytes, now_s: float) -> bool:
        return now_s >= self._search_at_s.get(function, 0)

    def discard(self, run: bytes) -> None:
        self._since.pop(run, None)
