"""Nodes restart in turn under consumers of every kind and protocol, and strand no delivery."""

import asyncio
from functools import partial

import pytest

from bench.harness.local_cluster import LocalCluster
from cluster.storage.wal_config import WalConfig
from cluster.testing import HOST, HeldPorts
from flo import FloClient
from flo._rpc.connection import TcpConnector
from tests.integration import protocol_flows as others
from tests.support.flows import WORKERS, check_all, flowing
from tests.support.nodes import EmbeddedNodes
from tests.support.waiting import TIMEOUT_S

PAUSE_S = 0.1
LONG = [pytest.mark.long, pytest.mark.timeout(0)]


async def restart_under_flows(endpoints, apis, stop, start, count):
    connect = partial(FloClient, ",".join(endpoints), timeout_ms=1000 * TIMEOUT_S)
    # With a connector of its own, a client's takes have no sessions, as in release 0.17.
    async with connect() as client, connect(connector=TcpConnector()) as plain:
        kinds = {
            **{name: partial(run, client) for name, run in WORKERS.items()},
            **{f"plain-{name}": partial(run, plain) for name, run in WORKERS.items()},
            **dict.fromkeys(
                others.QUEUE_TAKES, partial(others.through_protocol, client, endpoints)
            ),
            **dict.fromkeys(others.REDIS_TAKES, partial(others.through_redis, endpoints)),
            "ironflow": partial(others.through_ironflow, apis),
        }
        async with flowing(kinds, PAUSE_S) as flows:
            await check_all(flows)
            for number in range(count):
                await stop(number % 3 + 1)
                await start(number % 3 + 1)
                await check_all(flows)


@pytest.mark.parametrize("count", [3, pytest.param(300, marks=LONG)])
async def test_embedded_nodes(tmp_path, count):
    with HeldPorts(3) as held:
        async with EmbeddedNodes(tmp_path, 3, wal=WalConfig(segment_bytes=5 << 20)) as nodes:
            for node, port in enumerate(held.numbers, 1):
                await nodes.start(node, ironflow_port=port)

            async def start(node):
                await nodes.start(node, ironflow_port=held.numbers[node - 1])
                await nodes.ready()

            await nodes.ready()
            endpoints = list(map(nodes.endpoint, nodes.founders))
            apis = [f"{HOST}:{port}" for port in held.numbers]
            await restart_under_flows(endpoints, apis, nodes.stop, start, count)


@pytest.mark.parametrize("count", [1, pytest.param(30, marks=LONG)])
async def test_node_processes(tmp_path, count):
    with LocalCluster(3, 2, tmp_path) as nodes:
        apis = [url.removeprefix("http://") for url in nodes.ironflow_urls.values()]
        stop, start = (partial(asyncio.to_thread, each) for each in (nodes.stop, nodes.start))
        await restart_under_flows(nodes.endpoints.split(","), apis, stop, start, count)
