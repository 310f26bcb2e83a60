"""What `FloClient.open` costs: the time to the first put, idle memory, and puts per second beside
pysyncobj's ReplDict."""

import asyncio
import json
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from itertools import product
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory, mkdtemp
from types import ModuleType
from typing import cast

import click

from bench.embedded import first_put, repl_dict
from bench.embedded.load import IN_FLIGHT, VALUE, Stopwatch, one_caller
from bench.harness.cluster_view import ReplicaStatus
from bench.harness.footprint import resident_of
from cluster.held_ports import HOST, HeldPorts
from flo import FloClient, sync
from flo._embedded.protocol import FOLDER, PID_FILE
from flo._util.processes import module_command

_SETTLE_TIMEOUT_S = 60.0
_DURABILITY = """
An acknowledged put is
  Flo                 synced to the disks of a majority; it survives a power cut of all nodes
  ReplDict, journal   in the page caches of a majority, as the journal is synced only at a clean
                      stop; it can be lost in a power cut of all nodes
  ReplDict, memory    in the memory of a majority; it is lost when all processes end
"tuned" is appendEntriesUseBatch=False and autoTickPeriod=0.001."""


class _Program:
    def __init__(self, process: "subprocess.Popen[str]") -> None:
        self._process = process

    def read(self) -> str:
        assert self._process.stdout is not None
        if line := self._process.stdout.readline():
            return line
        raise click.ClickException("a program of the benchmark has failed; its error is above")

    def ask(self, line: str) -> str:
        print(line, file=self._process.stdin, flush=True)
        return self.read()


@contextmanager
def _running(module: ModuleType, argument: str) -> Iterator[_Program]:
    """The program ends with its input."""
    command = (*module_command(module.__name__), argument)
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as ran:
        yield _Program(ran)


def _print_starts(scratch: Path, rounds: int, idle_s: float) -> None:
    new, existing, running = samples = [list[dict[str, float]]() for _ in range(3)]
    for _ in range(rounds):
        directory = Path(mkdtemp(dir=scratch), "data")
        with _running(first_put, str(directory)) as opener:
            new.append(json.loads(opener.read()))
        with _running(first_put, str(directory)) as opener:
            existing.append(json.loads(opener.read()))
            with _running(first_put, str(directory)) as second:
                running.append(json.loads(second.read()))
            if len(running) == rounds:
                time.sleep(idle_s)
                node = resident_of(int((directory / FOLDER / PID_FILE).read_text()))

    def middle(found: list[dict[str, float]], name: str) -> float:
        return median(each[name] for each in found)

    click.echo(f"From open to the first acknowledged put, median of {rounds}")
    names = ("new directory", "existing directory", "running node")
    for name, found in zip(names, samples, strict=True):
        click.echo(f"  {name:<28}{middle(found, 'put_ms'):8.0f} ms")
    click.echo(f"  {'before that, the import':<28}{middle(running, 'import_ms'):8.0f} ms")
    click.echo("\nResident memory")
    for name, mib in (
        ("idle node, anonymous", node.anonymous),
        ("idle node, mapped files", node.mapped),
        ("opener, added by the import", middle(running, "import_mib")),
        ("opener, added by the open", middle(running, "open_mib")),
    ):
        click.echo(f"  {name:<28}{mib:8.1f} MiB")


async def _many_in_flight(directory: Path, settings: dict[str, object], seconds: float) -> float:
    async def call() -> None:
        for key in stopwatch:
            await client.kv.put(key, VALUE)

    async with FloClient.open(directory, **settings) as client:
        stopwatch = Stopwatch(seconds)
        await asyncio.gather(*(call() for _ in range(IN_FLIGHT)))
        return stopwatch.rate()


def _wait_until_settled(client: sync.FloClient) -> None:
    deadline = time.monotonic() + _SETTLE_TIMEOUT_S
    while time.monotonic() < deadline:
        rows = cast(list[ReplicaStatus], client.cluster_status()["partitions"])
        if all(row["takes_part"] and row["leader"] == row["replicas"][0] for row in rows):
            return
        time.sleep(0.05)
    raise click.ClickException(f"the cluster has not settled after {_SETTLE_TIMEOUT_S:g} s")


def _flo_rates(folder: Path, nodes: int, seconds: float) -> list[float]:
    with HeldPorts(nodes) as ports, ExitStack() as stack:
        cluster = ",".join(f"{n}={HOST}:{port}" for n, port in enumerate(ports.numbers, 1))
        settings: dict[int, dict[str, object]] = {
            n: {"linger_s": 0} | ({"cluster": cluster, "id": n} if nodes > 1 else {})
            for n in range(1, nodes + 1)
        }
        clients = [
            stack.enter_context(sync.FloClient.open(folder / str(n), **each))
            for n, each in settings.items()
        ]
        for client in clients:
            _wait_until_settled(client)
        return [
            one_caller(clients[0].kv.put, seconds),
            asyncio.run(_many_in_flight(folder / "1", settings[1], seconds)),
        ]


def _repl_dict_rates(
    folder: Path | None, nodes: int, seconds: float, *, is_tuned: bool
) -> list[float]:
    """The journals are in `folder`."""
    with HeldPorts(nodes) as ports, ExitStack() as stack:
        addresses = [f"{HOST}:{port}" for port in ports.numbers]
        members = []
        for number, own in enumerate(addresses):
            arguments = {
                "own": own,
                "others": [each for each in addresses if each != own],
                "journal": None if folder is None else str(folder / f"{number}.journal"),
                "is_tuned": is_tuned,
            }
            members.append(stack.enter_context(_running(repl_dict, json.dumps(arguments))))
        for member in members:
            member.read()
        for member in members:
            if rates := json.loads(member.ask(str(seconds))):
                return cast(list[float], rates)
    raise click.ClickException("pysyncobj has lost its leader: try again on an idle machine")


def _print_rates(scratch: Path, seconds: float) -> None:
    def add(name: str, nodes: int, rates: list[float]) -> None:
        click.echo(f"  {name:<28}{nodes:5}{rates[0]:12,.0f}{rates[1]:14,.0f}")

    click.echo(f"\n{'Puts per second':<30}nodes  one caller  {IN_FLIGHT} in flight")
    for nodes in (1, 3):
        add("Flo", nodes, _flo_rates(Path(mkdtemp(dir=scratch)), nodes, seconds))
        for storage, is_tuned in product(("journal", "memory"), (False, True)):
            folder = Path(mkdtemp(dir=scratch)) if storage == "journal" else None
            rates = _repl_dict_rates(folder, nodes, seconds, is_tuned=is_tuned)
            add(f"ReplDict, {storage}{', tuned' * is_tuned}", nodes, rates)
    click.echo(_DURABILITY)


@click.command(help=__doc__, context_settings={"show_default": True})
@click.option(
    "--seconds",
    type=click.FloatRange(0, 3600, min_open=True),
    default=2.0,
    help="Duration of each load, and of the pause before the node's memory is read.",
)
@click.option("--rounds", type=click.IntRange(1), default=3, help="Starts of each kind.")
def main(seconds: float, rounds: int) -> None:
    with TemporaryDirectory(prefix="flo-bench-") as scratch:
        _print_starts(Path(scratch), rounds, seconds)
        _print_rates(Path(scratch), seconds)


if __name__ == "__main__":
    main()
