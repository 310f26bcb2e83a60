"""The options by which `flo run ls`, `retry` and `cancel` select runs."""

from collections.abc import Callable
from typing import TypedDict, TypeVar

import click

from flo._util.api_keys import looks_like_key
from flo.cli.common.credentials import KEY_FLAG
from flo.cli.common.settings import Settings, own_key_option
from flo.cli.runs.run_inputs import label_option, read_moment, tag_option
from flo.functions._search.filters import FILTER_STATES

_C = TypeVar("_C", bound=Callable[..., object])


class Filters(TypedDict, total=False):
    """What the options pass to a command; the arguments of `client.runs.list`."""

    function: str | None
    states: tuple[str, ...]
    key: str | None
    tags: tuple[str, ...]
    labels: dict[str, object]
    since: int | None
    until: int | None


state_option = click.option(
    "--state",
    "states",
    multiple=True,
    type=click.Choice(FILTER_STATES),
    help="Only runs in this state; delayed includes blocked. May be repeated.",
)


def function_option(name: str = "function") -> Callable[[_C], _C]:
    return click.option(
        "--function", name, metavar="NAME", help="Only runs of this function or action."
    )


def either_key_option(text: str) -> Callable[[_C], _C]:
    """An idempotency key, for a command after which `--key` has always taken an API key. It belongs
    above `global_options`."""
    names = (KEY_FLAG, "--idempotency-key", "key")
    return own_key_option(
        click.option(*names, metavar="K", multiple=True, callback=_key, help=text)
    )


def filter_options(command: _C) -> _C:
    """All but `function_option`. It belongs above `global_options`."""
    options: list[Callable[[_C], _C]] = [
        state_option,
        either_key_option("Only runs that were started with this idempotency key."),
        tag_option("Only runs with this tag."),
        label_option("Only runs with this label."),
        click.option(
            "--since",
            metavar="TIME",
            callback=_first_moment,
            help="Only runs created at or after this time, such as '2026-03-01 14:05', "
            "'14:05' or '2h ago'. Local time unless it includes a time zone; a plain "
            "number is Unix milliseconds.",
        ),
        click.option(
            "--until",
            metavar="TIME",
            callback=_first_moment,
            help="Only runs created before this time.",
        ),
    ]
    for option in reversed(options):
        command = option(command)
    return command


def is_set(filters: Filters) -> bool:
    return any(value not in (None, (), {}) for value in filters.values())


def _key(ctx: click.Context, _param: click.Parameter, values: tuple[str, ...]) -> str | None:
    """A value in the form of an API key is one, as with all other commands."""
    for each in filter(looks_like_key, values):
        ctx.ensure_object(Settings).key_flags[KEY_FLAG] = each
    keys = [each for each in values if not looks_like_key(each)]
    if len(keys) > 1:
        raise click.BadParameter("a run has only one idempotency key: pass the option once")
    return keys[0] if keys else None


def _first_moment(ctx: click.Context, param: click.Parameter, value: str | None) -> int | None:
    """`read_moment` takes a time that ends with seconds for the end of that second."""
    at_ms = read_moment(ctx, param, value)
    if at_ms is None or value is None or ":" not in value or "." in value or "," in value:
        return at_ms
    return at_ms - at_ms % 1000
