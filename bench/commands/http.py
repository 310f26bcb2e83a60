"""`flo bench http`."""

from dataclasses import replace
from functools import partial
from itertools import product
from pathlib import Path

import click

from bench.commands.measurement import measurement
from bench.commands.options import (
    keep,
    numbers,
    place_options,
    told_in_a_sentence,
    value_bytes_option,
    window_of,
    window_options,
)
from bench.commands.peers import complain, turn_options
from bench.load.window import MeasurementWindow
from bench.scenarios.flo_peer import flo
from bench.scenarios.http_load import OPERATIONS, over_http
from bench.scenarios.peer_comparison import ComparisonCase, ComparisonPlan, run_beside

_CONNECTIONS_MAX = 768
"""What three nodes take from one address."""


@measurement("http", "--outstanding 64")
@click.option(
    "--outstanding",
    default="1,64",
    metavar="N,...",
    callback=numbers(1, _CONNECTIONS_MAX),
    help=f"Numbers of requests in flight, 1 to {_CONNECTIONS_MAX}; one result row for each.",
)
@value_bytes_option
@partial(window_options, default=MeasurementWindow(seconds=2.0, warmup_s=0.25))
@turn_options
@place_options
def http(
    *,
    outstanding: tuple[int, ...],
    value_bytes: int,
    seconds: float,
    count: int | None,
    warmup: float,
    repetitions: int,
    turn: float,
    retries: int | None,
    directory: Path | None,
    setting: tuple[str, ...],
    json: Path | None,
) -> None:
    """Compare puts and gets over HTTP and over Flo's own protocol. Takes about 2 minutes."""
    systems = (
        over_http(setting, seconds),
        flo(3, 8, setting, "spread"),
        replace(flo(3, 8, setting), name="flo-leaders"),
    )
    cases = tuple(ComparisonCase(*each) for each in product(OPERATIONS, outstanding))
    window = window_of(seconds, count, warmup)
    plan = ComparisonPlan(
        systems, cases, value_bytes, repetitions, window, directory, turn, retries
    )
    with told_in_a_sentence():
        run_beside(plan, complain, partial(keep, json))
