"""`flo bench peers`."""

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from itertools import product
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TypeVar

import click
from click.core import ParameterSource

from bench.commands.measurement import measurement
from bench.commands.options import (
    KEYS_MAX,
    OUTSTANDING_MAX,
    SecondsParam,
    check_key_bytes,
    chosen,
    cluster_options,
    keep,
    numbers,
    seconds_option,
    together,
    told_in_a_sentence,
    value_bytes_option,
    window_of,
    window_options,
)
from bench.harness.releases import NoSuchProgramError, find_program
from bench.load import ycsb
from bench.peers import PEERS, ComparedSystem
from bench.peers.closed_loop import raise_file_limit
from bench.scenarios.flo_peer import OPERATIONS, flo
from bench.scenarios.peer_comparison import TURN_S, ComparisonCase, ComparisonPlan, run_beside
from bench.storage.overwrites import VERSIONS

_C = TypeVar("_C", bound=Callable[..., object])


def turn_options(command: _C) -> _C:
    """How systems take turns."""
    return together(
        seconds_option(
            "--turn",
            SecondsParam(0.01, 0.5),
            TURN_S,
            "Seconds for which one system runs while the others are suspended, 0.01 to 0.5.",
        ),
        click.option(
            "--retries",
            type=click.IntRange(0, 10_000),
            metavar="N",
            help="Maximum rounds to repeat per measurement when the hypervisor or other "
            "processes take CPU time.  [default: half of the rounds]",
        ),
    )(command)


def _systems(ctx: click.Context, param: click.Parameter, value: str) -> tuple[str, ...]:
    return tuple(PEERS) if value == "all" else chosen([*PEERS, "flo"])(ctx, param, value)


def _operations(ctx: click.Context, param: click.Parameter, value: str) -> tuple[str, ...]:
    if value == "all":
        return tuple(OPERATIONS)
    return chosen([*OPERATIONS, *ycsb.WORKLOADS])(ctx, param, value)


@measurement("peers", "--operations put,get --outstanding 64")
@click.option(
    "--systems",
    default="all",
    metavar="NAME,...",
    callback=_systems,
    help=f"Systems to compare with, comma-separated: {', '.join(PEERS)}; or all installed "
    "ones with `all`. `flo` is a second Flo cluster, which shows the measurement error.",
)
@click.option(
    "--release",
    metavar="RELEASE",
    help="Compare with another Flo release: the path of another environment's Python, or a "
    "commit in this clone. Other systems are then measured only if --systems names them.",
)
@click.option(
    "--operations",
    default="all",
    metavar="NAME,...",
    callback=_operations,
    help=f"Operations to measure, comma-separated: {', '.join(OPERATIONS)}. `all` means "
    "these. YCSB's workloads run only if they are named: "
    + ", ".join(f"{name} ({mix.about})" for name, mix in ycsb.WORKLOADS.items())
    + ". Systems without an equivalent operation are skipped.",
)
@click.option(
    "--outstanding",
    default="1,64,512",
    metavar="N,...",
    callback=numbers(1, OUTSTANDING_MAX),
    help="Numbers of operations in flight, 1 to 4096; one result row for each.",
)
@click.option(
    "--keys",
    type=click.IntRange(100, KEYS_MAX),
    metavar="N",
    help="Number of keys, which every system is given before the measurement. Their values may "
    "have 256 MiB together, with all versions.  [default: 100000, or as many as fit]",
)
@click.option(
    "--connections",
    type=click.Choice(["pipelined", "per-caller"]),
    default="pipelined",
    help="Whether the callers of each system share a few connections, or each has its own.",
)
@click.option(
    "--history",
    type=click.Choice(["empty", "full"]),
    default="empty",
    help=f"The keys' history at the start. With full, Flo and etcd get {VERSIONS['full']} versions "
    "of each key, so that every put in Flo also removes one.",
)
@value_bytes_option
@window_options
@turn_options
@cluster_options
def peers(
    *,
    systems: tuple[str, ...],
    release: str | None,
    operations: tuple[str, ...],
    outstanding: tuple[int, ...],
    keys: int | None,
    connections: str,
    history: str,
    value_bytes: int,
    seconds: float,
    count: int | None,
    warmup: float,
    repetitions: int,
    turn: float,
    retries: int | None,
    nodes: int,
    partitions: int,
    directory: Path | None,
    setting: tuple[str, ...],
    json: Path | None,
) -> None:
    """Compare Flo with other systems.

    Measures etcd, NATS JetStream, RabbitMQ and Redis if they are installed, and prints how to
    install the missing ones. Each is started locally with its most durable settings and stopped
    afterwards. Servers that are already running are not touched. Redis runs as a single node
    without replication, so it is an upper bound. The others use TLS between nodes, like Flo.

    The systems run under load in short alternating time slices. Each repetition runs every system
    for --seconds and yields one ratio; the median and range are printed. Slices in which the
    hypervisor or other processes took CPU time are repeated.
    """
    window = window_of(seconds, count, warmup)
    if keys is not None:
        check_key_bytes(keys, value_bytes, VERSIONS[history])
    if per_caller := connections == "per-caller":
        raise_file_limit()
    source = click.get_current_context().get_parameter_source("systems")
    if release is not None and source is ParameterSource.DEFAULT:
        systems = ()
    cases = tuple(ComparisonCase(*each) for each in product(operations, outstanding))
    ours = flo(nodes, partitions, setting)
    present = [PEERS[name] for name in systems if name in PEERS and is_installed(PEERS[name])]
    with told_in_a_sentence(), TemporaryDirectory(prefix="flo-bench-", dir=directory) as scratch:
        if release is not None:
            try:
                program = find_program(release, Path(scratch) / "release")
            except NoSuchProgramError as error:
                raise click.BadParameter(str(error), param_hint="--release") from error
            other = flo(nodes, partitions, setting, program=program)
            present.append(
                replace(other, name="flo-peer", about=f"a second Flo cluster, running {release}")
            )
        elif "flo" in systems:
            present.append(replace(ours, name="flo-peer", about="a second, identical Flo cluster"))
        if not present:
            complain("none of these systems is installed, so Flo is measured alone")
        plan = ComparisonPlan(
            (ours, *present), cases, value_bytes, repetitions, window, directory, turn, retries
        )
        plan = replace(plan, per_caller=per_caller, versions=VERSIONS[history])
        run_beside(replace(plan, keys=keys or plan.keys), complain, partial(keep, json))


def is_installed(peer: ComparedSystem) -> bool:
    """Says why, if it is not."""
    reason = peer.missing()
    if reason:
        complain(f"left out: {peer.name}: {reason}")
    return reason is None


def complain(text: str) -> None:
    click.echo(text, err=True)
