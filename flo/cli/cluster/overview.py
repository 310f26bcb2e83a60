"""Combines the status documents of all nodes into a view of the cluster.

A node that cannot be reached from here may well run: the others say whether they are connected to
it, and pass on what it has told them.
"""

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from types import MappingProxyType
from typing import TYPE_CHECKING, NamedTuple, TypeAlias, cast

from flo._rpc.endpoints import parse_endpoints
from flo.cli.common.output import need_package
from flo.client import FloClient
from flo.exceptions import FloError, ProtocolError

if TYPE_CHECKING:
    from cluster.findings import Finding, PlacementProgress
    from cluster.findings.cluster_view import ClusterView, NodeHealth

Object: TypeAlias = Mapping[str, object]

UNKNOWN_ADDRESS = (
    "its client address is not known: it has none, or has not connected since the other nodes"
    " started"
)


class ReplicaSummary(NamedTuple):
    """One replica of a partition, as reported by its node. Counts start with the node."""

    node: int
    role: str
    term: int
    commit_index: int
    applied_index: int
    last_index: int
    takes_part: bool
    disk_full: bool
    broken: str | None
    commands: int
    reads: int
    level: int | None = None
    """None from a node of the first release, which does not report it."""
    learning: bool = False
    """Whether it is a new copy that has to catch up."""
    waiting: int = 0
    """Commands and reads that it has not answered yet."""
    time_ahead_ms: int = 0
    """By how much the partition's time is ahead of the node's clock."""
    time_ahead_by: int = 0
    """The node whose clock was wrong, 0 if it is not known."""
    votes: bool = True
    copied_bytes: int = 0
    copy_bytes: int = 0
    """Both of a snapshot that it receives."""


class PartitionSummary(NamedTuple):
    """One partition. `leader` is 0 if no node knows one."""

    number: int
    leader: int
    term: int
    replicas: tuple[ReplicaSummary, ...]
    missing: tuple[int, ...]
    """Nodes with a replica whose state nobody has told."""
    untold: tuple[int, ...] = ()
    """Those of them that a node which answered is connected to."""
    voters: tuple[int, ...] = ()
    """Empty if only nodes before 0.12.0 have told: there all replicas vote."""

    def lag(self, replica: ReplicaSummary) -> int:
        """Number of committed entries that the replica has not applied."""
        committed = max(each.commit_index for each in self.replicas)
        return committed - replica.applied_index

    @property
    def away(self) -> tuple[int, ...]:
        """Nodes with a replica that are unreachable for every node that answered."""
        return tuple(node for node in self.missing if node not in self.untold)

    @property
    def has_leader(self) -> bool:
        """Whether the leader is known, and there."""
        return self.leader != 0 and self.leader not in self.away


class NodeStatuses(NamedTuple):
    """Status documents by node id, and the errors of nodes that did not answer."""

    first: Object
    documents: dict[int, Object]
    errors: dict[int, str]
    told: Mapping[int, Object] = MappingProxyType({})
    """What nodes that did not answer have told those that did."""

    def program(self, node: int, field: str) -> object:
        """What a node says of its program; the first release says nothing."""
        said = self.documents.get(node) or self.told.get(node) or {}
        if field in said or field != "version":
            return said.get(field)
        return next((row["version"] for row in self._rows(node) if row.get("version")), None)

    def is_there(self, node: int) -> bool:
        """Whether a node answered, or is connected to one that did."""
        return node in self.documents or any(
            row.get("connected") is True and row.get("self") is not True for row in self._rows(node)
        )

    def apart(self, node: int) -> tuple[int, ...]:
        """Other nodes that answered as well, to which a node has no connection."""
        rows = cast("list[Object]", self.documents.get(node, {}).get("nodes") or ())
        return tuple(
            number(row, "id")
            for row in rows
            if row.get("connected") is False and row.get("id") in self.documents
        )

    def ahead_ms(self, node: int) -> int:
        """By how much a node's clock is ahead of that of the first node."""
        row = next((each for each in nodes(self.first) if each.get("id") == node), {})
        return cast("int", row.get("clock_ahead_ms") or 0)

    def _rows(self, node: int) -> Iterable[Object]:
        """What the nodes that answered say of another one."""
        for document in self.documents.values():
            for row in cast("list[Object]", document.get("nodes") or ()):
                if row.get("id") == node:
                    yield row


