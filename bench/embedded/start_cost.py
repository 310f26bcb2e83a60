"""The CPU time, memory and disk space of a new directory's first put, for each of TREES: folders
with the packages `flo` and `cluster`. Ratios are to the first. Linux only."""

import os
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory

import click

from bench.harness.footprint import allocated_mb, resident_of

_IDLE_S = 2.0
_OPENER = """
import resource, sys, time
from flo.sync import FloClient
with FloClient.open(sys.argv[1], linger_s=0) as client:
    client.kv.put("greeting", b"hello")
    pid = int(open(sys.argv[1] + "/embedded/node.pid").read())
    before_fork = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
    node_clock = ~pid << 3 | 2  # as clock_getcpuclockid
    print(pid, time.process_time(), before_fork + time.clock_gettime(node_clock), flush=True)
    sys.stdin.read()
"""


def _measure(tree: Path) -> dict[str, float]:
    environment = os.environ | {"PYTHONPATH": str(tree.resolve()), "PYTHONDONTWRITEBYTECODE": ""}
    with TemporaryDirectory(prefix="flo-bench-", ignore_cleanup_errors=True) as folder:
        command, pipe = (sys.executable, "-P", "-c", _OPENER, folder), subprocess.PIPE
        with subprocess.Popen(command, stdin=pipe, stdout=pipe, env=environment) as opener:
            assert opener.stdout is not None
            pid, opener_s, node_s = map(float, opener.stdout.readline().split())
            time.sleep(_IDLE_S)
            node = resident_of(int(pid))
            return {
                "CPU time, ms": 1000 * (opener_s + node_s),
                "  opener": 1000 * opener_s,
                "  node": 1000 * node_s,
                "idle node, MiB": node.anonymous + node.mapped,
                "  anonymous": node.anonymous,
                "directory, MB": allocated_mb(Path(folder)),
            }


@click.command(help=__doc__)
@click.argument("trees", nargs=-1, required=True, type=click.Path(path_type=Path))
@click.option("--rounds", type=click.IntRange(1), default=5, show_default=True)
def main(trees: tuple[Path, ...], rounds: int) -> None:
    for tree in trees:
        if not ((tree / "flo").is_dir() and (tree / "cluster").is_dir()):
            raise click.BadParameter(f"{tree} lacks the package flo or cluster")
    # Together on one core, so that changes of its speed affect all trees alike.
    os.sched_setaffinity(0, {max(os.sched_getaffinity(0))})
    with ThreadPoolExecutor(len(trees)) as pool:
        warm_up, *found = [list(pool.map(_measure, trees)) for _ in range(1 + rounds)]
    for name in warm_up[0]:
        row = [median(each[name] for each in column) for column in zip(*found, strict=True)]
        click.echo(f"{name:<16}" + "".join(f"{each:10.1f} ({each / row[0]:.2f})" for each in row))


if __name__ == "__main__":
    main()
