"""Gives each workload to one system after the other, with new servers, workers and caller."""

import json
import signal
import time
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from itertools import product

from bench.harness.isolated_env import NotInstalledError
from bench.harness.local_cluster import free_ports
from bench.harness.progress import ProgressLine
from bench.harness.servers import ServerProcesses
from bench.load.window import MeasurementWindow, machine_cpu_seconds
from bench.runs import figures
from bench.runs.program import OUTCOME_FILE, ProgramArguments
from bench.runs.systems import ComparedSystem, ServerSetup

WORKLOADS = ("job", "function", "call", "cpu")


@dataclass(frozen=True)
class DurableRunBenchPlan:
    """What is measured."""

    systems: dict[str, ComparedSystem]
    """Flo comes first, if it takes part."""
    workloads: tuple[str, ...]
    outstanding: tuple[int, ...]
    window: MeasurementWindow
    repetitions: int
    place: ServerSetup
    searches: bool = False
    """Each row takes the tuning that was fastest in a trial of one window."""
    steps: dict[str, int] = field(default_factory=dict[str, int])
    """The workloads that are counted in steps, and how many a unit has."""


def run_contest(
    plan: DurableRunBenchPlan, complain: Callable[[str], object]
) -> list[dict[str, object]]:
    """Prints a table and returns its rows. `complain` gets the errors of other systems."""
    cases = [
        (workload, outstanding, name)
        for workload, outstanding, name in product(plan.workloads, plan.outstanding, plan.systems)
        if workload in (plan.systems[name].workloads or plan.workloads)
    ]
    progress = ProgressLine(len(cases))
    rows: list[dict[str, object]] = []
    ours: dict[str, float] = {}
    print(figures.title())
    for workload, outstanding, name in cases:
        what = f"{name}: {workload}, {outstanding} outstanding"
        progress.doing(what)
        try:
            found, details = _measure_best(plan, plan.systems[name], workload, outstanding)
        except (NotInstalledError, RuntimeError) as error:
            progress.clear()
            if name == "flo":
                raise
            complain(f"left out: {what}: {error}")
            continue
        progress.clear()
        text = figures.line(name, workload, outstanding, found)
        if name == "flo":
            ours = found
        elif ours:
            text += figures.ratios(ours, found)
        print(text, flush=True)
        rows.append(
            {"system": name, "workload": workload, "outstanding": outstanding, **found, **details}
        )
    print(
        "\ncolumns server to caller: CPU ms per completion; others: cores used by other processes"
    )
    notes = {f"{row['system']}: {row['about']}" for row in rows}
    notes |= {"{system}: {workload} at {outstanding}: {tuning}".format_map(row) for row in rows}
    print("\n".join(sorted(notes)))
    return rows


def _measure_best(
    plan: DurableRunBenchPlan, system: ComparedSystem, workload: str, outstanding: int
) -> tuple[dict[str, float], dict[str, object]]:
    def trial(tuning: dict[str, str]) -> float:
        found, _ = _measure(replace(plan, repetitions=1), system, workload, outstanding, tuning)
        return found["ops_s"]

    usual, *variants = system.tunings(outstanding)
    best = max(usual, *variants, key=trial) if plan.searches and variants else usual
    return _measure(plan, system, workload, outstanding, best)


def _measure(
    plan: DurableRunBenchPlan,
    system: ComparedSystem,
    workload: str,
    outstanding: int,
    tuning: dict[str, str],
) -> tuple[dict[str, float], dict[str, object]]:
    """The medians of a row, and what else its file keeps."""
    with (
        system.serve(plan.place) as backend,
        ServerProcesses("workers") as workers,
        ServerProcesses("caller") as caller,
    ):
        given = ProgramArguments(
            "worker", backend.address, workload, tuning, outstanding, free_ports(1)[0]
        )
        for number in range(int(tuning.get("workers", 0))):
            system.launch(workers, given._replace(name=f"worker-{number}"))
        system.launch(caller, given._replace(role="caller", name="caller"))
        looks: list[figures.CpuSample] = []
        for pause_s in (plan.window.warmup_s, *[plan.window.seconds] * plan.repetitions):
            time.sleep(pause_s)
            used = (backend.cpu_seconds(), workers.cpu_seconds(), caller.cpu_seconds())
            rest = (machine_cpu_seconds(), backend.engine_cpu_seconds())
            looks.append(figures.CpuSample(time.monotonic(), *used, *rest))
        caller.finish("caller", signal.SIGTERM)
        outcome = json.loads((caller.directory / OUTCOME_FILE).read_text())
    spans, stored = outcome["spans"], outcome["stored"]
    if stored != len(spans):
        raise RuntimeError(
            f"completion counts differ: the client counted {len(spans):,}, but the server stored "
            f"{stored:,}"
        )
    windows = figures.windows(looks, spans, plan.steps.get(workload, 1))
    return figures.medians(windows), {
        "ops_s_reps": [round(each["ops_s"]) for each in windows],
        "completed": len(spans),
        "about": "; ".join((backend.about, *system.requirements)),
        "tuning": " ".join(f"{name}={value}" for name, value in tuning.items()),
    }