async def ask_all(client: FloClient, *, timeout_ms: float, hosts: str = "") -> NodeStatuses:
    """Asks all reachable nodes for their status. Raises FloError if none answers.

    `hosts`: further addresses to try for missing nodes, as the first to answer may have met none.
    """
    first = await client.cluster_status()
    addresses = {number(node, "id"): node.get("client_address") for node in nodes(first)}
    documents, errors = await ask(client, addresses, timeout_ms=timeout_ms)
    answered = first.get("node_id")
    if isinstance(answered, int) and answered not in documents:
        # It is reached at another address than the one that it advertises.
        documents[answered] = first
        errors.pop(answered, None)
    if errors and "," in hosts:
        untried = [
            str(each) for each in parse_endpoints(hosts) if str(each) not in addresses.values()
        ]
        for document in await _ask_whoever(client, untried, timeout_ms):
            node = number(document, "node_id")
            if node in errors and document.get("cluster_id") == first.get("cluster_id"):
                documents[node] = document
                del errors[node]
    return NodeStatuses(first, documents, errors, _reports(documents))


def identity(views: NodeStatuses) -> object:
    """The identity of the cluster; None if no node that answered knows it."""
    told = (each.get("cluster_identity") for each in (views.first, *views.documents.values()))
    return next(filter(None, told), None)


async def _ask_whoever(client: FloClient, addresses: list[str], timeout_ms: float) -> list[Object]:
    documents: list[Object] = []

    async def ask_one(address: str) -> None:
        with suppress(FloError):
            documents.append(await client.cluster_status(address, timeout_ms=timeout_ms))

    await asyncio.gather(*map(ask_one, addresses))
    return documents


def _reports(documents: Mapping[int, Object]) -> dict[int, Object]:
    """What the nodes that answered pass on about others, in the form of status documents."""
    found: dict[int, Object] = {}
    for document in documents.values():
        for report in cast("list[Object]", document.get("reports") or ()):
            node = number(report, "node_id")
            if node not in documents:
                columns = cast("list[str]", report["columns"])
                rows = cast("list[list[object]]", report["rows"])
                partitions = [dict(zip(columns, row, strict=False)) for row in rows]
                found[node] = {**report, "partitions": partitions}
    return found


async def ask(
    client: FloClient, addresses: Mapping[int, object], *, timeout_ms: float
) -> tuple[dict[int, Object], dict[int, str]]:
    """Returns the status of each node, or its error."""
    documents: dict[int, Object] = {}
    errors: dict[int, str] = {}

    async def ask_one(node_id: int, address: object) -> None:
        if not isinstance(address, str) or not address:
            errors[node_id] = UNKNOWN_ADDRESS
            return
        try:
            document = await client.cluster_status(address, timeout_ms=timeout_ms)
        except FloError as error:
            errors[node_id] = str(error)
            return
        if document.get("node_id", node_id) == node_id:
            documents[node_id] = document
        else:
            errors[node_id] = (
                f"a different node, node {document['node_id']}, responds at its address {address}"
            )

    await asyncio.gather(*(ask_one(*each) for each in addresses.items()))
    return documents, errors


