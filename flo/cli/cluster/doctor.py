"""`flo doctor`: what is wrong with a cluster, and what helps."""

import re
import shutil
import textwrap
from typing import TYPE_CHECKING

import click

from flo._rpc.tls import UntrustedCertificateError
from flo._util.display import escaped
from flo.cli.cluster import overview
from flo.cli.cluster.commands import NODE_TIMEOUT_MS
from flo.cli.cluster.overview import NodeStatuses, Object
from flo.cli.cluster.steps import counted
from flo.cli.common import output
from flo.cli.common.connecting import with_client
from flo.cli.common.output import EXIT_FAILED, EXIT_NO, EXIT_OK
from flo.cli.common.settings import Settings, global_options, pass_settings
from flo.cli.common.terminal import echo, echo_unescaped
from flo.client import FloClient
from flo.exceptions import FloError

if TYPE_CHECKING:
    from cluster.findings import Finding

_COLOURS = {"critical": "red", "warning": "yellow", "advisory": "cyan"}
_NO_ANSWER = (
    "No node answered at {host}, so the cluster's state is unknown.\n  - List several nodes, "
    "since any one is enough: --host HOST:PORT,HOST:PORT,HOST:PORT\n  - Use their client ports "
    "(--listen), not their peer ports (--cluster).\n  - If a node has exited, the last message "
    "in its log says why."
)


@click.command("doctor")
@click.option("--json", "as_json", is_flag=True, help="The same as --format json.")
@click.option("--strict", is_flag=True, help="Exit with 1 also for advisory findings.")
@global_options
@pass_settings
def doctor_command(settings: Settings, *, as_json: bool, strict: bool) -> None:
    """Report problems of the cluster, each with a remedy.

    Asks every node that can be reached; one is enough. Critical findings come first: requests
    fail, or acknowledged writes were set aside. docs/reference/findings.md lists all codes. Drains,
    removals and moves of replicas are shown as notes, not as findings.

    The exit code is 0 without a finding, 1 with one, and 3 if no node answered or accepted the key.
    Advisory findings, such as failed runs and dead letters, never change "healthy", and change the
    exit code only with `--strict`. In JSON, a finding about one function, queue, group or
    projection also has "namespace", and "function", "queue", "stream" and "group", or "projection".

    \b
    JSON: {"cluster_id", "healthy",
      "nodes": [{"id", "reachable", "connected", "error", "machine"}],
      "findings": [{"code", "severity", "sentence", "advice", "nodes": [ids],
        "partitions": [numbers]}],
      "upgrade": text or null, "changes": [texts]}

    \b
    Example: flo doctor
    """
    if as_json:
        settings.output_format = "json"
    answered: list[NodeStatuses] = []

    async def work(client: FloClient) -> int:
        timeout_ms = min(NODE_TIMEOUT_MS, settings.timeout_ms)
        views = await overview.ask_all(client, timeout_ms=timeout_ms, hosts=settings.addresses)
        answered.append(views)
        found = overview.find(views, overview.partitions(views))
        found.sort(key=lambda each: (each.severity != "critical", not each.is_problem))
        if settings.output_format == "json":
            output.print_json(_document(views, found))
        else:
            _print(views, found)
        return EXIT_NO if any(strict or each.is_problem for each in found) else EXIT_OK

    def advise(error: FloError) -> None:
        is_silence = output.exit_code(error) == EXIT_FAILED and error.code != "UNAUTHORIZED"
        is_silence = is_silence and UntrustedCertificateError not in error._connect_errors
        if is_silence and not answered and settings.addresses and settings.output_format == "text":
            echo_unescaped(_NO_ANSWER.format(host=escaped(settings.host)), err=True)

    with_client(settings, work, advise)


def _node_ids(views: NodeStatuses) -> list[int]:
    return [overview.number(node, "id") for node in overview.nodes(views.first)]


def _document(views: NodeStatuses, found: "list[Finding]") -> Object:
    machines = {node.get("id"): node.get("machine") for node in overview.nodes(views.first)}
    return {
        "cluster_id": views.first.get("cluster_id"),
        "healthy": not any(each.is_problem for each in found),
        "nodes": [
            {
                "id": node,
                "reachable": node in views.documents,
                "connected": views.is_there(node),
                "error": views.errors.get(node),
                "machine": machines[node] or "",
            }
            for node in _node_ids(views)
        ],
        "findings": [each.document() for each in found],
        "upgrade": overview.pending_upgrade(views),
        "changes": overview.changes(views),
    }


def _print(views: NodeStatuses, found: "list[Finding]") -> None:
    for each in found:
        head = click.style(each.severity, fg=_COLOURS[each.severity], bold=True)
        echo_unescaped(f"{head} {click.style(each.code, bold=True)}")
        echo_unescaped(_indented(each.sentence))
        echo_unescaped(f"{_indented(f'To do: {each.advice}')}\n")
    for node, error in sorted(views.errors.items()):
        if views.is_there(node):
            echo(f"note: node {node} is running, but is not reachable from here: {error}")
    upgrade = overview.pending_upgrade(views)
    if upgrade is not None:
        echo(f"note: the upgrade is not complete: {upgrade}")
    for change in overview.changes(views):
        echo(f"note: {change}")
    asked = f"{len(views.documents)} of {len(_node_ids(views))} nodes answered"
    machines = overview.machines(views.first)
    if len(machines) < len(_node_ids(views)):
        heard = sum(any(node.get("id") in views.documents for node in each) for each in machines)
        asked += f", on {heard} of {counted(len(machines), 'machine')}"
    if indirect := sum(views.is_there(at) for at in _node_ids(views) if at not in views.documents):
        asked += (
            f", and {indirect} more {'is' if indirect == 1 else 'are'} connected to the cluster"
        )
    if found:
        echo(f"{len(found)} finding{'s' * (len(found) > 1)}; {asked}")
    else:
        echo_unescaped(f"{click.style('nothing is wrong', fg='green')}; {asked}")


def _indented(text: str) -> str:
    """One line in a pipe; on a terminal, lines that fit, but no command is split."""
    if not output.is_terminal("stdout"):
        return f"  {escaped(text)}"
    return textwrap.fill(
        re.sub("`[^`]*`", lambda found: found[0].replace(" ", "\0"), escaped(text)),
        shutil.get_terminal_size().columns,
        initial_indent="  ",
        subsequent_indent="    ",
        break_long_words=False,
        break_on_hyphens=False,
    ).replace("\0", " ")
