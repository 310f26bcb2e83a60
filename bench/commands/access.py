"""`flo bench access`."""

from functools import partial
from pathlib import Path

from bench.commands.measurement import measurement
from bench.commands.options import (
    keep,
    place_options,
    told_in_a_sentence,
    value_bytes_option,
    window_of,
    window_options,
)
from bench.commands.peers import complain, turn_options
from bench.load.window import MeasurementWindow
from bench.scenarios.access import check_costs, systems
from bench.scenarios.peer_comparison import ComparisonCase, ComparisonPlan, run_beside

_CALLS = 100_000
_OUTSTANDING = 64


@measurement("access", "--repetitions 1")
@value_bytes_option
@partial(window_options, default=MeasurementWindow(seconds=4.0, warmup_s=0.5))
@turn_options
@place_options
def access(
    *,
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
    """Measure the cost of API key checks, and of TLS between nodes. Takes about a minute."""
    window = window_of(seconds, count, warmup)
    cases = (ComparisonCase("put", _OUTSTANDING),)
    plan = ComparisonPlan(
        systems(setting), cases, value_bytes, repetitions, window, directory, turn, retries
    )
    with told_in_a_sentence():
        for name, nanoseconds in check_costs(_CALLS).items():
            print(f"{name:<28}{nanoseconds:>7.0f} ns", flush=True)
        run_beside(plan, complain, partial(keep, json))
