"""Flo works with the oldest and with the newest versions that pyproject.toml allows.

They are installed into a folder that precedes the locked versions on the path of child processes.
"""

import asyncio
import json
import subprocess
import sys
import tomllib
from importlib.metadata import distributions
from pathlib import Path

import httpx
import ironflow
import pytest
from ironflow.rpc import v1
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name
from websockets.asyncio.client import connect

from bench.harness.isolated_env import installed
from bench.harness.local_cluster import LocalCluster
from flo import FloClient
from flo.wire.client import ClientConnection
from flo.wire.messages.queue import QueueDequeue
from tests.access.wires import resp
from tests.support.prerequisites import require, require_packages
from tests.support.processes import child_environment

ROOT = Path(__file__).parents[2]
PATIENCE_S = 60
SUITES = [
    "ironflow/test_api_server.py",
    "ironflow/test_http_2.py",
    "ironflow/test_schemas.py",
    "ironflow/test_websocket.py",
    "integration/push/test_http_client.py",
    "unit/peers/test_network.py",
]
"""Those of the code that depends most on a library's behaviour."""


def requirements():
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    listed = map(Requirement, project["dependencies"])
    return [each for each in listed if each.marker is None or each.marker.evaluate()]


def oldest(wanted):
    floors = [each.version for each in wanted.specifier if each.operator in (">=", "==")]
    return f"{wanted.name}=={floors[0]}" if floors else wanted.name


@pytest.fixture(scope="module", params=["oldest", "newest"])
def packages(request, tmp_path_factory):
    if request.param == "oldest":
        if sys.version_info >= (3, 12):
            pytest.skip("the oldest versions are built for Python 3.11")
        with require_packages():
            return installed(*map(oldest, requirements()))
    # Not from the cache of `installed`, which would keep the versions of the first run.
    folder = tmp_path_factory.mktemp("newest")
    pip = [sys.executable, "-m", "pip", "install", "--quiet", "--target", folder]
    ran = subprocess.run(
        [*pip, *map(str, requirements())], capture_output=True, text=True, check=False
    )
    require(ran.returncode == 0, f"packages that cannot be installed: {ran.stderr}")
    return folder


def run(packages, *arguments):
    ran = subprocess.run(
        [sys.executable, *arguments],
        env=child_environment(PYTHONPATH=str(packages)),
        cwd=ROOT,
        capture_output=True,
        text=True,
        check=False,
    )
    assert ran.returncode == 0, ran.stdout + ran.stderr
    return ran.stdout


@pytest.fixture(scope="module")
def nodes(packages):
    class Nodes(LocalCluster):
        def _environment(self, node):
            return child_environment(PYTHONPATH=str(packages))

    found = {canonicalize_name(each.name) for each in distributions(path=[str(packages)])}
    assert found >= {each.name for each in requirements()}
    assert run(packages, "-c", "import uvloop; print(uvloop.__file__)").startswith(str(packages))
    with Nodes(nodes=3, partitions=2) as cluster:
        yield cluster
        for log in cluster.directory.glob("*.log"):
            assert "Traceback" not in log.read_text()


def test_the_command_line(packages, nodes):
    def flo(*words):
        return run(packages, "-m", "flo", *words, "--host", nodes.endpoints)

    assert "kv" in run(packages, "-m", "flo", "--help")
    flo("kv", "set", "greeting", "hello")
    assert "hello" in flo("kv", "get", "greeting")
    flo("cluster", "status")


async def test_every_protocol_of_the_client_port(nodes):
    node, large = nodes.endpoints.split(",")[0], bytes(range(256)) * 4_000
    async with FloClient(nodes.endpoints, timeout_ms=PATIENCE_S * 1000) as client:
        await client.kv.put("large", large)
        assert (await client.kv.get("large")).value == large
        await client.queue.enqueue("work", b"message")
    async with resp(node) as redis:
        assert await redis("SET a 1", "EVAL return(redis.call('INCR',KEYS[1])) 1 a") == [b"OK", 2]
    async with connect(f"ws://{node}", subprotocols=["flo-proto"], proxy=None) as socket:
        codec = ClientConnection()
        await socket.send(codec.request(QueueDequeue(b"default", b"work", 1, 30_000, 0))[1])
        ((_, answer),) = codec.receive(await socket.recv())
        assert [each.payload for each in answer.messages] == [b"message"]
    async with httpx.AsyncClient(timeout=PATIENCE_S, trust_env=False) as http:
        (await http.get(f"http://{node}/v1/kv/large")).raise_for_status()
        for accept in ("text/plain", "application/openmetrics-text"):
            metrics = await http.get(f"http://{node}/metrics", headers={"accept": accept})
            assert "# TYPE flo_" in metrics.text


async def test_ironflows_api(nodes, monkeypatch):
    monkeypatch.setenv("IRONFLOW_NO_DISCOVERY", "1")
    url = nodes.ironflow_urls[1]
    with ironflow.IronflowRPC(url, timeout=PATIENCE_S) as rpc:
        schema = v1.RegisterSchemaRequest(
            event_name="a", version=1, schema_json='{"type":"object"}'
        )
        assert rpc.event_schemas.register(schema).status == "created"
    options = {"timeout": PATIENCE_S, "trust_env": False, "http1": False, "http2": True}
    async with httpx.AsyncClient(**options) as http:
        assert (await http.get(f"{url}/health")).raise_for_status().http_version == "HTTP/2"
    async with connect(f"{url.replace('http', 'ws')}/ws", proxy=None) as socket:
        await socket.send(
            json.dumps({"type": "subscribe", "subscription": {"pattern": "events:>"}})
        )
        async with asyncio.timeout(PATIENCE_S):
            assert json.loads(await socket.recv())["type"] == "subscription_result"


def test_the_suites_that_are_closest_to_a_library(packages, tmp_path):
    """Their own client needs the locked websockets."""
    folder = tmp_path / "packages"
    folder.mkdir()
    for each in packages.iterdir():
        if not each.name.startswith("websockets"):
            (folder / each.name).symlink_to(each)
    options = ("-q", "-p", "no:randomly", "-p", "no:cacheprovider", "--basetemp", tmp_path / "run")
    run(folder, "-m", "pytest", *options, *[f"tests/{each}" for each in SUITES])
