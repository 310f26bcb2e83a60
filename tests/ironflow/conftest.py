"""One node with Ironflow's API for these tests, and clients in a fresh environment."""

import asyncio
import os
import threading
import uuid
from contextlib import ExitStack, contextmanager
from typing import NamedTuple

import httpx
import ironflow
import pytest
import uvloop

from cluster.config.node import NodeConfig
from cluster.embedded import Node
from cluster.storage.wal_config import WalConfig
from cluster.testing import HOST, HeldPorts
from tests.ironflow.kit import Official

TIMEOUT_S = 60
ENVIRONMENT_HEADER = "X-Ironflow-Environment-ID"


class Served(NamedTuple):
    url: str
    endpoint: str
    node: Node
    loop: asyncio.AbstractEventLoop


@contextmanager
def running_node(directory, **settings):
    """A node with its engine and the API, in a thread. `settings` are those of NodeConfig."""
    with ExitStack() as stack:
        client_port, peer_port, api_port = stack.enter_context(HeldPorts(3)).numbers
        defaults = {
            "listen": f"{HOST}:{client_port}",
            "peer_listen": f"{HOST}:{peer_port}",
            "ironflow_port": api_port,
            "partition_count": 4,
            "wal": WalConfig(segment_bytes=5 << 20),
        }
        node = Node(NodeConfig(directory, **defaults | settings))
        loop, done = uvloop.new_event_loop(), asyncio.Event()

        def run():
            with asyncio.Runner(loop_factory=lambda: loop) as runner:
                runner.run(done.wait())

        def call(work):
            return asyncio.run_coroutine_threadsafe(work, loop).result(2 * TIMEOUT_S)

        thread = threading.Thread(target=run, name="ironflow test node", daemon=True)
        thread.start()
        stack.callback(thread.join)
        stack.callback(loop.call_soon_threadsafe, done.set)
        call(node.start())
        stack.callback(lambda: call(node.stop()))
        call(node.ready(TIMEOUT_S))
        yield Served(f"http://{HOST}:{node.config.ironflow_port}", node.endpoint, node, loop)


class BoundClient(ironflow.IronflowClient):
    """The SDK's REST client has no setting for the environment: this one names it in each call."""

    def __init__(self, url, env, **options):
        super().__init__(url, **{"timeout": TIMEOUT_S} | options)
        self.env = env

    def _send(self, method, path, body, headers, *others, **options):
        headers = {ENVIRONMENT_HEADER: self.env, **(headers or {})}
        return super()._send(method, path, body, headers, *others, **options)

    def _frames(self, path):
        return super()._frames(f"{path}{'&' if '?' in path else '?'}env={self.env}")


@pytest.fixture(autouse=True)
def no_discovery(monkeypatch):
    """The SDK reads no settings of this machine, also in programs that a test starts."""
    for name in list(os.environ):
        if name.startswith("IRONFLOW_") or name.lower() in ("http_proxy", "all_proxy"):
            monkeypatch.delenv(name)
    monkeypatch.setenv("IRONFLOW_NO_DISCOVERY", "1")


@pytest.fixture(scope="package")
def served(tmp_path_factory):
    """Not for the session: other tests count threads, patch the server and read its log."""
    with running_node(tmp_path_factory.mktemp("ironflow")) as running:
        httpx.get(f"{running.url}/health", timeout=TIMEOUT_S, trust_env=False).raise_for_status()
        yield running


@pytest.fixture(scope="package")
def url(served):
    return served.url


@pytest.fixture(scope="package")
def endpoint(served):
    """For Flo's own client, whose namespace is the environment."""
    return served.endpoint


@pytest.fixture
def env():
    return f"test-{uuid.uuid4().hex[:12]}"


@pytest.fixture
def http(url, env):
    # Without `verify=False` each client would load the system's certificates, for plain HTTP.
    with httpx.Client(
        base_url=url,
        headers={ENVIRONMENT_HEADER: env},
        timeout=TIMEOUT_S,
        trust_env=False,
        verify=False,
    ) as client:
        yield client


@pytest.fixture
def client(url, env):
    return BoundClient(url, env)


@pytest.fixture
def rpc(url, env):
    with ironflow.IronflowRPC(url, timeout=TIMEOUT_S, environment=env) as client:
        yield client


@pytest.fixture
async def sdk(url, env):
    official = Official(url, env)
    yield official
    await official.rpc.aclose()
