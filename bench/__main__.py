"""`python -m bench`: measures Flo on this machine, against a cluster that it starts."""

import sys
from pathlib import Path

import click

from bench import _names  # noqa: F401
from bench.commands.catalog import COMMANDS, COUNTERS_ELSEWHERE
from bench.installation import IS_CLONE, ROOT
from flo.cli.common.groups import CommandGroup


class BenchCommandGroup(CommandGroup):
    """None of these commands changes anything that was there before."""

    def harmless(self, ctx: click.Context) -> list[str]:
        return self.list_commands(ctx)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        if cmd_name == "counters" and cmd_name not in self.commands:
            ctx.fail(COUNTERS_ELSEWHERE)
        return super().get_command(ctx, cmd_name)


@click.group(
    "python -m bench",
    cls=BenchCommandGroup,
    commands=dict(COMMANDS),
    context_settings={"show_default": True, "max_content_width": 100},
)
def main() -> None:
    """Measure Flo on this machine, against a cluster of real nodes that each command starts.

    \b
    A first look, a few minutes:
      python -m bench run
    All operations, saving the results for comparison:
      python -m bench run --operations all --json new.json --plot new.svg
      python -m bench compare old.json new.json
    """


# An editable installation brings the packages of a clone, but not its tests.
if IS_CLONE and ROOT in (Path(each).absolute() for each in sys.path):
    from bench.scenarios.counters import counters

    main.add_command(counters)

if __name__ == "__main__":
    main()
