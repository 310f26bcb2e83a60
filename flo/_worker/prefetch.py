"""Measures how fast work is done, to take no more of it than can begin soon."""

AHEAD_S = 0.5
"""What is taken ahead should begin within this time."""
_WEIGHT = 0.2


class DurationEstimator:
    """The time that a piece of work takes, mostly by the latest ones."""

    def __init__(self) -> None:
        self._mean_s: float | None = None

    def note(self, took_s: float) -> None:
        """Counts one that is done."""
        mean_s = took_s if self._mean_s is None else self._mean_s
        self._mean_s = mean_s + _WEIGHT * (took_s - mean_s)

    def ahead(self, deliveries: int, so_far_s: float = 0.0) -> int:
        """How many more that many hands can begin soon, if one takes at least `so_far_s`; none
        before the first is done."""
        if self._mean_s is None:
            return 0
        return int(deliveries * AHEAD_S / max(self._mean_s, so_far_s, 1e-6))
