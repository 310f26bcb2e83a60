"""Names the largest namespaces, queues and streams while a disk is filling."""

from collections import Counter
from shlex import quote
from typing import Final

from cluster.findings.cluster_view import ClusterView
from cluster.findings.rows import FindingDetails, size

LARGEST: Final = "largest_data"
CAUSES: Final = frozenset(("disk_filling", "disk_full", "disk_low"))
"""While one of these findings holds, leaders report their largest data."""
HELPS: Final = (
    "consume, trim or delete the data that `flo doctor` lists; `flo namespace usage` shows sizes"
)
_NAMED_MAX: Final = 3
_ADVICE: Final = {
    "namespace": (
        "`flo namespace usage {namespace}` shows the namespace's contents, and `flo namespace "
        "limit` limits its size"
    ),
    "queue": "start consumers, or delete its messages with `flo queue purge {name} -n {namespace}`;"
    " `flo queue limit` limits it",
    "stream": "delete old records with `flo stream trim {name} -n {namespace} --maxlen N`",
}


def largest(known: ClusterView) -> list[FindingDetails]:
    sizes: dict[str, Counter[tuple[str, str]]] = {kind: Counter() for kind in _ADVICE}
    for node in known.nodes:
        for each in node.vitals.affected:
            if each.code == LARGEST and each.detail in sizes:
                of_kind, key = sizes[each.detail], (each.namespace, each.name)
                # For a moment, two leaders may report the same queue or stream.
                of_kind[key] = each.amount + (0 if each.name else of_kind[key])
    return [
        _trouble(kind, namespace, name, nbytes)
        for kind, of_kind in sizes.items()
        for (namespace, name), nbytes in of_kind.most_common(_NAMED_MAX)
    ]


def _trouble(kind: str, namespace: str, name: str, nbytes: int) -> FindingDetails:
    what, names = f"namespace {namespace}", {"namespace": namespace}
    if name:
        what, names[kind] = f"{kind} {name} in {what}", name
    return FindingDetails(
        f"{what} is among the largest, with about {size(nbytes)}",
        _ADVICE[kind].format(name=quote(name), namespace=quote(namespace)),
        names=tuple(names.items()),
    )
