"""The finding about keys, a queue or a stream that make one partition far larger than the rest."""

from typing import Final

from cluster.findings.cluster_view import ClusterView, FindingSubject
from cluster.findings.rows import FindingDetails, FindingRule, size

SKEWED: Final = "partition_skewed"
_KINDS: Final = {
    "prefix": (
        "the key prefix {}",
        "keys whose first two segments are equal share a partition: put the id into one of these, "
        "as in shop.session:ID instead of shop:session:ID",
    ),
    "tag": (
        "the key tag {}",
        "keys with the same tag share a partition: use one tag only for keys that change together",
    ),
    "database": (
        "the Redis database",
        "a numbered database is in one partition: use several, or a namespace with `SELECT name`",
    ),
    "queue": ("queue {}", "a queue is in one partition: consume it, or split it into several"),
    "stream": ("stream {}", "a stream is in one partition: trim it, or split it into several"),
}


def _skewed(known: ClusterView) -> list[FindingDetails]:
    # For a moment, two leaders may report the same partition.
    found = {
        each.partition: each
        for node in known.nodes
        for each in node.vitals.affected
        if each.code == SKEWED and each.detail in _KINDS and each.partition >= 0
    }
    return [_details(found[number]) for number in sorted(found)]


def _details(each: FindingSubject) -> FindingDetails:
    what, advice = _KINDS[each.detail]
    return FindingDetails(
        f"partition {each.partition} is far larger than the others: {what.format(each.name)} in "
        f"namespace {each.namespace} has about {size(each.amount)}, which more nodes cannot spread",
        advice,
        partitions=(each.partition,),
        names=(("namespace", each.namespace), (each.detail, each.name)),
    )


SKEW_RULE: Final = FindingRule(
    SKEWED,
    "advisory",
    "one key prefix or tag, Redis database, queue or stream has most of the data of a partition, "
    "which has a quarter of all data and three times the mean of the others. It needs 16 MiB. It "
    "needs 1 GiB on a single node, and as a database, queue or stream that every node has",
    _skewed,
    "rename the keys, or split the queue or stream, that `flo doctor` names",
    is_logged=False,
)
