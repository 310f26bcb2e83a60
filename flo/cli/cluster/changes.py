"""`flo cluster remove`, `set`, `drain`, `rebalance`, `upgrade` and `wait`."""

import re
from collections.abc import Callable
from typing import NamedTuple, TypeVar

import click

from flo.cli.cluster import calls as cluster_calls
from flo.cli.cluster import overview
from flo.cli.cluster import steps as cluster_steps
from flo.cli.cluster.wait import ClusterPoller, WaitTarget, follow
from flo.cli.common import output
from flo.cli.common.connecting import with_client
from flo.cli.common.output import EXIT_FAILED, EXIT_OK
from flo.cli.common.settings import Settings, global_options, pass_settings
from flo.cli.common.terminal import echo
from flo.client import FloClient
from flo.wire.messages import member as wire
from flo.wire.messages.member import MembersChange, MembersChanged

_C = TypeVar("_C", bound=Callable[..., object])
_NODE = click.IntRange(1, wire.NODE_ID_MAX)
_ZONE_SETTING = re.compile(r"node\.([0-9]{1,9})\.zone")
_SETTINGS_BYTES_MAX = 4000
_FOR_MACHINE = {
    wire.REMOVE: wire.REMOVE_MACHINE,
    wire.DRAIN: wire.DRAIN_MACHINE,
    wire.UNDRAIN: wire.UNDRAIN_MACHINE,
}
_machine_option = click.option(
    "--machine",
    is_flag=True,
    help="Apply to all nodes that the same `flo node --processes` command runs.",
)


class CommandSuccessTexts(NamedTuple):
    """What a command prints when the cluster has taken it, and after `--wait`."""

    taken: str
    reached: str = "the plan is reached"


def _change_options(command: _C) -> _C:
    wait = "Wait until the change is complete, or until --timeout if that is set."
    command = click.option("--wait", is_flag=True, help=wait)(command)
    return click.option(
        "--dry-run", is_flag=True, help="Show the planned steps without applying them."
    )(command)


@click.command("remove")
@click.argument("node", type=_NODE)
@_machine_option
@_change_options
@global_options
@pass_settings
def remove(settings: Settings, node: int, *, machine: bool, dry_run: bool, wait: bool) -> None:
    """Remove a running or dead node permanently.

    Its replicas move to other nodes; then it exits, and its id is never used again. This is refused
    if fewer machines than replicas would be left. --wait returns when the node is gone.

    \b
    JSON: {"changed", "dry_run", "reached", "notes": [texts],
      "steps": [{"partition", "voters", "learners", "planned", "planned_voters", "add", "drop"}]}

    \b
    Example: flo cluster remove 3 --wait
    """
    order = MembersChange(wire.REMOVE, node, is_dry=dry_run)
    who = f"the machine of node {node}" if machine else f"node {node}"
    words = CommandSuccessTexts(f"{who} is leaving", f"{who} is removed")
    _run(settings, order, words, WaitTarget(gone=node) if wait else None, machine=machine)


@click.command("set")
@click.argument("pairs", metavar="NAME=VALUE...", nargs=-1, required=True)
@_change_options
@global_options
@pass_settings
def set_command(settings: Settings, pairs: tuple[str, ...], *, dry_run: bool, wait: bool) -> None:
    """Change the number of replicas, or zones.

    replication=N gives each partition N replicas, 1 to 9; with an even number, one replica does not
    vote. node.ID.zone=ZONE puts a node's machine into a zone, or into none if ZONE is empty.
    Passing several settings at once moves less data than changing them one by one.

    \b
    JSON: {"changed", "dry_run", "reached", "notes": [texts],
      "steps": [{"partition", "voters", "learners", "planned", "planned_voters", "add", "drop"}]}

    \b
    Example: flo cluster set replication=3 node.3.zone=b --dry-run
    """
    order = _read_settings(pairs)._replace(is_dry=dry_run)
    _run(
        settings,
        order,
        CommandSuccessTexts(f"set {' '.join(pairs)}"),
        WaitTarget(plan=True) if wait else None,
    )


@click.command("drain")
@click.argument("node", type=_NODE)
@click.option(
    "--undo", is_flag=True, help="End the drain, so that the node can lead partitions again."
)
@_machine_option
@_change_options
@global_options
@pass_settings
def drain(
    settings: Settings, node: int, *, undo: bool, machine: bool, dry_run: bool, wait: bool
) -> None:
    """Move leaders and clients away from a node.

    The node keeps its replicas and its votes, and stays drained across restarts, until --undo.
    --wait returns when it leads no partitions; with --undo, when it leads its partitions again.

    \b
    JSON: {"changed", "dry_run", "reached", "notes": [texts],
      "steps": [{"partition", "voters", "learners", "planned", "planned_voters", "add", "drop"}]}

    \b
    Example: flo cluster drain 2 --wait
    """
    order = MembersChange(wire.UNDRAIN if undo else wire.DRAIN, node, is_dry=dry_run)
    who = f"the machine of node {node}" if machine else f"node {node}"
    words, goal = (
        CommandSuccessTexts(f"{who} is draining", f"{who} leads nothing"),
        WaitTarget(idle=node),
    )
    if undo:
        words, goal = (
            CommandSuccessTexts(f"{who} is active", "the leaders are back"),
            WaitTarget(leaders=True),
        )
    _run(settings, order, words, goal if wait else None, machine=machine)


