"""`flo bench`: the commands of the package `bench`, which is imported on use."""

import platform
from collections.abc import Mapping
from importlib.util import find_spec

import click

from flo.cli.common.groups import CommandGroup
from flo.cli.common.output import EXIT_FAILED, EXIT_INTERRUPTED, need_package, need_server
from flo.cli.common.terminal import echo


def need_benches() -> None:
    """Lets `import bench` and `import cluster` find Flo's packages. Exits if that is impossible."""
    need_server()
    need_package("bench")
    if find_spec("bench") is None:
        echo("flo: the package `bench` is missing: install Flo again", err=True)
        raise SystemExit(EXIT_FAILED)


class _LazyBenchGroup(CommandGroup):
    """The list of commands in `flo --help` needs none of them."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        return sorted(_commands())

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        found = _commands().get(cmd_name)
        if cmd_name == "counters" and not ctx.resilient_parsing:
            from bench.commands.catalog import COUNTERS_ELSEWHERE

            ctx.fail(COUNTERS_ELSEWHERE)
        return found

    def invoke(self, ctx: click.Context) -> object:
        if platform.system() != "Linux":
            ctx.fail("the benchmarks need Linux: run them in a container or a VM")
        try:
            return super().invoke(ctx)
        except KeyboardInterrupt:
            raise SystemExit(EXIT_INTERRUPTED) from None


def _commands() -> Mapping[str, click.Command]:
    need_benches()
    from bench.commands.catalog import COMMANDS

    return COMMANDS


@click.group(
    "bench", cls=_LazyBenchGroup, context_settings={"show_default": True, "max_content_width": 100}
)
def bench_group() -> None:
    """Benchmark this machine, your cluster, or other systems.

    Each benchmark starts its own nodes in a temporary directory, and stops them afterwards. Only
    `run` can use an existing cluster, and only if you pass --host.

    \b
    This machine, in half a minute:
      flo bench run --clients leaders --outstanding 1,64 --repetitions 1
    Your cluster, under full load; the data of the bench is deleted afterwards:
      flo bench run --host db1:9000 --key-file ops.key
    Beside etcd, NATS, RabbitMQ and Redis, as far as they are installed:
      flo bench peers --operations put,get --outstanding 64
    Before and after a change:
      flo bench compare old.json new.json

    \b
    Example: flo bench run --operations all --json new.json
    """
