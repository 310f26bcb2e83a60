"""Random numbers that depend on nothing but a seed, in every version of Python."""

from cluster.primitives.kv.history_rows import digest_of


class SeededRandom:
    __slots__ = ("_state",)

    def __init__(self, seed: bytes) -> None:
        self._state = seed

    def random(self) -> float:
        """From 0, and below 1."""
        self._state = digest_of(self._state)
        return int.from_bytes(self._state[:6], "big") / (1 << 48)
