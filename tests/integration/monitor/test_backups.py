"""What real nodes tell of backups, and the advice that names a backup or a restore, followed."""

import asyncio
import json
import re
import sys
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from click.testing import CliRunner

from flo.cli import main
from tests.integration.kit import eventually
from tests.integration.monitor.watched import Watched

METRIC = "flo_backup_last_cut_timestamp_seconds"


def _commands(advice: str, **paths: Path) -> list[list[str]]:
    """The arguments of the commands in an advice, with these paths for its placeholders."""
    return [
        [str(paths.get(word, word)) for word in command.split()]
        for command in re.findall(r"`flo (.*?)`", advice)
    ]


async def _json(nodes: Watched, *arguments: str) -> dict:
    ran = await nodes.flo(*arguments, "--format", "json")
    assert ran.exit_code == 0, ran.output
    return json.loads(ran.stdout)


async def _back_up(nodes: Watched, directory: Path, *options: str) -> int:
    """Returns the time of the cut, when all nodes have it in their metrics."""
    at_ms = (await _json(nodes, "backup", "create", str(directory), *options))["at_ms"]

    async def is_scraped() -> bool:
        values = {(await nodes.scrape(node)).sum(METRIC) for node in nodes.running}
        return values == {at_ms / 1000}

    await eventually("all nodes have the metric", is_scraped)
    return at_ms


def _pass(nodes: Watched, hours: float) -> None:
    for clock in nodes.clocks.values():
        clock.wall_ahead_s += hours * 3600


async def _start_in_the_past(nodes: Watched, hours: float) -> None:
    """The command line has the real clock, and dates no cut far ahead of it."""
    _pass(nodes, -hours)
    await nodes.start(*nodes.ports)
    await nodes.ready()


async def _knows_no_backup(nodes: Watched) -> None:
    scrape = await nodes.scrape()
    assert scrape.of(METRIC) == []
    assert [each.value for each in scrape.of("flo_findings", code="backup_late")] == [0]
    assert await nodes.findings("backup_late") == []
    assert (await _json(nodes, "cluster", "status"))["last_backup"] is None
    assert "last backup" not in (await nodes.flo("cluster", "status")).stdout


@pytest.fixture
async def earlier(tmp_path: Path) -> AsyncIterator[Watched]:
    """Three nodes, three days ago."""
    async with Watched(tmp_path, 3) as nodes:
        await _start_in_the_past(nodes, 72)
        yield nodes


async def test_backup_late(earlier: Watched, tmp_path: Path) -> None:
    three, backups = earlier, tmp_path / "backups"
    await _knows_no_backup(three)
    at_ms = await _back_up(three, backups, "--expect-every", "1d")
    async with three.client() as client:
        told = (await client.cluster_status())["last_backup"]
    assert told == {"at_ms": at_ms, "every_ms": 86_400_000}
    assert "; a backup is expected every 1d\n" in (await three.flo("cluster", "status")).stdout
    _pass(three, 24.5)
    assert await three.findings("backup_late") == []

    _pass(three, 0.6)
    async with three.finding("backup_late", "is 25 hours old") as found:
        assert await three.findings("backup_late") == [found]
        _, create, forget = _commands(found["advice"], DIR=backups)
        at_ms = (await _json(three, *create))["at_ms"]

    # That backup did not name the interval, which continues.
    _pass(three, 26)
    async with three.finding("backup_late", "is 26 hours old"):
        await _json(three, *forget)
    assert (await three.scrape()).sum(METRIC) == at_ms / 1000
    assert "; no further backup is expected\n" in (await three.flo("cluster", "status")).stdout


async def test_following_again_ends_the_finding(one: Watched, tmp_path: Path) -> None:
    await _start_in_the_past(one, 2)
    await _back_up(one, tmp_path / "backups", "--expect-every", "10s")
    _pass(one, 2)
    following = None
    try:
        async with one.finding("backup_late", "one is expected every 10 s") as found:
            follow = _commands(found["advice"], DIR=tmp_path / "backups")[0]
            following = await asyncio.create_subprocess_exec(
                *(sys.executable, "-m", "flo", "--host", one.endpoints, *follow),
                stdout=asyncio.subprocess.DEVNULL,
            )
    finally:
        if following is not None:
            following.kill()
            await following.wait()


@pytest.mark.parametrize("source", ["backups", "node-1"])
async def test_the_way_out_of_a_lost_majority(three: Watched, tmp_path: Path, source: str) -> None:
    async with three.client() as client:
        await client.kv.put("key", b"kept")
    await _back_up(three, tmp_path / "backups", "--expect-every", "10s")
    await three.stop(2, 3)

    async def is_told() -> bool:
        found[:] = await three.findings("no_leader") or ()
        return len(found) == 1 and "if they are lost permanently" in found[0]["advice"]

    found: list[dict] = []
    await eventually("the way out is told", is_told)
    await three.stop(1)
    async with Watched(tmp_path / "new", 1) as new:
        (restore,) = _commands(found[0]["advice"], DIR=tmp_path / source, NEW=new.data_dir(1))
        ran = await asyncio.to_thread(CliRunner().invoke, main, restore)
        assert ran.exit_code == 0, ran.output
        # The former cluster's backup would be late by now.
        _pass(new, 2)
        await new.start(1)
        await new.ready()
        async with new.client() as client:
            assert (await client.kv.get("key")).value == b"kept"
        assert await new.findings("no_leader") == []
        await _knows_no_backup(new)


async def test_cluster_frozen(one):
    await one.start(1)
    await one.ready()
    await _json(one, "cluster", "freeze")
    async with one.finding("cluster_frozen", "writes are refused") as found:
        assert found["severity"] == "advisory"
        await _json(one, "cluster", "unfreeze")
