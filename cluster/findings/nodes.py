"""Findings about nodes: their connections, clocks and releases."""

from statistics import median_low

from cluster.findings.cluster_view import Known
from cluster.findings.rows import Trouble, listed

CLOCKS_DIFFER_MS = 1_000
RELEASES_DIFFER_S = 86_400.0


def unreachable(known: Known) -> list[Trouble]:
    return [
        Trouble(
            f"node {each.node} is unreachable: {each.away}",
            f"if node {each.node} does not run, start it; its log ends with the reason",
            (each.node,),
        )
        for each in known.nodes
        if each.away is not None and each.node not in known.leaving
    ]


def apart(known: Known) -> list[Trouble]:
    """Tells each cut once, of the node that has most of them."""
    cuts: dict[int, set[int]] = {}
    for each in known.nodes:
        for other in each.apart:
            cuts.setdefault(each.node, set()).add(other)
            cuts.setdefault(other, set()).add(each.node)
    found: list[Trouble] = []
    while cuts:
        node = max(sorted(cuts), key=lambda each: len(cuts[each]))
        others = cuts.pop(node)
        found.append(
            Trouble(
                f"node {node} has no connection to {listed('node', sorted(others))}",
                f"the log of node {node} says why; compare addresses and cluster secrets",
                (node,),
            )
        )
        cuts = {each: left for each, known_cuts in cuts.items() if (left := known_cuts - {node})}
    return found


def clocks(known: Known) -> list[Trouble]:
    there = [each for each in known.nodes if each.away is None]
    if not there:
        return []
    # The lower one of two clocks counts as right: a clock that is ahead does more harm.
    usual = median_low([each.ahead_ms for each in there])
    return [
        Trouble(
            f"the clock of node {each.node} is {_distance(each.ahead_ms - usual)} the others",
            f"let a time service such as chrony set the clock of node {each.node}",
            (each.node,),
        )
        for each in there
        if abs(each.ahead_ms - usual) > CLOCKS_DIFFER_MS
    ]


def _distance(ahead_ms: int) -> str:
    return f"{abs(ahead_ms) / 1000:.1f} s {'ahead of' if ahead_ms > 0 else 'behind'}"


def releases(known: Known) -> list[Trouble]:
    by_release: dict[str, list[int]] = {}
    for each in known.nodes:
        if each.version is not None:
            by_release.setdefault(release(each.version), []).append(each.node)
    if len(by_release) < 2 or known.releases_differ_s <= RELEASES_DIFFER_S:
        return []
    who = ", ".join(f"{listed('node', nodes)}: {name}" for name, nodes in by_release.items())
    hours = int(known.releases_differ_s // 3600)
    return [
        Trouble(
            f"nodes have run different releases for {hours} hours ({who})",
            "start the newest release on all nodes, one after the other",
            tuple(sorted(node for nodes in by_release.values() for node in nodes)),
        )
    ]


def release(version: str) -> str:
    """The release in `0.4.0 (commit 5df20b3)`."""
    return version.partition(" ")[0]
