"""Command groups, which load commands on use, and print help if no command is given.

Commands also have the names that people know from elsewhere, which help and completion leave out.
"""

import difflib
import sys
from collections.abc import Callable, Mapping

import click

from flo._util.display import escaped
from flo._util.stdio import ignore_write_errors
from flo._util.system import use_utf8_output
from flo.cli.common import output
from flo.cli.common.settings import Settings
from flo.cli.common.terminal import echo_unescaped

ALIASES: dict[str, str] = {
    "del": "delete",
    "list": "ls",
    "ls": "list",
    "put": "set",
    "rm": "delete",
}
"""Other names of commands, in every group that has no command of that name."""

READING = frozenset(
    {
        *("completion", "exists", "export", "get", "groups", "history", "info", "jget", "list"),
        *("ls", "mget", "peek", "pending", "read", "runs", "show", "status", "ttl", "watch"),
        *("check", "definition", "list-definitions", "list-runs"),
    }
)
"""The commands that may be suggested: whoever repeats a suggestion without a look must lose
nothing."""
_TAKES = {("group", "read")}
"""Commands with such a name that take something."""


class CommandGroup(click.Group):
    """A group that prints its help without a command, and suggests corrections for typos."""

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        found = super().get_command(ctx, cmd_name)
        if found is None and cmd_name in ALIASES:
            found = super().get_command(ctx, ALIASES[cmd_name])
        return found

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        if not args and not ctx.resilient_parsing:
            echo_unescaped(ctx.get_help())
            ctx.exit()
        return super().parse_args(ctx, args)

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        name = args[0]
        wrong = not name.startswith("-") and self.get_command(ctx, name) is None
        if wrong and not ctx.resilient_parsing:
            near = difflib.get_close_matches(name, self.harmless(ctx), n=1)
            meant = f" Did you mean {near[0]!r}?" if near else ""
            ctx.fail(f"No such command {name!r}.{meant}")
        _, command, rest = super().resolve_command(ctx, args)
        # Help and errors use the name that the documentation has.
        return None if command is None else command.name, command, rest

    def harmless(self, ctx: click.Context) -> list[str]:
        """Groups, and commands that only read."""
        return [
            name
            for name in self.list_commands(ctx)
            if (name in READING and (self.name, name) not in _TAKES)
            or isinstance(self.get_command(ctx, name), click.Group)
        ]


class RootCommandGroup(CommandGroup):
    """The top-level group: imports commands on use, and prints usage errors as JSON if
    requested."""

    loaders: Mapping[str, Callable[[], click.Command]]
    """By name; set once in `flo.cli`."""
    summaries: Mapping[str, str]
    """What the help says of each command that it lists, so that it imports none of them."""

    def __call__(self, *args: object, **options: object) -> object:
        """Runs as the program of this process."""
        use_utf8_output()
        ignore_write_errors(sys.stderr)
        try:
            # On Windows, click would replace `*`, `~` and `$name` in keys and values.
            return super().__call__(*args, **{"windows_expand_args": False, **options})
        except SystemExit as ending:
            if ending.code:  # A result that is lost must never end with 0.
                ignore_write_errors(sys.stdout)
            raise

    def list_commands(self, ctx: click.Context) -> list[str]:
        return sorted(self.loaders)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        load = self.loaders.get(cmd_name)
        return None if load is None else load()

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        listed = [click.Command(name, help=text) for name, text in self.summaries.items()]
        click.Group(commands=listed).format_commands(ctx, formatter)

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        try:
            return super().parse_args(ctx, args)
        except click.UsageError as error:
            raise _with_escapes(error) from None

    def invoke(self, ctx: click.Context) -> object:
        try:
            return super().invoke(ctx)
        except click.UsageError as error:
            told = _told_about_dashes(error)
            settings = ctx.find_object(Settings)
            if settings is None or settings.output_format != "json":
                raise _with_escapes(told) from None
            output.print_error_fields("WRONG_USAGE", told.format_message())
            ctx.exit(output.EXIT_USAGE)


def _with_escapes(error: click.UsageError) -> click.UsageError:
    """Click prints the message itself, and it may quote arguments."""
    vars(error)["message"] = escaped(error.message)
    return error


def _told_about_dashes(error: click.UsageError) -> click.UsageError:
    """Adds advice if a negative number was taken for an option."""
    if not isinstance(error, click.NoSuchOption) or not error.option_name[1:2].isdigit():
        return error
    advice = "Put -- before a value that begins with a dash: flo kv set -- KEY -5"
    return click.NoSuchOption(error.option_name, f"{error.message} {advice}", ctx=error.ctx)
