"""The tree of commands with their options, and the settings."""

from collections.abc import Iterator

import click

from flo.cli import main

from .names import Entry

try:
    from flo.cli.config.table import SETTINGS
except ImportError:  # Up to 0.12.0.
    from flo.cli.config_table import SETTINGS

_BOUNDS = ("min", "max")


def found() -> dict[str, Entry]:
    """By the words of a command, and for an option with that behind them."""
    return dict(_of(main, click.Context(main, info_name="flo"), "flo", set()))


def settings() -> dict[str, Entry]:
    """By their place in the file."""
    entries: dict[str, Entry] = {}
    for setting in SETTINGS:
        entry: Entry = {
            "environment": setting.environment,
            "option": setting.flag,
            "type": setting.kind.name.lower(),
            "default": setting.default,
            "choices": list(setting.choices),
        }
        if setting.kind.name not in ("TEXT", "LIST"):
            entry |= {"min": setting.least, "max": setting.most}
        entries[setting.place] = {
            key: value for key, value in entry.items() if value not in ("", [])
        }
    return entries


def _of(
    command: click.Command, context: click.Context, words: str, everywhere: set[str]
) -> Iterator[tuple[str, Entry]]:
    """everywhere: the options of the whole program, which most commands take too."""
    options = {
        name: option
        for option in command.params
        if isinstance(option, click.Option)
        for name in (*option.opts, *option.secondary_opts)
    }
    entry: Entry = {}
    arguments = [each for each in command.params if isinstance(each, click.Argument)]
    if arguments:
        entry["call"] = f"({', '.join(map(_argument, arguments))})"
        for each in arguments:
            entry |= {key: value for key, value in _values(each).items() if key != "type"}
    if everywhere and everywhere <= options.keys():
        entry["options of all commands"] = True
        options = {name: option for name, option in options.items() if name not in everywhere}
    yield words, entry
    for name, option in sorted(options.items()):
        yield f"{words} {name}", _option(name, option)
    if isinstance(command, click.Group):
        # The program prints its version alone.
        everywhere = everywhere or options.keys() - {"--version"}
        for name in command.list_commands(context):
            inner = command.get_command(context, name)
            assert inner is not None
            yield from _of(
                inner, click.Context(inner, context, name), f"{words} {name}", everywhere
            )


def _argument(argument: click.Argument) -> str:
    name = (argument.name or "").upper()
    if argument.nargs == -1:
        return f"*{name}"
    return name if argument.required else f"{name}=..."


def _option(name: str, option: click.Option) -> Entry:
    entry = _values(option)
    if len(option.opts) > 1:
        entry["same as"] = sorted(set(option.opts) - {name})
    if option.required:
        entry["required"] = True
    if option.multiple:
        entry["multiple"] = True
    if option.is_flag:
        return {**entry, "type": "flag"}
    if isinstance(option.default, int | float | str):
        entry["default"] = option.default
    return entry


def _values(parameter: click.Parameter) -> Entry:
    """What it takes."""
    kind = parameter.type
    if isinstance(kind, click.Choice):
        return {"type": "choice", "choices": list(kind.choices)}
    entry: Entry = {"type": kind.name.removesuffix(" range")}
    for bound in _BOUNDS:
        if getattr(kind, bound, None) is not None:
            entry[bound] = getattr(kind, bound)
    return entry
