"""The HAProxy of the Kubernetes manifests, with a local name server in place of the cluster's."""

import asyncio
import socket
import struct
from contextlib import closing

import pytest

from cluster.testing import HeldPorts
from tests.access.tls_kit import answer_to
from tests.deploy.balancers import Haproxy, haproxy_with, replaced
from tests.deploy.kit import DEPLOY, manifests
from tests.integration.monitor.watched import Watched
from tests.support.waiting import until

pytestmark = pytest.mark.nightly


class NameServer(asyncio.DatagramProtocol):
    """Resolves every name to the loopback address."""

    def connection_made(self, transport):
        self._transport = transport

    def datagram_received(self, data, addr):
        question = data[12 : data.index(0, 12) + 5]
        count = int(question.endswith(struct.pack("!HH", 1, 1)))
        record = struct.pack("!HHHIH", 0xC00C, 1, 1, 5, 4) + socket.inet_aton("127.0.0.1")
        header = data[:2] + struct.pack("!5H", 0x8180, 1, count, 0, 0)
        self._transport.sendto(header + question + record * count, addr)


async def test_it_finds_a_node_by_name_and_drops_it_when_it_stops_serving(tmp_path, monkeypatch):
    monkeypatch.setenv("NODES", "flo.shop.svc.cluster.local")
    loop = asyncio.get_running_loop()
    names, _ = await loop.create_datagram_endpoint(NameServer, local_addr=("127.0.0.1", 0))
    with closing(names), HeldPorts(4) as held:
        port, ironflow, closed, stats = held.numbers
        async with Watched(tmp_path, 1) as nodes:
            await nodes.start(1)
            changes = {
                "parse-resolv-conf": "nameserver own {}:{}".format(
                    *names.get_extra_info("sockname")
                ),
                "bind :9000": f"bind 127.0.0.1:{port}",
                "bind :9123": f"bind 127.0.0.1:{ironflow}",
                "port 9000": f"port {nodes.ports[1]}",
                "}:9000": f"}}:{nodes.ports[1]}",
                "}:9123": f"}}:{closed}",
            }
            text = replaced((DEPLOY / "kubernetes/balancer/haproxy.cfg").read_text(), changes)
            with haproxy_with(tmp_path, text, stats):
                servers = Haproxy(port, stats).servers
                await until(lambda: "L7OK" in servers("check_status").values(), pause_s=0.1)
                assert await answer_to(port, b"INCR n\r\nQUIT\r\n") == b":1\r\n+OK\r\n"
                nodes.running[1].monitor.begin_stop()
                await until(lambda: "DOWN" in servers("status").values(), pause_s=0.1)


def test_clients_reach_the_balancers_and_the_pods_keep_their_probe():
    found = manifests("balancer")
    balancer = found["Deployment", "flo-balancer"]["spec"]["template"]
    service = found["Service", "flo-client"]["spec"]
    assert service["selector"] == balancer["metadata"]["labels"]
    ports = {each["name"] for each in balancer["spec"]["containers"][0]["ports"]}
    assert ports == {each["targetPort"] for each in service["ports"]}
    assert ("ConfigMap", balancer["spec"]["volumes"][0]["configMap"]["name"]) in found
    [node] = found["StatefulSet", "flo"]["spec"]["template"]["spec"]["containers"]
    assert node["readinessProbe"]["httpGet"]["path"] == "/ready"
