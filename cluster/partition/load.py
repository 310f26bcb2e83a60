"""Load statistics of a partition: how long commands wait, and which requests are refused as
overload."""

from typing import TYPE_CHECKING, Final

from cluster.primitives.table import REQUESTS
from cluster.state.commands import ARG_NAME_AT, ARG_NAMESPACE_AT
from flo.wire.status import Reason

if TYPE_CHECKING:
    from collections.abc import Sequence

    from cluster.partition.reads import Waiter

_NAMED: Final = frozenset(each.code for each in REQUESTS.values() if each.slot is None)
"""Operations whose arguments begin with a namespace and the name of a key, queue or stream."""
_STRIDE: Final = 7
_NAMES_MAX: Final = 256
_NAME_BYTES: Final = 64


class PartitionLoadStats:
    """Counters of answered commands and refused requests since the replica started."""

    __slots__ = ("_names", "answered", "refused", "waited_s")

    def __init__(self) -> None:
        self.answered = 0
        """The number of commands that this replica proposed and applied as leader."""
        self.waited_s = 0.0
        """The total time from proposing to applying, over all `answered` commands."""
        self.refused = 0
        self._names: dict[bytes, int] = {}

    def refuse(self, waiter: "Waiter", code: object, args: "Sequence[object]") -> None:
        """Refuses a request with SHARD_BUSY, counts it, and samples its key, queue or stream
        name."""
        self.refused += 1
        if self.refused % _STRIDE == 0 and code in _NAMED and len(args) > ARG_NAME_AT:
            namespace, name = args[ARG_NAMESPACE_AT], args[ARG_NAME_AT]
            if isinstance(namespace, bytes) and isinstance(name, bytes):
                self._note(namespace[:_NAME_BYTES] + b"/" + name[:_NAME_BYTES])
        waiter.on_result((Reason.SHARD_BUSY,))

    def take_busiest(self, most: int) -> list[bytes]:
        """The keys, queues and streams that were refused most often since the last call."""
        names, self._names = self._names, {}
        least = max(2, sum(names.values()) // 10)
        ranked = sorted((-count, name) for name, count in names.items() if count >= least)
        return [name for _, name in ranked[:most]]

    def _note(self, name: bytes) -> None:
        if name in self._names or len(self._names) < _NAMES_MAX:
            self._names[name] = self._names.get(name, 0) + 1
