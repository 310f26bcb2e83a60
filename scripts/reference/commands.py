"""The commands of `flo`, from their help. Click's own layout is not used: it differs between
versions."""

import inspect
from collections.abc import Iterator

import click

from flo.cli import main
from scripts.reference.markdown import code, fenced, paragraphs, prose, table

_HEADER = ("option", "meaning")
_GLOBAL = {(each.name, each.help) for each in main.params if each.name != "version"}


def regions() -> dict[str, str]:
    options = [_option(each) for each in main.params if each.name != "version"]
    listed = [(f"[`flo {name}`](#flo-{name})", _summary(each)) for name, each in _children(main)]
    sections = [part for name, each in _children(main) for part in _sections(f"flo {name}", each)]
    return {
        "overview": table(("command", "purpose"), listed),
        "options": table(_HEADER, options),
        "commands": paragraphs(sections),
    }


def _children(command: click.Command) -> list[tuple[str, click.Command]]:
    if not isinstance(command, click.Group):
        return []
    context = click.Context(command)
    found = [(name, command.get_command(context, name)) for name in command.list_commands(context)]
    return [(name, each) for name, each in found if not each.hidden]


def _summary(command: click.Command) -> str:
    return prose(inspect.cleandoc(command.help).partition("\n\n")[0])


def _sections(name: str, command: click.Command) -> Iterator[str]:
    yield f"{'##' if name.count(' ') == 1 else '###'} {name}"
    arguments = [_argument(each) for each in command.params if isinstance(each, click.Argument)]
    if arguments:
        yield fenced("text", " ".join([name, *arguments]))
    texts = [inspect.cleandoc(each) for each in (command.help, command.epilog) if each]
    verbatim = []
    for paragraph in "\n\n".join(texts).split("\n\n"):
        if paragraph.startswith("\b"):
            verbatim.append(paragraph.removeprefix("\b\n"))
        else:
            yield _verbatim(verbatim)
            yield prose(paragraph)
    options = [each for each in command.params if isinstance(each, click.Option)]
    own = [each for each in options if not each.hidden and (each.name, each.help) not in _GLOBAL]
    yield table(_HEADER, map(_option, own))
    yield _verbatim(verbatim)
    for child, each in _children(command):
        yield from _sections(f"{name} {child}", each)


def _verbatim(waiting: list[str]) -> str:
    """Takes the paragraphs that Click does not wrap."""
    text = "\n\n".join(waiting)
    waiting.clear()
    return text and fenced("text", text)


def _argument(argument: click.Argument) -> str:
    name = argument.name.upper()
    plain = (name if argument.required else f"[{name}]") + "..." * (argument.nargs != 1)
    return argument.metavar or plain


def _option(option: click.Option) -> tuple[str, str]:
    names = [*option.opts, *option.secondary_opts]
    notes = [prose(option.help or "")]
    kind = option.type
    if not option.is_flag:
        value = option.metavar or ("VALUE" if isinstance(kind, click.Choice) else kind.name.upper())
        choices = kind.choices if isinstance(kind, click.Choice) else ()
        names[-1] += f" {value}"
        if choices:
            notes.append(f"One of {code(*choices)}.")
        if isinstance(kind, click.IntRange | click.FloatRange) and kind.max is not None:
            notes.append(f"At most {kind.max}.")
        if default := _default(option):
            notes.append(f"Default: {default}.")
    return code(*names), " ".join(notes + ["Required."] * option.required)


def _default(option: click.Option) -> str:
    if isinstance(option.show_default, str):
        return option.show_default
    is_told = "[" in (option.help or "")
    is_plain = isinstance(option.default, str | int | float)
    return code(str(option.default)) if is_plain and not is_told else ""