def partitions(views: NodeStatuses) -> list[PartitionSummary]:
    """Combines what the replicas of each partition report."""
    newest: dict[int, tuple[int, Object]] = {}
    """The row that knows most about the members, after its commit index."""
    leaders: dict[int, tuple[int, int]] = {}
    replicas: dict[int, list[ReplicaSummary]] = {}
    for node_id, document in (*views.documents.items(), *views.told.items(), (0, views.first)):
        for row in _objects(document, "partitions"):
            partition, commit = number(row, "partition"), number(row, "commit_index")
            if commit >= newest.get(partition, (0, row))[0]:
                newest[partition] = commit, row
            known = (number(row, "term"), number(row, "leader"))
            leaders[partition] = max(leaders.get(partition, (0, 0)), known)
            # A new copy is not among the members before the leader has heard of it.
            if node_id and (node_id in _ids(row, "replicas") or row.get("learning") is True):
                replicas.setdefault(partition, []).append(_replica(node_id, row))
        for row in cast("list[Object]", document.get("elsewhere") or ()):
            partition = number(row, "partition")
            newest.setdefault(partition, (0, row))
            leaders.setdefault(partition, (0, number(row, "leader")))
    found: list[PartitionSummary] = []
    for partition, (_, row) in sorted(newest.items()):
        there = tuple(sorted(replicas.get(partition, ())))
        missing = tuple(sorted(set(_ids(row, "replicas")) - {each.node for each in there}))
        untold = tuple(node for node in missing if views.is_there(node))
        term, leader = leaders[partition]
        voters = _ids(row, "voters")
        found.append(PartitionSummary(partition, leader, term, there, missing, untold, voters))
    return found


def _ids(row: Object, name: str) -> tuple[int, ...]:
    return tuple(cast("list[int]", row.get(name) or ()))


def best_informed(views: NodeStatuses) -> Object:
    """The status document with the newest members, and of those the one nearest to the plan."""

    def rank(document: Object) -> tuple[int, int]:
        told = cast("Object", document.get("plan") or {"revision": -1})
        return cast("int", told.get("revision", 0)), -len(_ids(told, "moving"))

    return max([views.first, *views.documents.values()], key=rank)


def plan(views: NodeStatuses) -> "PlacementProgress":
    """The plan, and how far the cluster is from it."""
    need_package("cluster")
    from cluster.findings import plan_of

    return plan_of(cast("Object | None", best_informed(views).get("plan")))


def changes(views: NodeStatuses) -> list[str]:
    """What is in progress without being wrong, a sentence each: drains, removals and moves."""
    need_package("cluster")
    from cluster.findings import moves_in_words

    states = {"draining": "is drained: it leads no partitions", "leaving": "is being removed"}
    said = [
        f"node {node.get('id')} {states[str(node['state'])]}"
        for node in nodes(best_informed(views))
        if node.get("state") in states
    ]
    return said + moves_in_words(plan(views).moving)


def find(views: NodeStatuses, all_partitions: Iterable[PartitionSummary]) -> "list[Finding]":
    """What is wrong, by the table that the nodes use for their logs."""
    need_package("cluster")
    # Imported late: other commands need nothing of the server.
    from cluster import findings

    return findings.find(_known(views, all_partitions))


def tolerated_failures(views: NodeStatuses, all_partitions: Iterable[PartitionSummary]) -> int:
    return _known(views, all_partitions).tolerated_failures


def problems(views: NodeStatuses, all_partitions: Iterable[PartitionSummary]) -> list[str]:
    """Describes each problem in one line; empty if there are none."""
    return [each.sentence for each in find(views, all_partitions)]


