"""What a watch of keys yields."""

from dataclasses import dataclass

from flo._codec.readable import Readable
from flo.wire.counters import number_of


@dataclass(frozen=True, slots=True)
class KVChange(Readable):
    """The latest state of a changed key, yielded by `kv.watch`.

    Attributes:
        key: The key. Empty in the `compacted` and `current` markers.
        value: The value, or None if the key was deleted or has expired.
        position: Pass it as `after` to resume a watch after this change.
        compacted: Marks that missed changes are no longer retained. Discard all cached keys: the
            current ones follow.
        current: Marks that the current state has been delivered. Needs `mark_current`.
    """

    key: str
    value: bytes | None
    version: int
    position: str
    compacted: bool = False
    current: bool = False
    is_counter: bool = False

    @property
    def counter(self) -> int | None:
        """The value as an integer if `incr` wrote it, otherwise None."""
        return number_of(self.value) if self.is_counter and self.value is not None else None

    def _data(self) -> bytes:
        if self.value is None:
            raise ValueError("a deletion or marker has no value: check `value` first")
        return b"%d" % number_of(self.value) if self.is_counter else self.value
