"""What all benches share as commands, whether `flo bench` or `python -m bench` calls them."""

import os
import signal
import threading
from collections.abc import Callable, Generator, Mapping
from contextlib import ExitStack, contextmanager
from types import FrameType

import click

from bench.installation import own_environment
from flo.cli.common.groups import RootCommandGroup
from flo.cli.common.settings import Settings

_RESULTS = '{"header", "rows"}, in the file of --json'


class BenchCommand(click.Command):
    """A bench. Its help ends with an example, in the words by which it was called."""

    example = ""
    json_shape = _RESULTS
    takes_host = False

    def format_epilog(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        super().format_epilog(ctx, formatter)
        with formatter.indentation():
            for line in (f"JSON: {self.json_shape}", f"Example: {ctx.command_path} {self.example}"):
                formatter.write_paragraph()
                formatter.write_text(f"\b\n{line}")

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        try:
            return super().parse_args(ctx, args)
        except click.NoSuchOption as error:
            if error.option_name == "--host":
                raise _host_refused(ctx) from None
            raise

    def invoke(self, ctx: click.Context) -> object:
        flags = ctx.ensure_object(Settings).flags
        if flags.get("client.format") == "json":
            raise click.UsageError(
                "benchmarks print only tables: pass --json FILE to save the results as JSON", ctx
            )
        has_host = "client.host" in flags
        if has_host and not self.takes_host:
            raise _host_refused(ctx)
        if self.takes_host and not has_host and os.environ.get("FLO_HOST"):
            click.echo(
                "FLO_HOST is not used: without --host the benchmark starts its own nodes", err=True
            )
        with ExitStack() as stack:
            stack.enter_context(_terminated_as_interrupted())
            # `python -m bench` passes its environment on, so that variables configure its nodes.
            if not has_host and isinstance(ctx.find_root().command, RootCommandGroup):
                stack.enter_context(_environment(own_environment(os.environ)))
            return super().invoke(ctx)


def measurement(
    name: str,
    example: str,
    *,
    epilog: str | None = None,
    json_shape: str = _RESULTS,
    takes_host: bool = False,
) -> Callable[[Callable[..., object]], BenchCommand]:
    """As `click.command`. `example` has the words after the command's name."""

    def decorate(function: Callable[..., object]) -> BenchCommand:
        made = click.command(name, cls=BenchCommand, epilog=epilog)(function)
        made.example, made.json_shape, made.takes_host = example, json_shape, takes_host
        return made

    return decorate


def _host_refused(ctx: click.Context) -> click.UsageError:
    path = ctx.command_path
    return click.UsageError(
        f"`{path}` cannot use a running cluster: it starts its own nodes, which it may kill. Omit "
        f"--host, or measure your cluster with `{path.rpartition(' ')[0]} run --host`",
        ctx,
    )


@contextmanager
def _environment(variables: Mapping[str, str]) -> Generator[None]:
    """All programs that are started during the block inherit these variables alone."""
    before = dict(os.environ)
    os.environ.clear()
    os.environ.update(variables)
    try:
        yield
    finally:
        os.environ.clear()
        os.environ.update(before)


@contextmanager
def _terminated_as_interrupted() -> Generator[None]:
    """SIGTERM acts as Ctrl-C does, so that nodes are stopped and written data is deleted."""
    if threading.current_thread() is not threading.main_thread():
        yield
        return

    def interrupt(_number: int, frame: FrameType | None) -> None:
        # An event loop has a handler of its own, which cancels its task.
        handler = signal.getsignal(signal.SIGINT)
        (handler if callable(handler) else signal.default_int_handler)(signal.SIGINT, frame)

    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:  # A loop would then install no handler.
        signal.signal(signal.SIGINT, signal.default_int_handler)
    before = signal.signal(signal.SIGTERM, interrupt)
    try:
        yield
    finally:
        signal.signal(signal.SIGTERM, before)
