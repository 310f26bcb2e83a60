"""Three nodes that each serve Ironflow's API."""

from contextlib import ExitStack
from dataclasses import replace

import pytest

from cluster import testing
from flo.wire.routing import partition_of


@pytest.fixture
def three(monkeypatch):
    """The cluster, and the URLs by node id."""
    with ExitStack() as stack:
        ports, configs = stack.enter_context(testing.HeldPorts(3)).numbers, testing._configs

        def with_api(*arguments):
            plain = configs(*arguments)
            return {n: replace(each, ironflow_port=ports[n - 1]) for n, each in plain.items()}

        monkeypatch.setattr(testing, "_configs", with_api)
        nodes = stack.enter_context(testing.EmbeddedCluster())
        yield nodes, {n: f"http://{testing.HOST}:{port}" for n, port in enumerate(ports, 1)}


async def leader_of(nodes, env, home):
    while True:
        async with nodes.client() as flo:
            partitions = (await flo.cluster_status())["partitions"]
        if leader := partitions[partition_of(env.encode(), home, len(partitions))]["leader"]:
            return leader
