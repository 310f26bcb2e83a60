"""Writes many keys before a measurement. A transaction of many puts costs half as much for each."""

from collections.abc import Callable, Iterable, Iterator
from itertools import repeat

from bench.harness.measured_cluster import MeasuredCluster
from bench.harness.sending import send
from bench.load.frames import NAMESPACE
from flo.wire.messages.core import Body, KvPut
from flo.wire.messages.run import KvCommitWithOutbox
from flo.wire.routing import partition_of

_PUTS_MAX, _BYTES_MAX = 100, 256 << 10
"""Of one transaction."""
_OUTSTANDING_PER_PARTITION = 4


async def fill_keys(
    cluster: MeasuredCluster,
    keys: Iterable[bytes],
    value: bytes,
    tell: Callable[[str], None],
    versions: int = 1,
) -> None:
    """Raises as `send` does.

    A transaction makes one version of a key, so it is repeated for more. The repetitions follow
    each other, so that a node stores the versions of a key together.
    """
    size = max(1, min(_PUTS_MAX, _BYTES_MAX // len(value)))
    by_partition: list[list[bytes]] = [[] for _ in range(cluster.partitions)]
    for key in keys:
        by_partition[partition_of(NAMESPACE, key, cluster.partitions)].append(key)
    total = versions * sum(-(-len(own) // size) for own in by_partition)

    def commits(partition: int) -> Iterator[Body]:
        own = by_partition[partition]
        for at in range(0, len(own), size):
            puts = tuple(KvPut(NAMESPACE, key, value) for key in own[at : at + size])
            yield from repeat(KvCommitWithOutbox(NAMESPACE, partition, (), puts), versions)

    await send(
        cluster,
        lambda commit: commit,
        [commits(partition) for partition in range(cluster.partitions)],
        lambda text: tell(f"writing keys, {text} of {total:,}"),
        _OUTSTANDING_PER_PARTITION * cluster.partitions,
    )
