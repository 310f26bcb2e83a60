"""`flo bench ironflow`."""

from importlib.util import find_spec
from typing import Unpack

import click

from bench.commands.comparisons import ComparisonOptions, contest_options, hold_contest
from bench.commands.measurement import measurement
from bench.load.window import MeasurementWindow
from bench.runs import systems

# By name, since the program needs the SDK and the other commands do not.
SYSTEMS = {"flo": systems.SYSTEMS["flo"]._replace(module="bench.scenarios.ironflow_program")}


@measurement("ironflow", "--workloads sync")
@contest_options(SYSTEMS, ("first", "sync", "five"), MeasurementWindow(3.0, 2.0))
def ironflow(**given: Unpack[ComparisonOptions]) -> None:
    """Measure events and functions through Ironflow's official SDK.

    \b
    first   an emit, until the first step of its run has begun
    sync    an emit that waits for the result of a function without steps
    five    the same with a function of five steps
    """
    if find_spec("ironflow") is None:
        raise click.ClickException("the Ironflow SDK is missing: pip install ironflow-py==0.53.0")
    hold_contest(SYSTEMS, given, {})
