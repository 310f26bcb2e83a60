"""Each program of examples/, as a process of its own, against three nodes."""

import asyncio
import sys
from asyncio.subprocess import PIPE, Process
from collections.abc import AsyncGenerator, Iterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from bench.harness.local_cluster import LocalCluster
from cluster.testing import EmbeddedCluster
from tests.docs.docstrings import prints
from tests.support.processes import child_environment
from tests.support.stable_clusters import StableEmbeddedCluster

ROOT = Path(__file__).parents[2]
EXAMPLES = ROOT / "examples"
PROGRAMS = sorted(path.name for path in EXAMPLES.glob("*.py") if path.name != "__init__.py")


@pytest.fixture(scope="module")
def nodes() -> Iterator[EmbeddedCluster]:
    with StableEmbeddedCluster() as nodes:
        yield nodes


@asynccontextmanager
async def running(program: str, endpoints: str) -> AsyncGenerator[Process]:
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-u", "-W", "error", f"examples/{program}", endpoints),
        cwd=ROOT,
        env=child_environment(PYTHONPATH=str(ROOT)),
        stdout=PIPE,
        stderr=PIPE,
    )
    try:
        yield process
    finally:
        if process.returncode is None:
            process.kill()
        await process.communicate()


@pytest.mark.parametrize("program", PROGRAMS)
async def test_prints_what_it_says_also_the_second_time(
    nodes: EmbeddedCluster, program: str
) -> None:
    for _ in range(2):
        async with running(program, nodes.endpoints) as process:
            printed, errors = await process.communicate()
        assert (printed.decode(), errors.decode()) == (prints(EXAMPLES / program), "")
        assert process.returncode == 0


async def test_counters_are_right_when_a_node_is_killed(cluster: LocalCluster) -> None:
    async with running("counters.py", cluster.endpoints) as process:
        assert process.stdout is not None
        first = await process.stdout.readline()
        cluster.kill(2)
        rest, _ = await process.communicate()
    assert (first + rest).decode() == prints(EXAMPLES / "counters.py")
    assert process.returncode == 0


def test_the_table_has_every_program() -> None:
    table = (EXAMPLES / "README.md").read_text()
    assert [name for name in PROGRAMS if f"[{name}]({name})" not in table] == []