def _known(views: NodeStatuses, all_partitions: Iterable[PartitionSummary]) -> "ClusterView":
    from cluster.findings import cluster_view as knowledge

    members = {number(e, "id"): e for e in nodes(best_informed(views))} if views.first else {}
    return knowledge.ClusterView(
        [
            knowledge.Node(
                node,
                None
                if views.is_there(node)
                else views.errors.get(node, "the node does not respond"),
                cast("str | None", views.program(node, "version")),
                views.ahead_ms(node),
                views.apart(node),
                knowledge.vitals_of(views.program(node, "vitals")),
                str(row.get("state") or "active"),
                str(row.get("zone") or ""),
                str(row.get("machine") or ""),
            )
            for node, row in members.items()
        ],
        [
            knowledge.partition_of(
                each.number,
                each.leader,
                each.voters or [*[replica.node for replica in each.replicas], *each.missing],
                {replica.node: replica._asdict() for replica in each.replicas},
                there={*[replica.node for replica in each.replicas], *each.untold},
                heard={*[r.node for r in each.replicas], *views.documents, *views.told},
                cut=[r.node for r in each.replicas if each.leader in views.apart(r.node)],
            )
            for each in all_partitions
        ],
        max(
            (
                cast("float", each.get("releases_differ_s") or 0)
                for each in views.documents.values()
            ),
            default=0.0,
        ),
        plan(views),
    )


def pending_upgrade(views: NodeStatuses) -> str | None:
    """What the cluster waits for before it enables all features of its release."""
    said = [each["upgrade"] for each in views.documents.values() if each.get("upgrade")]
    return str(said[0]) if said else None


def newest_cut(views: NodeStatuses) -> "NodeHealth":
    """The vitals of the node that knows most about the last backup."""
    need_package("cluster")
    from cluster.findings import cluster_view as knowledge

    said = (*views.documents.values(), *views.told.values())
    return knowledge.newest_cut(knowledge.vitals_of(each.get("vitals")) for each in said)


def listed(what: str, numbers: Sequence[int], *, most: int = 12) -> str:
    """`partition 3`, `partitions 1, 2 and 3`, `partitions 0, 1, 2 and 61 more`."""
    if len(numbers) == 1:
        return f"{what} {numbers[0]}"
    if len(numbers) > most:
        shown = ", ".join(map(str, numbers[:most]))
        return f"{what}s {shown} and {len(numbers) - most} more"
    return f"{what}s {', '.join(map(str, numbers[:-1]))} and {numbers[-1]}"


def nodes(document: Object) -> list[Object]:
    """The nodes in a status document. Raises ProtocolError for other documents."""
    return _objects(document, "nodes")


def machines(document: Object) -> list[list[Object]]:
    """The nodes in a status document, by machine."""
    found: dict[object, list[Object]] = {}
    for node in nodes(document):
        found.setdefault(node.get("machine") or node.get("id"), []).append(node)
    return list(found.values())


def number(document: Object, name: str) -> int:
    """A required number. Raises ProtocolError."""
    found = document.get(name)
    if not isinstance(found, int):
        raise ProtocolError(
            f"the cluster status lacks the numeric field {name!r}: check that the node and this "
            "command are the same release"
        )
    return found


def _replica(node_id: int, row: Object) -> ReplicaSummary:
    broken = row.get("broken")
    return ReplicaSummary(
        node_id,
        str(row.get("role", "unknown")),
        number(row, "term"),
        number(row, "commit_index"),
        number(row, "applied_index"),
        number(row, "last_index"),
        takes_part=row.get("takes_part") is not False,
        disk_full=row.get("disk_full") is True,
        broken=None if broken is None else str(broken),
        commands=number(row, "commands"),
        reads=number(row, "reads"),
        level=cast("int | None", row.get("level")),
        learning=row.get("learning") is True,
        waiting=cast("int", row.get("waiting") or 0),
        time_ahead_ms=cast("int", row.get("time_ahead_ms") or 0),
        time_ahead_by=cast("int", row.get("time_ahead_by") or 0),
        votes=row.get("votes") is not False,
        copied_bytes=cast("int", row.get("copied_bytes") or 0),
        copy_bytes=cast("int", row.get("copy_bytes") or 0),
    )


def _objects(document: Object, name: str) -> list[Object]:
    found = document.get(name)
    if not isinstance(found, list):
        raise ProtocolError(
            f"the cluster status lacks the list field {name!r}: check that the node and this "
            "command are the same release"
        )
    return [cast(Object, each) for each in cast(list[object], found) if isinstance(each, dict)]
