"""`flo bench processes`: several members on a machine."""

from pathlib import Path

import click
import uvloop

from bench.commands.measurement import measurement
from bench.commands.options import (
    SecondsParam,
    keep,
    place_options,
    seconds_option,
    told_in_a_sentence,
)
from bench.harness.machines import MultiProcessCluster
from bench.harness.tables import TablePrinter
from bench.load.window import MeasurementWindow
from bench.scenarios.processes import measure_gap_s, measure_spread

_PARTITIONS, _OUTSTANDING = 16, 512
_MACHINES, _MEMBERS = 3, 2
_MARGIN, _GAP_MAX_S = 1.3, 2.0
_SPREAD = {
    "puts_per_s": "puts/s",
    "errors": "errors",
    "cpu_us": "CPU µs/put",
    "cpu_ratio": f"to N = 1 (at most {_MARGIN})",
    "busiest": "busiest share",
    "busiest_max": "at most",
}


@measurement("processes", "--most 8")
@click.option(
    "--most",
    type=click.IntRange(1, _PARTITIONS),
    default=4,
    metavar="N",
    help="Maximum node processes on one machine; each power of two up to N is measured.",
)
@seconds_option(
    "--seconds",
    SecondsParam(0, 3600, min_open=True),
    6.0,
    "Duration of each measurement, in seconds.",
)
@click.option(
    "--kills",
    type=click.IntRange(0, 100),
    default=3,
    metavar="N",
    help="Number of times that one of three machines is killed.",
)
@place_options
def processes(
    *,
    most: int,
    seconds: float,
    kills: int,
    directory: Path | None,
    setting: tuple[str, ...],
    json: Path | None,
) -> None:
    """Measure CPU balance and failover with `flo node --processes`.

    Sends 128-byte puts, 512 at a time, to one machine with 16 partitions. Then kills one of three
    machines with two node processes each, while Flo's client writes to all partitions.
    """
    counts = [1 << each for each in range(most.bit_length())]
    tables = TablePrinter(len(counts) + kills)
    window, alone_us = MeasurementWindow(seconds, min(1.0, seconds)), 0.0
    with told_in_a_sentence():
        tables.begin("one machine", _SPREAD)
        for count in counts:
            with MultiProcessCluster(
                1, _PARTITIONS, directory, processes=count, settings=setting
            ) as machine:
                spread = uvloop.run(measure_spread(machine, _OUTSTANDING, window))
            alone_us = alone_us or spread.cpu_us
            cells: dict[str, object] = {
                "puts_per_s": round(spread.puts_per_s),
                "errors": spread.errors,
                "cpu_us": round(spread.cpu_us, 1),
                "cpu_ratio": round(spread.cpu_us / alone_us, 2) if alone_us else None,
                "busiest": round(spread.busiest, 3),
                "busiest_max": round(min(1.0, _MARGIN / count), 3),
            }
            tables.add(f"N = {count}", cells)
        if kills:
            tables.begin("kill -9 of a machine", {"gap_s": f"gap in s (at most {_GAP_MAX_S:g})"})
            three = MultiProcessCluster(
                _MACHINES, _PARTITIONS, directory, processes=_MEMBERS, settings=setting
            )
            with three:
                for victim in [1 + each % _MACHINES for each in range(kills)]:
                    gap_s = uvloop.run(measure_gap_s(three, victim))
                    tables.add(f"machine {victim}", {"gap_s": round(gap_s, 3)})
    keep(json, tables.rows)
