"""Clients and workers of an earlier release keep running while their nodes change the release."""

import asyncio
import subprocess
import sys
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from cluster.levels import LEVELS, NEWEST
from flo import __version__
from tests.integration.kit import check_replicas_agree
from tests.releases.upgraded import Upgraded
from tests.support.old_release import PINNED, PRESENT, pinned_release, version_key
from tests.support.waiting import until

NODES = (1, 2, 3)
VERSIONS = [each for each in PINNED if (0, 12) < version_key(each) < version_key(__version__)]


@asynccontextmanager
async def application(release, endpoints, output):
    """Yields a function that waits until more numbers are handled than can be in flight."""
    command = [sys.executable, Path(__file__).with_name("old_application.py"), endpoints]
    with output.open("w") as file:
        process = await asyncio.create_subprocess_exec(
            *command, env=release.environment, stdin=subprocess.PIPE, stdout=file
        )

    def handled():
        assert process.returncode is None, "the application has failed"
        return output.read_text().count("\n")

    async def more():
        before = handled()
        await until(lambda: handled() >= before + 20, pause_s=0.05)

    try:
        await more()
        yield more
        await more()
        process.stdin.close()
        await until(lambda: process.returncode is not None)
        assert process.returncode == 0
    finally:
        if process.returncode is None:
            process.kill()
        await process.wait()


@pytest.mark.parametrize("version", VERSIONS)
async def test_no_call_fails_in_an_upgrade_a_rollback_and_a_rise(version, request, tmp_path):
    old = pinned_release(version, request)
    level = max(each.number for each in LEVELS if version_key(each.release) <= version_key(version))
    with Upgraded(dict.fromkeys(NODES, old), tmp_path, partitions=4) as cluster:
        await cluster.reach(level)
        async with application(old, cluster.endpoints, tmp_path / "handled") as more:
            for release in (PRESENT, old, PRESENT):
                for node in NODES:
                    await cluster.restart(node, release)
                    await more()
                assert await cluster.is_at(level)
            await cluster.flo("cluster", "upgrade", "--now", "--wait")
            await cluster.reach(NEWEST)
        await check_replicas_agree(cluster)
        assert not [node for node in NODES if "Traceback" in cluster.log(node)]
