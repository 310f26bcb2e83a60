"""`flo cluster compact`."""

import asyncio
from typing import NamedTuple, cast

import click

from flo._util.display import escaped, size
from flo.cli.cluster import calls as cluster_calls
from flo.cli.cluster import overview
from flo.cli.common import output
from flo.cli.common.connecting import with_client
from flo.cli.common.output import EXIT_FAILED, EXIT_OK
from flo.cli.common.progress import Progress
from flo.cli.common.settings import Settings, global_options, pass_settings
from flo.cli.common.terminal import echo
from flo.client import FloClient
from flo.exceptions import FloError, RequestTimeoutError, ServerError
from flo.wire.messages.member import NODE_ID_MAX, NodeCompact, NodeDiskUsage
from flo.wire.status import Reason

_POLL_S = 0.1
_OF_ONE_NODE = (Reason.SHARD_BUSY, Reason.UNKNOWN_OP)
"""The node is unreachable, or of an earlier release."""


class _CompactionResult(NamedTuple):
    node: int
    before_bytes: int | None = None
    after_bytes: int | None = None
    live_bytes: int | None = None
    problem: str | None = None


@click.command("compact")
@click.argument("nodes", metavar="[NODE]...", nargs=-1, type=click.IntRange(1, NODE_ID_MAX))
@global_options
@pass_settings
def compact(settings: Settings, nodes: tuple[int, ...]) -> None:
    """Reclaim the disk space of deleted data now, on all nodes or the named ones.

    Nodes do this automatically when more than half of a partition's data has been deleted. This
    command also compacts partitions with at least 5% of their file free. It works on one replica at
    a time, which hands its leadership over and needs free space for two copies of its data. The
    sizes are those of states and snapshots, without the log. The exit code is 3 if anything was
    skipped.

    \b
    JSON: {"nodes": [{"node", "before_bytes", "after_bytes", "live_bytes", "problem"}]}

    \b
    Example: flo cluster compact
    """

    async def work(client: FloClient) -> int:
        listed = [] if nodes else overview.nodes(await client.cluster_status())
        outcomes: list[_CompactionResult] = []
        for node in nodes or [overview.number(each, "id") for each in listed]:
            outcomes.append(outcome := await _compact(client, node))
            if settings.output_format != "json":
                _print(outcome)
        if settings.output_format == "json":
            output.print_json({"nodes": [each._asdict() for each in outcomes]})
        return EXIT_FAILED if any(each.problem for each in outcomes) else EXIT_OK

    with_client(settings, work)


async def _compact(client: FloClient, node: int) -> _CompactionResult:
    async def ask(*, begins: bool) -> NodeDiskUsage:
        return cast(
            "NodeDiskUsage", await cluster_calls.call(client, NodeCompact(node, begins), None)
        )

    progress = Progress(f"node {node}: compacted", things="partitions")
    try:
        first = last = await ask(begins=True)
        while last.left:
            await asyncio.sleep(_POLL_S)
            last = await ask(begins=False)
            progress.add(max(0, first.left - last.left) - progress.count, f" of {first.left}")
    except FloError as error:
        is_refused = isinstance(error, ServerError) and error.reason in _OF_ONE_NODE
        if not (is_refused or isinstance(error, RequestTimeoutError)):
            raise
        return _CompactionResult(node, problem=str(error))
    finally:
        progress.clear()
    problem = last.problem.decode(errors="replace") or None
    return _CompactionResult(node, first.disk_bytes, last.disk_bytes, last.live_bytes, problem)


def _print(outcome: _CompactionResult) -> None:
    node, before, after, live, problem = outcome
    if before is not None:
        echo(f"node {node}: {size(after or 0)}, was {size(before)}; {size(live or 0)} of data")
    if problem:
        echo(f"flo: node {node}: {escaped(problem)}", err=True)
