"""A node beside those of a release whose reports have no vitals, seen through HTTP."""

import asyncio
from pathlib import Path

import httpx
from click.testing import CliRunner

from flo import FloClient
from flo.cli import main
from tests.integration.kit import eventually
from tests.integration.monitor.watched import Scrape
from tests.support.old_release import MixedCluster, OldRelease


async def test_both_releases_read_each_others_reports(
    before_runs: OldRelease, tmp_path: Path
) -> None:
    with MixedCluster(dict.fromkeys((2, 3), before_runs), tmp_path, partitions=3) as cluster:
        new, old = (f"127.0.0.1:{cluster.client_ports[node]}" for node in (1, 2))

        async def is_well() -> bool:
            ran = await asyncio.to_thread(CliRunner().invoke, main, ["--host", old, "doctor"])
            return ran.exit_code == 0 and (await http.get("/ready")).status_code == 200

        async def old_has_report() -> bool:
            async with FloClient(old) as client:
                status = await client.cluster_status(old)
            return 1 in [each["node_id"] for each in status["reports"]]

        async with httpx.AsyncClient(base_url=f"http://{new}", timeout=30, trust_env=False) as http:
            await eventually("nothing is wrong, and the new node is ready", is_well)
            await eventually("the old node has the report of the new one", old_has_report)
            scrape = Scrape((await http.get("/metrics")).content)
        assert scrape.sum("flo_peer_connected") == 2
        assert scrape.sum("flo_connections", door="http") >= 1
