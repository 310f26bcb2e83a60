"""`flo cluster`: the state of the nodes and partitions."""

from typing import TYPE_CHECKING, Literal

import click

from flo._util.display import escaped, moment, span
from flo.cli.cluster import changes as cluster_changes
from flo.cli.cluster import overview
from flo.cli.cluster import steps as cluster_steps
from flo.cli.cluster.calls import NODE_TIMEOUT_MS as NODE_TIMEOUT_MS
from flo.cli.cluster.compact import compact
from flo.cli.cluster.freeze import freeze, unfreeze
from flo.cli.cluster.overview import NodeStatuses, Object, PartitionSummary, ReplicaSummary
from flo.cli.cluster.verify import verify
from flo.cli.common import output
from flo.cli.common.connecting import with_client
from flo.cli.common.groups import CommandGroup
from flo.cli.common.output import EXIT_NO, EXIT_OK
from flo.cli.common.settings import Settings, global_options, pass_settings
from flo.cli.common.terminal import echo, echo_unescaped
from flo.client import FloClient
from flo.wire.messages.member import PartitionPlacementChange

if TYPE_CHECKING:
    from cluster.findings import Finding

_COLOURS = {
    "up": "green",
    "connected": "green",
    "unreachable": "red",
    "critical": "red",
    "warning": "yellow",
    "advisory": "cyan",
    "leader": "green",
}
_NODE_COLUMNS = (
    *("MACHINE", "NODE", "ZONE", "CLIENT", "PEER", "STATE"),
    *("LEADS", "REPLICAS", "LAG", "VERSION", "BUILD"),
)
_NODE_ALIGN: tuple[Literal["<", ">"], ...] = ("<", ">", "<", "<", "<", "<", ">", ">", ">", "<", "<")


@click.group("cluster", cls=CommandGroup)
def cluster_group() -> None:
    """Show the state of the cluster, and change its members.

    \b
    Example: flo cluster status
    """


for _command in (*cluster_changes.COMMANDS, compact, freeze, unfreeze, verify):
    cluster_group.add_command(_command)


@cluster_group.command("status")
@click.option("--check", is_flag=True, help="Exit with 1 if a partition has no leader.")
@global_options
@pass_settings
def status(settings: Settings, *, check: bool) -> None:
    """Print nodes and partitions: leaders, terms, commit and applied index, lag.

    Asks every node that can be reached. Nodes that answer also report what they know of the others,
    so one node is enough: "connected" is a node that runs, but cannot be reached from here. LAG:
    committed log entries that a replica has not applied yet. WAITING: its unanswered requests. The
    members of a `flo node --processes` are listed together, under their MACHINE. The output ends
    with draining or leaving nodes, moving partitions, and problems with their remedies.

    Fault tolerance: how many of the running nodes may fail, whichever they are, without stopping a
    partition. It depends on the replication: two need `flo cluster set replication=5`.

    The exit code is 0 when any node answered; with --check, 1 if a partition has no leader.

    \b
    JSON: {"cluster_id", "cluster_identity", "node_count", "partition_count", "replication",
      "nodes": [{"id", "zone", "client_address", "peer_address", "reachable", "connected", "error",
        "version", "build", "state", "machine"}],
      "partitions": [{"partition", "leader", "term", "missing": [ids],
        "replicas": [{"node", "role", "term", "commit_index", "applied_index", "last_index",
          "takes_part", "disk_full", "broken", "commands", "reads", "level", "learning", "waiting",
          "time_ahead_ms", "time_ahead_by", "votes", "copied_bytes", "copy_bytes", "lag"}]}],
      "plan": {"version", "replication", "level", "held",
        "moving": [{"partition", "voters", "learners", "planned", "planned_voters"}]} or null,
      "upgrade": text or null, "last_backup": {"at_ms", "every_ms"} or null, "problems": [texts],
      "findings": [{"code", "severity", "sentence", "advice", "nodes": [ids],
        "partitions": [numbers]}], "frozen": [partitions], "tolerated_failures"}

    \b
    Example: flo cluster status --check
    """

    async def work(client: FloClient) -> int:
        timeout_ms = min(NODE_TIMEOUT_MS, settings.timeout_ms)
        views = await overview.ask_all(client, timeout_ms=timeout_ms, hosts=settings.addresses)
        partitions = overview.partitions(views)
        found = overview.find(views, partitions)
        if settings.output_format == "json":
            output.print_json(_document(views, partitions, found))
        else:
            _print(views, partitions, found)
        leaderless = any(each.code == "no_leader" for each in found)
        return EXIT_NO if check and leaderless else EXIT_OK

    with_client(settings, work)


