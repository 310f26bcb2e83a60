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
    OUTSTANDING_MAX,
    Seconds,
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
from bench.peers import PEERS, Peer
from bench.scenarios.flo_peer import OPERATIONS, flo
from bench.scenarios.peer_comparison import TURN_S, Case, ComparisonPlan, run_beside

_C = TypeVar("_C", bound=Callable[..., object])


def turn_options(command: _C) -> _C:
    """How systems take turns."""
    return together(
        seconds_option(
            "--turn",
            Seconds(0.01, 0.5),
            TURN_S,
            "Seconds for which one system runs while the others are suspended, 0.01 to 0.5.",
        ),
        click.option(
            "--retries",
            type=click.IntRange(0, 10_000),
            metavar="N",
            help="How many rounds of turns a row may repeat because CPU was stolen."
            "  [default: half of its rounds]",
        ),
    )(command)


def _systems(ctx: click.Context, param: click.Parameter, value: str) -> tuple[str, ...]:
    return tuple(PEERS) if value == "all" else chosen([*PEERS, "flo"])(ctx, param, value)


@measurement("peers", "--operations put,get --outstanding 64")
@click.option(
    "--systems",
    default="all",
    metavar="NAME,...",
    callback=_systems,
    help=f"Some of {', '.join(PEERS)}; all for those that are installed. flo is a second cluster of"
    " Flo, whose ratios show the error of the measurement.",
)
@click.option(
    "--release",
    metavar="RELEASE",
    help="Compare with a second cluster that runs this: the Python of another environment, or a"
    " commit of the clone. Other systems then take part only if --systems names them.",
)
@click.option(
    "--operations",
    default="all",
    metavar="NAME,...",
    callback=chosen(list(OPERATIONS)),
    help=f"Some of {', '.join(OPERATIONS)}; a system that has none like it is left out.",
)
@click.option(
    "--outstanding",
    default="1,64,512",
    metavar="N,...",
    callback=numbers(1, OUTSTANDING_MAX),
    help="Operations in flight, 1 to 4096; a row for each.",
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
    """Measure Flo beside other systems.

    etcd, NATS JetStream, RabbitMQ and Redis, as far as they are installed; for the others it prints
    how to install them. Each is started here, in its most durable form, and stopped again. Servers
    that run already are left alone. Redis is a single node, which replicates nothing: an upper
    bound. The others have TLS between their nodes, as Flo has.

    All systems of a row are under load together, and take short turns on the machine. A repetition
    gives each of them --seconds, and yields one ratio; the median and the range are printed. Turns
    in which the hypervisor or other processes took CPU time are repeated.
    """
    window = window_of(seconds, count, warmup)
    source = click.get_current_context().get_parameter_source("systems")
    if release is not None and source is ParameterSource.DEFAULT:
        systems = ()
    cases = tuple(Case(*each) for each in product(operations, outstanding))
    ours = flo(nodes, partitions, setting)
    present = [PEERS[name] for name in systems if name in PEERS and is_installed(PEERS[name])]
    with told_in_a_sentence(), TemporaryDirectory(prefix="flo-bench-", dir=directory) as scratch:
        if release is not None:
            try:
                program = find_program(release, Path(scratch) / "release")
            except NoSuchProgramError as error:
                raise click.BadParameter(str(error), param_hint="--release") from error
            other = flo(nodes, partitions, setting, program=program)
            present.append(replace(other, name="flo-peer", about=f"the same, running {release}"))
        elif "flo" in systems:
            present.append(replace(ours, name="flo-peer", about="the same"))
        if not present:
            complain("none of these systems is installed, so Flo is measured alone")
        plan = ComparisonPlan(
            (ours, *present), cases, value_bytes, repetitions, window, directory, turn, retries
        )
        run_beside(plan, complain, partial(keep, json))


def is_installed(peer: Peer) -> bool:
    """Says why, if it is not."""
    reason = peer.missing()
    if reason:
        complain(f"left out: {peer.name}: {reason}")
    return reason is None


def complain(text: str) -> None:
    click.echo(text, err=True)
