"""A node's view of the cluster-wide usage of namespaces and queues that have quotas."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from cluster.gate.refusals import namespace_full, queue_full
from cluster.primitives.growth import grown_namespaces
from cluster.primitives.queue.limits import enqueued_by, refuse_excess
from cluster.primitives.transaction.layouts import COMMIT_POSTS_AT, COMMITS
from cluster.primitives.usage.weights import ITEM_BYTES
from cluster.state.commands import CODE_AT, OVER_LIMIT
from flo.wire.routing import partition_of

if TYPE_CHECKING:
    from collections.abc import Sequence

    from cluster.primitives.usage.quotas import Quotas
    from cluster.state.commands import Result

_TOLERANCE: Final = 100
"""Together, the leaders may leave 1/`_TOLERANCE` of a quota uncounted."""
_CEILING_EXTRA_BYTES: Final = 1 << 20


class ClusterUsage:
    """Sums the usage that partitions report, and refuses commands that exceed a quota."""

    def __init__(self, partition_count: int) -> None:
        self.full_queues: dict[int, dict[bytes, tuple[int, ...]]] = {}
        """The queues that have reached their quota. Maps partition and queue key to (message count,
        bytes, message limit, byte limit)."""
        self.needing_recount: set[int] = set()
        """Partitions that have admitted so much new data that their usage should be recounted
        now."""
        self._partition_count = partition_count
        self._shares: dict[int, dict[bytes, int]] = {}
        self._sums: dict[bytes, tuple[int, int]] = {}
        """Maps each namespace to its stored bytes, summed over partitions, and the number of
        partitions in that sum."""
        self._accepted: dict[int, dict[bytes, int]] = {}
        self._full_at: dict[bytes, int] = {}
        """Maps each namespace that is over its quota to its stored bytes when this node first
        noticed that."""

    def set_share(self, partition: int, share: dict[bytes, int]) -> None:
        self._accepted.pop(partition, None)
        before = self._shares.get(partition, {})
        if share != before:
            self._shares[partition] = share
            self._add(share, 1)
            self._add(before, -1)

    def _add(self, share: dict[bytes, int], sign: int) -> None:
        for namespace, nbytes in share.items():
            used, count = self._sums.pop(namespace, (0, 0))
            if count + sign:
                self._sums[namespace] = (used + sign * nbytes, count + sign)
            else:
                self._full_at.pop(namespace, None)

    def is_over_ceiling(self, namespace: bytes) -> bool:
        """Whether a namespace has doubled in size since it was found over quota. Until then,
        consumers may still write to finish their jobs; the ceiling stops producers that use the
        same commands. It is not a multiple of the quota, which may have been set far below an
        existing backlog."""
        used, count = self._sums.get(namespace, (0, 0))
        return count >= self._partition_count and used > self._ceiling(namespace)

    def track_ceilings(self, quotas: Quotas) -> None:
        """Also on followers: a new leader must not let a namespace double again."""
        for namespace in quotas.namespaces:
            if not self.is_full(quotas, namespace):
                self._full_at.pop(namespace, None)
            elif namespace in quotas.full:
                self._ceiling(namespace)

    def _ceiling(self, namespace: bytes, limit: int = 0) -> int:
        """`limit` stands in for the size until all partitions have reported."""
        used, count = self._sums.get(namespace, (0, 0))
        if count >= self._partition_count:
            self._full_at.setdefault(namespace, used)
        return 2 * max(limit, self._full_at.get(namespace, 0)) + _CEILING_EXTRA_BYTES

    def is_full(self, quotas: Quotas, namespace: bytes) -> bool:
        """Whether a namespace has reached its quota. Until all partitions have reported, as after a
        restart, a namespace that is stored as full stays full."""
        limit = quotas.namespaces.get(namespace)
        if limit is None:
            return False
        used, count = self._sums.get(namespace, (0, 0))
        return used >= limit or (count < self._partition_count and namespace in quotas.full)

    def admit(
        self,
        partition: int,
        quotas: Quotas,
        command: Sequence[Any],
        size: int,
        *,
        on_credit: bool = False,
    ) -> Result | None:
        """Checks a command against the quotas; returns a refusal if it may add no data, else
        None. With `on_credit`, a full namespace admits it up to its ceiling."""
        if quotas.namespaces:
            for namespace in grown_namespaces(command):
                refusal = self._admit(partition, quotas, namespace, size, on_credit=on_credit)
                if refusal is not None:
                    return refusal
        if command[CODE_AT] in COMMITS and self.full_queues:
            return self._refuse_enqueues(partition, command[COMMIT_POSTS_AT])
        return None

    def _admit(
        self, partition: int, quotas: Quotas, namespace: bytes, size: int, *, on_credit: bool
    ) -> Result | None:
        """Returns a refusal if the namespace is over quota. Otherwise counts the write's `size`,
        and requests a new usage measurement when such writes may have used much of the remaining
        quota."""
        limit = quotas.namespaces.get(namespace)
        if limit is None:
            return None
        used = self._sums.get(namespace, (0, 0))[0]
        if not self.is_full(quotas, namespace):
            self._full_at.pop(namespace, None)
        elif on_credit and used <= (ceiling := self._ceiling(namespace, limit)):
            limit = ceiling
        else:
            return OVER_LIMIT, namespace_full(namespace, limit).encode()
        accepted = self._accepted.setdefault(partition, {})
        accepted[namespace] = accepted.get(namespace, 0) + size + ITEM_BYTES
        free = limit - used
        if accepted[namespace] * self._partition_count > max(free // 2, limit // _TOLERANCE):
            self.needing_recount.add(partition)
        return None

    def _refuse_enqueues(self, partition: int, posts: Sequence[Any]) -> Result | None:
        """Returns a refusal if a transaction would enqueue messages to a full queue on another
        partition; else None."""
        for full, items in enqueued_by(posts).items():
            namespace, _, name = full[2:].partition(b"\x00")
            home = partition_of(namespace, name, self._partition_count)
            known = self.full_queues.get(home, {}).get(full)
            if known is not None and home != partition:
                added = (len(items), sum([len(item[0]) for item in items]))
                excess = refuse_excess(full, (known[0], known[1]), (known[2], known[3]), added)
                if excess is not None:
                    return OVER_LIMIT, queue_full(excess).encode()
        return None