@click.command("rebalance")
@_change_options
@global_options
@pass_settings
def rebalance(settings: Settings, *, dry_run: bool, wait: bool) -> None:
    """Spread replicas and leaders evenly over zones, machines and nodes.

    Every other cluster change also rebalances, so this is needed only after a change that was made
    while a node was unreachable. --wait returns when replicas and leaders are in place.

    \b
    JSON: {"changed", "dry_run", "reached", "notes": [texts],
      "steps": [{"partition", "voters", "learners", "planned", "planned_voters", "add", "drop"}]}

    \b
    Example: flo cluster rebalance --dry-run
    """
    order, goal = MembersChange(wire.REBALANCE, is_dry=dry_run), WaitTarget(plan=True, leaders=True)
    _run(settings, order, CommandSuccessTexts("there is a new plan"), goal if wait else None)


@click.command("upgrade")
@click.option("--now", is_flag=True, help="Raise the cluster version without waiting.")
@click.option("--force", is_flag=True, help="With --now: ignore nodes that are down.")
@click.option("--hold", is_flag=True, help="Keep the cluster version until --resume or --now.")
@click.option("--resume", is_flag=True, help="End --hold.")
@_change_options
@global_options
@pass_settings
def upgrade(settings: Settings, /, **flags: bool) -> None:
    """Show, raise or hold the cluster version (its level).

    The cluster version rises automatically when all nodes have run a new release for an hour; from
    then on, the previous release cannot open the data. Without options, this prints the version and
    what it waits for. --wait returns when all partitions have the newest version.

    \b
    JSON: {"level", "newest_level", "held", "waits_for": text or null,
      "nodes": [{"id", "connected", "level"}]}
    With --now, --hold or --resume: {"changed", "dry_run", "reached", "notes": [texts], "steps": []}

    \b
    Example: flo cluster upgrade --now --wait
    """
    chosen = [name for name in ("now", "hold", "resume") if flags[name]]
    if len(chosen) > 1:
        raise click.UsageError(f"--{chosen[0]} and --{chosen[1]} cannot be combined")
    if flags["force"] and not flags["now"]:
        raise click.UsageError("--force requires --now")
    if flags["dry_run"] and not chosen:
        raise click.UsageError("--dry-run requires --now, --hold or --resume")
    goal = WaitTarget(level=True) if flags["wait"] else None
    if not chosen:
        with_client(settings, lambda client: _show_level(client, settings, goal))
    action, taken = {
        "now": (wire.FORCE_UPGRADE if flags["force"] else wire.UPGRADE, "the level is raised now"),
        "hold": (wire.HOLD, "the level is held"),
        "resume": (wire.RESUME, "the level is not held"),
    }[chosen[0]]
    words = CommandSuccessTexts(taken, "all partitions have the newest level")
    if flags["hold"] and goal is not None:
        words, goal = CommandSuccessTexts(taken, "the hold is in force"), WaitTarget()
    _run(settings, MembersChange(action, is_dry=flags["dry_run"]), words, goal)


@click.command("wait")
@click.option(
    "--leaders", is_flag=True, help="Also wait until each partition is led by its preferred leader."
)
@global_options
@pass_settings
def wait_command(settings: Settings, *, leaders: bool) -> None:
    """Wait until every planned replica votes and has caught up.

    It returns when all replicas are in place, also those of a replaced disk, and all removals have
    ended. It waits for a node that is down, until that is back or removed. There is no time limit
    unless --timeout is given; the exit code is 3 if that expires. Interrupting the command does not
    stop the changes.

    \b
    JSON: {"reached", "nodes": [ids]}
    Progress, on stderr: {"progress": {"done", "total", "waits_for"}}

    \b
    Example: flo cluster wait --timeout 10m
    """

    async def work(client: FloClient) -> int:
        follower = ClusterPoller(
            client, WaitTarget(plan=True, leaders=leaders, level=True, ready=True)
        )
        if not await follow(settings, follower) or follower.state is None:
            return EXIT_FAILED
        nodes = [each.node for each in follower.state.nodes]
        text = f"the plan is reached, with {cluster_steps.counted(len(nodes), 'node')}"
        output.print_result({"reached": True, "nodes": nodes}, text, settings.output_format)
        return EXIT_OK

    with_client(settings, work)


COMMANDS = (remove, set_command, drain, rebalance, upgrade, wait_command)