def _document(
    views: NodeStatuses, partitions: list[PartitionSummary], found: "list[Finding]"
) -> Object:
    best = overview.best_informed(views)
    nodes = overview.nodes(best)
    return {
        "cluster_id": views.first.get("cluster_id"),
        "cluster_identity": overview.identity(views),
        "node_count": len(nodes),
        "partition_count": views.first.get("partition_count"),
        "replication": best.get("replication"),
        "nodes": [
            {
                "id": node.get("id"),
                "zone": node.get("zone"),
                "client_address": node.get("client_address"),
                "peer_address": node.get("peer_address"),
                "reachable": node.get("id") in views.documents,
                "connected": views.is_there(overview.number(node, "id")),
                "error": views.errors.get(overview.number(node, "id")),
                "version": views.program(overview.number(node, "id"), "version"),
                "build": views.program(overview.number(node, "id"), "build"),
                "state": node.get("state") or "active",
                "machine": node.get("machine") or "",
            }
            for node in nodes
        ],
        "partitions": [
            {
                "partition": each.number,
                "leader": each.leader,
                "term": each.term,
                "missing": list(each.missing),
                "replicas": [
                    {**replica._asdict(), "lag": each.lag(replica)} for replica in each.replicas
                ],
            }
            for each in partitions
        ],
        "plan": best.get("plan"),
        "upgrade": overview.pending_upgrade(views),
        "last_backup": overview.newest_cut(views).last_backup(),
        "problems": [each.sentence for each in found if each.is_problem],
        "findings": [each.document() for each in found],
        "frozen": _frozen(found),
        "tolerated_failures": overview.tolerated_failures(views, partitions),
    }


def _frozen(found: "list[Finding]") -> list[int]:
    return [number for each in found if each.code == "cluster_frozen" for number in each.partitions]


def _print(views: NodeStatuses, partitions: list[PartitionSummary], found: "list[Finding]") -> None:
    first = overview.best_informed(views)
    nodes, machines = overview.nodes(first), overview.machines(first)
    is_shared = len(machines) < len(nodes)
    where = f" on {cluster_steps.counted(len(machines), 'machine')}" if is_shared else ""
    spare = overview.tolerated_failures(views, partitions)
    echo(
        f"cluster {first.get('cluster_id')}: {cluster_steps.counted(len(nodes), 'node')}{where},"
        f" {first.get('partition_count')} partitions, replication {first.get('replication')}",
        f"fault tolerance: {cluster_steps.counted(spare, 'node')} may fail",
        "",
    )
    skipped = 0 if is_shared else 1
    rows = [
        (node.get("machine") or "-", *_node_row(node, views, partitions))[skipped:]
        for members in machines
        for node in members
    ]
    output.print_table(_NODE_COLUMNS[skipped:], rows, align=_NODE_ALIGN[skipped:], colours=_COLOURS)
    echo()
    output.print_table(
        ("PARTITION", "NODE", "ROLE", "TERM", "COMMIT", "APPLIED", "LAG", "WAITING", "LEVEL"),
        [row for each in partitions for row in _replica_rows(each)],
        align=(">", ">", "<", ">", ">", ">", ">", ">", ">"),
        colours=_COLOURS,
    )
    _print_changes(views)
    away = [node for node in views.errors if views.is_there(node)]
    if away:
        echo("", "connected to the cluster, but not reachable from here:")
    for node in sorted(away):
        echo(f"  node {node}: {views.errors[node]}")
    upgrade = overview.pending_upgrade(views)
    if upgrade is not None:
        echo("", f"the upgrade is not complete: {upgrade}")
    newest = overview.newest_cut(views)
    if newest.last_cut_ms:
        every_ms = newest.backup_every_ms
        expected = (
            f"a backup is expected every {span(every_ms)}"
            if every_ms
            else "no further backup is expected"
        )
        echo("", f"last backup: {moment(newest.last_cut_ms)}; {expected}")
    if frozen := _frozen(found):
        echo("", f"frozen: {len(frozen)} of {first.get('partition_count')} partitions")
    if found:
        echo("", "problems:" if any(each.is_problem for each in found) else "advisories:")
    for each in found:
        echo_unescaped(f"  {click.style(escaped(each.sentence), fg=_COLOURS[each.severity])}")
        echo(f"    {each.advice}")


