"""Findings about nodes: their connections, clocks and releases."""

from cluster.findings.cluster_view import ClusterView
from cluster.findings.rows import FindingDetails, listed

CLOCKS_DIFFER_MS = 1_000
DISTANT_MS = 100
RELEASES_DIFFER_S = 86_400.0
ONE_CLUSTER = (
    "check the volumes, and restart each node on its data directory of the cluster that is to stay;"
    " a minority may start empty. Do so before you follow other advice. Keep all other directories,"
    " and import their writes: docs/reference/recovery.md"
)


def unreachable(known: ClusterView) -> list[FindingDetails]:
    """One finding for a machine whose members are all away."""
    found: list[FindingDetails] = []
    for members in known.machines:
        staying = [each for each in members if each.node not in known.leaving]
        away = [each for each in staying if each.away is not None]
        if 1 < len(away) == len(staying):
            nodes = tuple([each.node for each in away])
            name = f"machine {away[0].machine}"
            subject = f"{name}, with {listed('node', nodes)},"
            found.append(_unreachable(subject, name, away[0].away, nodes))
            continue
        for each in away:
            name = f"node {each.node}"
            found.append(_unreachable(name, name, each.away, (each.node,)))
    return found


def _unreachable(
    subject: str, name: str, why: str | None, nodes: tuple[int, ...]
) -> FindingDetails:
    advice = f"if {name} is not running, start it; its log shows why it stopped"
    return FindingDetails(f"{subject} is unreachable: {why}", advice, nodes)


def apart(known: ClusterView) -> list[FindingDetails]:
    return [
        FindingDetails(
            f"node {node} has no connection to {listed('node', others)}",
            f"the log of node {node} says why; compare addresses and cluster secrets",
            (node,),
        )
        for node, others in _pairs_once({each.node: each.apart for each in known.nodes})
    ]


def duplicated(known: ClusterView) -> list[FindingDetails]:
    return [
        FindingDetails(
            f"node {node} runs twice, on copies of one data directory",
            "stop the duplicate node; the logs of the other nodes show both addresses",
            (node,),
        )
        for node in sorted({node for each in known.nodes for node in each.vitals.duplicates})
    ]


def two_clusters(identities: dict[int, str]) -> str:
    """`identities` has the cluster identity of each node that knows one."""
    nodes: dict[str, list[int]] = {}
    for node, identity in sorted(identities.items()):
        nodes.setdefault(identity, []).append(node)
    named = ", ".join([f"{identity} on {listed('node', at)}" for identity, at in nodes.items()])
    return f"nodes refuse each other, since they have the data of different clusters ({named})"


def other_cluster(known: ClusterView) -> list[FindingDetails]:
    told = {each.vitals.other_cluster for each in known.nodes}
    return [FindingDetails(sentence, ONE_CLUSTER) for sentence in sorted(told) if sentence]


def distant(known: ClusterView) -> list[FindingDetails]:
    told = {each.node: each.vitals for each in known.nodes}
    found: list[FindingDetails] = []
    for node, others in _pairs_once({node: vitals.distant for node, vitals in told.items()}):
        longest_ms = max([told[each].round_trip_ms for each in (node, *others) if each in told])
        sentence = (
            f"node {node} has high latency to {listed('node', others)}: a round trip takes up to "
            f"{round(longest_ms, -1)} ms, which delays every request that involves both"
        )
        advice = f"if that is not intended, check the network and the load of node {node}"
        found.append(FindingDetails(sentence, advice, (node,)))
    return found


def _pairs_once(told: dict[int, tuple[int, ...]]) -> list[tuple[int, list[int]]]:
    """Gives each pair of nodes to the one that is in most pairs."""
    pairs: dict[int, set[int]] = {}
    for node, named in told.items():
        for other in named:
            pairs.setdefault(node, set()).add(other)
            pairs.setdefault(other, set()).add(node)
    found: list[tuple[int, list[int]]] = []
    while pairs:
        node = max(sorted(pairs), key=lambda each: len(pairs[each]))
        found.append((node, sorted(pairs.pop(node))))
        pairs = {each: left for each, others in pairs.items() if (left := others - {node})}
    return found


def clocks(known: ClusterView) -> list[FindingDetails]:
    there = [each for each in known.nodes if each.away is None]
    if not there:
        return []
    # The lower one of two clocks counts as right: a clock that is ahead does more harm.
    offsets = sorted({each.machine or each.node: each.ahead_ms for each in there}.values())
    usual = offsets[(len(offsets) - 1) // 2]
    return [
        FindingDetails(
            f"the clock of node {each.node} is {_distance(each.ahead_ms - usual)} the others",
            f"synchronize the clock of node {each.node} with a time service such as chrony",
            (each.node,),
        )
        for each in there
        if abs(each.ahead_ms - usual) > CLOCKS_DIFFER_MS
    ]


def _distance(ahead_ms: int) -> str:
    return f"{abs(ahead_ms) / 1000:.1f} s {'ahead of' if ahead_ms > 0 else 'behind'}"


def releases(known: ClusterView) -> list[FindingDetails]:
    by_release: dict[str, list[int]] = {}
    for each in known.nodes:
        if each.version is not None:
            by_release.setdefault(release(each.version), []).append(each.node)
    if len(by_release) < 2 or known.releases_differ_s <= RELEASES_DIFFER_S:
        return []
    who = ", ".join(f"{listed('node', nodes)}: {name}" for name, nodes in by_release.items())
    hours = int(known.releases_differ_s // 3600)
    return [
        FindingDetails(
            f"nodes have run different releases for {hours} hours ({who})",
            "start the newest release on all nodes, one after the other",
            tuple(sorted(node for nodes in by_release.values() for node in nodes)),
        )
    ]


def release(version: str) -> str:
    """The release in `0.4.0 (commit 5df20b3)` or `0.4.0.dev0`, as its level names it."""
    return version.partition(" ")[0].partition(".dev")[0]
