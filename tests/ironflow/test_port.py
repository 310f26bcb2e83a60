"""The node listens, and its engine serves."""

import os
import signal
import socket
import subprocess
import sys

import httpx
import pytest

from bench.harness.local_cluster import LocalCluster
from cluster.config.http import IRONFLOW_PORT_DISTANCE
from cluster.config.node import ConfigError, NodeConfig
from cluster.testing import HOST, PORTS, HeldPorts
from flo.cli.up import ports
from tests.ironflow.conftest import TIMEOUT_S, running_node
from tests.support.processes import children_of
from tests.support.waiting import until_sync


def health(url, **options):
    options = {"timeout": TIMEOUT_S, "trust_env": False, "verify": False, **options}
    return httpx.get(f"{url}/health", **options).status_code


@pytest.mark.parametrize(
    ("settings", "port"),
    [
        ({}, 9123),
        ({"listen": "a:0", "peer_listen": "a:1"}, 0),
        ({"listen": "a:65413", "peer_listen": "a:1"}, 0),
        ({"peer_listen": "a:9123"}, 0),
        ({"members": "1=a:9500,2=a:9123", "node_id": 1}, 0),
        ({"ironflow_port": 7}, 7),
    ],
)
def test_the_port_follows_the_client_port(settings, port):
    assert NodeConfig("data", **{"ironflow_port": None} | settings).ironflow_port == port


def test_an_embedded_node_has_none_unless_asked_and_a_wrong_one_is_refused():
    assert NodeConfig("data").ironflow_port == 0
    for wrong in (-1, 65_536, "9123", 9000, 9500):
        with pytest.raises(ConfigError, match="ironflow_port"):
            NodeConfig("data", ironflow_port=wrong)


def test_no_test_gets_the_port_of_another_nodes_api():
    assert ports.IRONFLOW_PORT_DISTANCE == IRONFLOW_PORT_DISTANCE
    assert set(PORTS).isdisjoint(port + IRONFLOW_PORT_DISTANCE for port in PORTS)


def test_a_node_runs_while_its_port_is_taken_and_frees_it_at_its_stop(tmp_path, caplog):
    with HeldPorts(1) as held, socket.create_server((HOST, *held.numbers)) as other:
        (port,) = held.numbers
        with running_node(tmp_path, ironflow_port=port, partition_count=1) as running:
            assert f"cannot listen for Ironflow clients on {HOST}:{port}" in caplog.text
            other.close()
            until_sync(lambda: running.node._core._api.listener)
            assert running.node._core.engine.running is None
            assert health(running.url) == 200
        assert ports.is_free(port)


def test_the_first_call_starts_an_engine_and_calls_wait_for_the_next(tmp_path):
    def engines():
        return children_of(cluster.processes[1].pid)

    with LocalCluster(1, 1, tmp_path) as cluster:
        url = cluster.ironflow_urls[1]
        assert not engines()
        assert health(url) == 200
        (first,) = engines()
        os.kill(first, signal.SIGKILL)
        until_sync(lambda: first not in engines())
        assert health(url, headers={"host": "other.example"}) == 403
        cluster.kill(1)
        until_sync(lambda: ports.is_free(httpx.URL(url).port))


def test_an_engine_without_clients_of_the_api_loads_none_of_it():
    late = ["uvicorn", "google.protobuf", "cluster.engine.ironflow"]
    program = f"import sys, cluster.engine.main; print([m for m in {late} if m in sys.modules])"
    assert subprocess.check_output([sys.executable, "-c", program], timeout=TIMEOUT_S) == b"[]\n"