def _print_changes(views: NodeStatuses) -> None:
    plan, sentences = overview.plan(views), overview.changes(views)
    if sentences:
        echo("", *sentences)
    if plan.moving:
        echo()
        cluster_steps.print_steps(
            PartitionPlacementChange(
                each.partition,
                each.voters,
                each.learners,
                each.planned_voters,
                each.planned[len(each.planned_voters) :],
            )
            for each in plan.moving
        )
    if plan.is_held:
        echo(
            "", "the level is held, so the cluster version will not rise: see `flo cluster upgrade`"
        )


def _node_row(
    node: Object, views: NodeStatuses, partitions: list[PartitionSummary]
) -> tuple[object, ...]:
    node_id = overview.number(node, "id")
    own = [
        (each, replica)
        for each in partitions
        for replica in each.replicas
        if replica.node == node_id
    ]
    is_known = node_id in views.documents or node_id in views.told
    state = "connected" if views.is_there(node_id) else "unreachable"
    state = "up" if node_id in views.documents else state
    if node.get("state") not in (None, "active"):
        state += f" ({node['state']})"
    return (
        node_id,
        node.get("zone") or "-",
        node.get("client_address") or "-",
        node.get("peer_address") or "-",
        state,
        sum(each.leader == node_id for each in partitions) if is_known else "-",
        len(own) if is_known else "-",
        sum(each.lag(replica) for each, replica in own) if is_known else "-",
        views.program(overview.number(node, "id"), "version") or "-",
        views.program(overview.number(node, "id"), "build") or "-",
    )


def _replica_rows(partition: PartitionSummary) -> list[tuple[object, ...]]:
    """One line per replica, the leader first."""
    replicas = sorted(
        partition.replicas, key=lambda each: (each.node != partition.leader, each.node)
    )
    rows: list[tuple[object, ...]] = [
        (
            partition.number,
            each.node,
            _role(each),
            each.term,
            each.commit_index,
            each.applied_index,
            partition.lag(each),
            each.waiting,
            each.level or "-",
        )
        for each in replicas
    ]
    rows += [
        (
            partition.number,
            node,
            "connected" if node in partition.untold else "unreachable",
            *"------",
        )
        for node in partition.missing
    ]
    return rows


def _role(replica: ReplicaSummary) -> str:
    if not replica.takes_part:
        return f"{replica.role} (takes no part)"
    if replica.broken is not None:
        return f"{replica.role} (stopped)"
    if replica.learning:
        share = f", {replica.copied_bytes / replica.copy_bytes:.0%}" if replica.copy_bytes else ""
        return f"{replica.role} (learning{share})"
    return replica.role if replica.votes else f"{replica.role} (no vote)"
