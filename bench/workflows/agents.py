"""Measures what a turn of an agent costs its worker and the log, in short and in long runs."""

import json
import time
from collections.abc import Callable, Generator, Sequence
from contextlib import contextmanager
from pathlib import Path

import uvloop

from bench.harness.cluster_view import wait_until_settled
from bench.harness.measured_cluster import MeasuredCluster
from bench.harness.servers import ServerProcesses
from bench.runs.program import OUTCOME_FILE, ProgramArguments
from bench.runs.systems import SYSTEMS, ComparedSystem, ServerSetup
from bench.workflows import agent_program
from bench.workflows import systems as workflow_systems
from cluster.storage.wal_format import (
    BATCH_HEADER,
    find_batch,
    segment_sequence,
    unpack_batch_header,
)

AGENT_SYSTEMS = ("flo", "flo-replay", "temporal")
_QUICK_TIMERS = (
    'history.timerProcessorMaxTimeShift="1ms"',
    "history.timerProcessorMaxPollRPS=1000",
    "history.timerProcessorMaxPollHostRPS=1000",
)
"""By default Temporal's shortest timer takes a second."""
_POLL_S = 0.1
_COLUMNS = {
    "turns": "turns",
    "cpu_ms": "worker CPU ms/turn",
    "log_bytes": "log bytes/turn",
    "grown_mib": "worker +MiB",
    "turn_ms": "ms/turn",
}


def run_agents(
    systems: Sequence[str], sizes: Sequence[int], place: ServerSetup
) -> list[dict[str, object]]:
    """Prints the figures and returns them. Raises RuntimeError."""
    rows: list[dict[str, object]] = []
    print(f"{'system':<12}", *(f"{label:>19}" for label in _COLUMNS.values()))
    for system in systems:
        with _server(system, place) as (address, batches):
            for turns in sizes:
                row = _measure(system, address, turns, batches)
                print(f"{system:<12}", *(f"{row[name]:>19,}" for name in _COLUMNS), flush=True)
                rows.append({"system": system, **row, "about": "; ".join(_of(system).requirements)})
    return rows


def _of(system: str) -> ComparedSystem:
    return workflow_systems.SYSTEMS["temporal"] if system == "temporal" else SYSTEMS["flo"]


@contextmanager
def _server(system: str, place: ServerSetup) -> Generator[tuple[str, Callable[[], dict[int, int]]]]:
    """Its address, and a function that reads the batches of its log."""
    if system == "temporal":
        with workflow_systems.temporal_server(place, *_QUICK_TIMERS) as servers:
            yield servers.address, dict
        return
    directory, nodes, partitions, settings = place
    with MeasuredCluster(nodes, partitions, directory, settings=settings) as cluster:
        uvloop.run(wait_until_settled(cluster))
        yield cluster.endpoints, lambda: _batches(cluster.data_dir(min(cluster.client_ports)))


def _measure(
    system: str, address: str, turns: int, batches: Callable[[], dict[int, int]]
) -> dict[str, float]:
    given = ProgramArguments("worker", address, system, {"turns": str(turns)}, name="agent")
    with ServerProcesses("agent") as process:
        _of(system)._replace(module=agent_program.__name__).launch(process, given)
        before = max(batches(), default=0)
        (process.directory / agent_program.GO_FILE).touch()
        while not process.has_ended("agent"):
            time.sleep(_POLL_S)
        process.finish("agent")
        outcome = json.loads((process.directory / OUTCOME_FILE).read_text())
    new = {number: size for number, size in batches().items() if number > before}
    if new and len(new) != max(new) - before:
        raise RuntimeError("the log was compacted during the run: measure fewer turns")
    return {
        "turns": turns,
        "cpu_ms": round(1000 * outcome["cpu_s"] / turns, 2),
        "log_bytes": round((outcome["history_bytes"] or sum(new.values())) / turns),
        "grown_mib": round(outcome["grown_mib"], 1),
        "turn_ms": round(1000 * outcome["seconds"] / turns, 1),
    }


def _batches(data_dir: Path) -> dict[int, int]:
    """The bytes of each batch in a node's log, by its number."""
    found: dict[int, int] = {}
    for path in (data_dir / "wal").iterdir():
        if (sequence := segment_sequence(path.name)) is None:
            continue
        data, start = path.read_bytes(), 0
        while (at := find_batch(data, start, sequence=sequence, number_above=0)) is not None:
            header = unpack_batch_header(data, at)
            assert header is not None, "`find_batch` has found no batch"
            found[header.number] = size = BATCH_HEADER.size + header.payload_bytes
            start = at + size
    return found
