"""Options for durations take units; a plain number means what it has always meant."""

import re
from datetime import timedelta

import click
import pytest
from click.testing import CliRunner

from flo.cli import main
from flo.cli.common.parameters import TAKES_UNITS, duration_option, retry_options, ttl_option
from flo.cli.config.table import SETTINGS
from flo.cli.config.values import from_text


def read(option: str, given: str) -> object:
    found: list[object] = []

    @click.command()
    @ttl_option()
    @duration_option("--delay", "", least=0, default=0)
    @duration_option("--retention", "", metavar="H", most=10**12)
    def command(**options: object) -> None:
        found.append(options[option])

    ran = CliRunner().invoke(command, [f"--{option}", given])
    return found[0] if found else ran.stderr.splitlines()[-1]


@pytest.mark.parametrize(
    ("option", "given", "ms"),
    [
        ("ttl", "60", 60_000),
        ("ttl", "0.5", 500),
        ("ttl", "1e3", 1_000_000),
        ("ttl", "0.0001", 1),
        ("ttl", "5m", 300_000),
        ("delay", "0", 0),
        ("delay", "60000", 60_000),
        ("delay", "250ms", 250),
        ("delay", "1h30m", 5_400_000),
        ("retention", "24", 86_400_000),
        ("retention", "7d", timedelta(days=7) / timedelta(milliseconds=1)),
    ],
)
def test_values(option: str, given: str, ms: float) -> None:
    assert read(option, given) == ms


@pytest.mark.parametrize(
    ("option", "given", "told"),
    [
        ("ttl", "soon", "'soon' is not a duration: pass a number of seconds, or a value such as"),
        ("ttl", "nan", "is not a duration"),
        ("ttl", "inf", "is not a duration"),
        ("ttl", "0", "0 is less than 1 ms"),
        ("ttl", "-5m", "-5m is less than 1 ms"),
        ("delay", "100d", "100d is more than 4294967295 ms"),
    ],
)
def test_mistakes(option: str, given: str, told: str) -> None:
    assert told in str(read(option, given))


def test_a_pause_that_is_longer_than_the_longest_names_what_was_typed() -> None:
    @click.command()
    @retry_options
    def command(*, retry: int | None, retry_max: int | None) -> None:
        click.echo((retry, retry_max))

    ran = CliRunner().invoke(command, ["--retry", "5s", "--retry-max", "1000"])
    assert "--retry-max of 1000 ms is less than --retry of 5000 ms" in ran.stderr
    assert ran.exit_code == 2
    assert CliRunner().invoke(command, ["--retry", "5s"]).stdout == "(5000, None)\n"


UNIT_MS = {"MS": 1, "S": 1_000, "M": 60_000, "H": 3_600_000, "AGE": None}
TIME_IN_NAME = re.compile(
    r"\b(ms|seconds|minutes|hours|days|timeout|wait|delay|ttl|(max)?age|every|interval|duration"
    r"|expires|idle|grace|pause|window|warmup|block|retention|lease)\b"
)
TIME_IN_HELP = re.compile(r"(?i)^((milli)?seconds|minutes|hours|days|how long|time limit)\b")


def options_of(command: click.Command) -> list[click.Option]:
    """Those that take a value, including the subcommands'."""
    found = [each for each in command.params if isinstance(each, click.Option) and not each.is_flag]
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in command.list_commands(context):
            found += options_of(command.get_command(context, name))
    return found


def parsed(option: click.Option, text: str) -> object:
    """None if the value is refused."""
    try:
        for setting in SETTINGS:
            if setting.name == option.name and setting.flag in option.opts:
                return from_text(setting, text)
        return option.process_value(click.Context(main), text)
    except (click.BadParameter, ValueError):
        return None


def test_every_duration_option_takes_units_and_keeps_its_plain_unit() -> None:
    timed = [
        each
        for each in options_of(main)
        if each.metavar in UNIT_MS
        or isinstance(each.type, click.types.FloatParamType)
        or TIME_IN_NAME.search(" ".join(each.opts))
        or TIME_IN_HELP.search(each.help or "")
    ]
    assert {"--ttl", "--minutes", "--level-wait", "--grace"} <= {each.opts[0] for each in timed}
    samples = {"250ms": 250, "30s": 30_000, "5m": 300_000, "2h": 7_200_000}
    for option in timed:
        assert TAKES_UNITS in (option.help or ""), option.opts
        values = [parsed(option, text) for text in samples]
        assert any(values), option.opts
        if unit_ms := UNIT_MS[option.metavar]:
            plain = [parsed(option, str(ms / unit_ms)) for ms in samples.values()]
            assert values == plain, option.opts


def test_every_duration_setting_takes_units() -> None:
    timed = [each for each in SETTINGS if each.name.endswith(("_ms", "_s"))]
    assert len(timed) >= 8
    for setting in timed:
        assert from_text(setting, "2s") == (2_000 if setting.name.endswith("_ms") else 2)
