"""Options for durations take units; a plain number means what it has always meant."""

from datetime import timedelta

import click
import pytest
from click.testing import CliRunner

from flo.cli import main
from flo.cli.common.parameters import TAKES_UNITS, duration_option, retry_options, ttl_option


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
        ("ttl", "soon", "'soon' is no duration: give seconds, or a unit, as 5m"),
        ("ttl", "nan", "is no duration"),
        ("ttl", "inf", "is no duration"),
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


def test_every_option_for_a_duration_says_so() -> None:
    def options(command: click.Command) -> list[click.Option]:
        if isinstance(command, click.Group):
            context = click.Context(command)
            inner = (command.get_command(context, each) for each in command.list_commands(context))
            return [found for each in inner if each for found in options(each)]
        return [each for each in command.params if isinstance(each, click.Option)]

    timed = [each for each in options(main) if each.metavar in ("MS", "S", "H")]
    assert len(timed) > 20
    assert not [each for each in timed if TAKES_UNITS not in (each.help or "")]