def _read_settings(pairs: tuple[str, ...]) -> MembersChange:
    """Raises UsageError."""
    values: dict[int, str] = {}
    for pair in pairs:
        name, is_pair, value = pair.partition("=")
        of_zone = _ZONE_SETTING.fullmatch(name)
        if not is_pair or (name != "replication" and of_zone is None):
            raise click.UsageError(
                f"{pair[:80]!r} is not a cluster setting: use replication=N or node.ID.zone=ZONE"
            )
        node = 0 if of_zone is None else int(of_zone[1])
        if of_zone is not None and not 1 <= node <= wire.NODE_ID_MAX:
            raise click.UsageError(f"{name}: the node id must be 1 to {wire.NODE_ID_MAX}")
        if node in values:
            raise click.UsageError(f"{name} is specified twice: remove one")
        values[node] = value
    replication = values.pop(0, None)
    if replication not in (None, *map(str, range(1, wire.REPLICATION_MAX + 1))):
        raise click.UsageError(
            f"replication must be 1 to {wire.REPLICATION_MAX}, not {str(replication)[:80]!r}"
        )
    for problem in filter(None, map(wire.zone_problem, values.values())):
        raise click.UsageError(problem)
    zones = tuple((node, zone.encode()) for node, zone in values.items())
    if len(zones) > wire.NODES_MAX or sum(len(z) + 7 for _, z in zones) > _SETTINGS_BYTES_MAX:
        raise click.UsageError(
            f"too many zone settings for one command (at most {wire.NODES_MAX} zones and "
            f"{_SETTINGS_BYTES_MAX} bytes): split it into several commands"
        )
    return MembersChange(wire.SET, 0, int(replication or 0), zones)


def _run(
    settings: Settings,
    order: MembersChange,
    words: CommandSuccessTexts,
    goal: WaitTarget | None,
    *,
    machine: bool = False,
) -> None:
    if order.is_dry and goal is not None:
        raise click.UsageError("--dry-run and --wait cannot be combined")
    is_text = settings.output_format != "json"

    async def work(client: FloClient) -> int:
        siblings = await _siblings(client, order.node) if machine else ()
        follower = ClusterPoller(client, (goal or WaitTarget())._replace(siblings=siblings))
        if goal is not None:
            # It learns the other nodes while the one that it talks to is surely there.
            follower.state = await cluster_calls.read(client)
        # A node that is a machine of its own may be of a release that knows no machines.
        kind = _FOR_MACHINE[order.kind] if len(siblings) > 1 else order.kind
        changed = await cluster_calls.change(client, order._replace(kind=kind))
        if is_text:
            _print_change(changed, words, is_dry=order.is_dry)
        if goal is not None and not await follow(settings, follower):
            return EXIT_FAILED
        if not is_text:
            document = {
                "changed": changed.is_changed,
                "dry_run": order.is_dry,
                "reached": goal is not None,
                "notes": list(changed.notes),
                "steps": [cluster_steps.step_json(step) for step in changed.steps],
            }
            output.print_json(document)
        elif goal is not None:
            echo(words.reached)
        return EXIT_OK

    with_client(settings, work)


async def _siblings(client: FloClient, node: int) -> tuple[int, ...]:
    """The nodes on the machine of a node, with itself; none if it is unknown."""
    views = await overview.ask_all(client, timeout_ms=cluster_calls.NODE_TIMEOUT_MS)
    for members in overview.machines(overview.best_informed(views)):
        ids = tuple(overview.number(each, "id") for each in members)
        if node in ids:
            return ids
    return ()


def _print_change(changed: MembersChanged, words: CommandSuccessTexts, *, is_dry: bool) -> None:
    if is_dry and changed.steps:
        cluster_steps.print_steps(changed.steps)
        echo()
    summary = cluster_steps.summary(changed.steps)
    if not changed.is_changed:
        echo("nothing to change")
    elif is_dry:
        echo(
            f"dry run: {summary or 'the cluster would accept this change, and no data would move'}"
        )
    else:
        echo(f"{words.taken}: {summary}" if summary else words.taken)
    for note in changed.notes:
        echo(f"note: {note}")


async def _show_level(client: FloClient, settings: Settings, goal: WaitTarget | None) -> int:
    if goal is not None and not await follow(settings, ClusterPoller(client, goal)):
        return EXIT_FAILED
    state = await cluster_calls.read(client)
    if settings.output_format == "json":
        nodes = [
            {"id": each.node, "connected": each.is_connected, "level": each.level or None}
            for each in state.nodes
        ]
        levels = {"level": state.level, "newest_level": state.newest_level, "held": state.is_held}
        output.print_json({**levels, "waits_for": state.waits_for or None, "nodes": nodes})
        return EXIT_OK
    is_newest = state.level >= max(each.level for each in state.nodes)
    echo(f"level {state.level}{', the newest that the nodes know' * is_newest}")
    if state.waits_for:
        echo(f"next: {state.waits_for}")
    if state.is_held:
        echo(
            "the level is held, so the cluster version will not rise: release it with --resume "
            "or --now"
        )
    if not is_newest:
        echo()
        rows = [
            (each.node, "connected" if each.is_connected else "away", each.level or "-")
            for each in state.nodes
        ]
        output.print_table(("NODE", "STATE", "KNOWS LEVEL"), rows, align=(">", "<", ">"))
    return EXIT_OK
