"""`flo cluster status` through one forwarded port: the node behind it tells of all others."""

import asyncio
import json
import logging
from pathlib import Path
from typing import TypeAlias, cast

import pytest
from click.testing import CliRunner

from cluster.config.node import NodeConfig
from cluster.node import NodeCore
from cluster.testing import HeldPorts
from flo.cli import main
from tests.integration.kit import eventually

Document: TypeAlias = dict[str, list[dict[str, object]]]


async def status(endpoint: str, *options: str) -> tuple[int, Document]:
    """What the command prints and ends with, while the nodes continue in this loop."""
    command = ["--host", endpoint, "--format", "json", "cluster", "status", *options]
    ran = await asyncio.to_thread(CliRunner().invoke, main, command)
    return ran.exit_code, cast("Document", json.loads(ran.stdout))


async def test_one_forwarded_port_shows_the_cluster(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO, "flo.node")
    with HeldPorts(9) as held:
        clients, peers, unreachable = (held.numbers[at : at + 3] for at in (0, 3, 6))
        members = ",".join(f"{node}=127.0.0.1:{port}" for node, port in enumerate(peers, 1))
        running: dict[int, NodeCore] = {}

        async def start(node: int) -> None:
            config = NodeConfig(
                tmp_path / str(node),
                node_id=node,
                listen=f"127.0.0.1:{clients[node - 1]}",
                # Nobody listens there: from here, only the forwarded port leads to a node.
                advertise=f"127.0.0.1:{unreachable[node - 1]}",
                members=members,
                partition_count=2,
            )
            running[node] = NodeCore(config, on_failure=lambda _error: None)
            await running[node].start()

        async def says(text: str) -> bool:
            return text in caplog.text

        forwarded = f"127.0.0.1:{clients[0]}"
        try:
            await start(1)
            waits = f"waiting for node 2 (127.0.0.1:{peers[1]}) and node 3 (127.0.0.1:{peers[2]})"
            await eventually("the first node says what it waits for", lambda: says(waits))
            assert (await status(forwarded))[0] == 0
            assert (await status(forwarded, "--check"))[0] == 1

            await start(2)
            await start(3)

            async def is_well() -> bool:
                code, document = await status(forwarded, "--check")
                told = all(not each["missing"] for each in document["partitions"])
                return code == 0 and told and not document["findings"]

            await eventually("the status shows a healthy cluster", is_well)
            _, document = await status(forwarded)
            nodes = document["nodes"]
            assert [each["reachable"] for each in nodes] == [True, False, False]
            assert all(each["connected"] for each in nodes)
            assert len({each["version"] for each in nodes}) == 1

            for node in (2, 3):
                await running.pop(node).stop()

            async def has_no_leader() -> bool:
                return (await status(forwarded, "--check"))[0] == 1

            await eventually("two of three nodes are missing", has_no_leader)
            code, document = await status(forwarded)
            assert code == 0
            assert "no_leader" in [each["code"] for each in document["findings"]]
            await eventually(
                "the log has the finding", lambda: says("no_leader: partitions 0 and 1")
            )
        finally:
            for node in running.values():
                await node.stop()
