"""Tags for keys that have to share a partition."""

import secrets
from itertools import count

from bench.chaos.cluster_under_test import ClusterUnderTest
from flo.wire.routing import partition_of

_PARTITIONS_MAX = 8
"""With more, clients would hardly ever meet at a key."""


def tags_of(cluster: ClusterUnderTest, word: str) -> list[str]:
    """One in braces for each of the first partitions. No earlier run has used them."""
    namespace, run = cluster.reach.namespace.encode(), secrets.token_hex(4)
    tags = (f"{{{word}-{run}-{number}}}" for number in count())
    return [
        next(tag for tag in tags if partition_of(namespace, tag.encode(), cluster.partitions) == at)
        for at in range(min(cluster.partitions, _PARTITIONS_MAX))
    ]
