"""`flo bench peers`."""

from itertools import product
from pathlib import Path

import click

from bench.commands.measurement import measurement
from bench.commands.options import (
    OUTSTANDING_MAX,
    chosen,
    cluster_options,
    keep,
    numbers,
    told_in_a_sentence,
    value_bytes_option,
    window_of,
    window_options,
)
from bench.peers import PEERS, Peer
from bench.scenarios.peer_comparison import OPERATIONS, BesidePlan, Case, flo, run_beside


@measurement("peers", "--operations put,get --outstanding 64")
@click.option(
    "--systems",
    default="all",
    metavar="NAME,...",
    callback=chosen(list(PEERS)),
    help=f"Some of {', '.join(PEERS)}; all for those that are installed.",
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
@cluster_options
def peers(
    *,
    systems: tuple[str, ...],
    operations: tuple[str, ...],
    outstanding: tuple[int, ...],
    value_bytes: int,
    seconds: float,
    count: int | None,
    warmup: float,
    repetitions: int,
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
    bound.
    """
    present = [PEERS[name] for name in systems if is_installed(PEERS[name])]
    if not present:
        complain("none of these systems is installed, so Flo is measured alone")
    plan = BesidePlan(
        (flo(nodes, partitions, setting), *present),
        tuple(Case(*each) for each in product(operations, outstanding)),
        value_bytes,
        repetitions,
        window_of(seconds, count, warmup),
        directory,
    )
    with told_in_a_sentence():
        keep(json, run_beside(plan, complain))


def is_installed(peer: Peer) -> bool:
    """Says why, if it is not."""
    reason = peer.missing()
    if reason:
        complain(f"left out: {peer.name}: {reason}")
    return reason is None


def complain(text: str) -> None:
    click.echo(text, err=True)
