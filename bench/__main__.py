"""`python -m bench`: measures Flo on this machine, against a cluster that it starts."""

import click

from bench.commands.access import access
from bench.commands.backup import backup
from bench.commands.costs import client_cost, idle, queue_length
from bench.commands.faults import endurance, failover, recovery
from bench.commands.files import compare, plot
from bench.commands.http import http
from bench.commands.ironflow import ironflow
from bench.commands.members import members, rolling
from bench.commands.peers import peers
from bench.commands.projections import projections
from bench.commands.redis import redis
from bench.commands.run import run
from bench.commands.runs import runs, sleepers
from bench.commands.scaling import scaling
from bench.commands.workflows import workflow_costs, workflows
from bench.counters import counters
from flo.cli.groups import Group


class Measurements(Group):
    """None of these commands changes anything that was there before."""

    def harmless(self, ctx: click.Context) -> list[str]:
        return self.list_commands(ctx)


@click.group(
    "python -m bench",
    cls=Measurements,
    context_settings={"show_default": True, "max_content_width": 100},
)
def main() -> None:
    """Measure Flo on this machine, against a cluster of real nodes that each command starts.

    \b
    A first look, a few minutes:
      python -m bench run
    Everything there is, with files to keep and to compare:
      python -m bench run --operations all --json new.json --plot new.svg
      python -m bench compare old.json new.json
    """


for _command in (
    run,
    compare,
    plot,
    peers,
    redis,
    http,
    access,
    runs,
    sleepers,
    workflows,
    workflow_costs,
    ironflow,
    projections,
    counters,
    failover,
    endurance,
    recovery,
    members,
    rolling,
    backup,
    idle,
    client_cost,
    queue_length,
    scaling,
):
    main.add_command(_command)


if __name__ == "__main__":
    main()
