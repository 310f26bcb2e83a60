"""Clients that can send neither a key nor TLS: `trusted_networks` and `plain_listen`."""

import asyncio
import socket
import ssl

import pytest

from bench.harness.isolated_env import OFFICIAL_SDK, installed, run_apart
from cluster import StartError
from cluster.gate.grants import ApiKeyTable
from cluster.testing import HOST
from flo import FloClient, FloError
from flo.wire.messages.node import NodeList, NodeListRequest, NodeRow
from tests.access.certificates import Authority
from tests.access.kit import PATIENCE_S, Nodes, running
from tests.access.tls_kit import answer_to, plain_address, resp, served
from tests.support.prerequisites import require_packages

TRUSTED = ["127.0.0.0/8 write shop"]
OFFICIAL = """
import asyncio, sys
from flo import FloClient

async def main():
    for endpoint in sys.argv[1:]:
        for namespace in ("shop", "other"):
            async with FloClient(endpoint, namespace=namespace) as client:
                try:
                    await client.kv.put("a", b"b")
                    print((await client.kv.get("a")).value.decode())
                except Exception as error:
                    print(type(error).__name__)

asyncio.run(main())
"""


def port_of(address):
    return int(address.rpartition(":")[2])


@pytest.mark.extended
async def test_the_official_sdk_has_the_rights_of_its_network_with_and_without_tls(tmp_path):
    with require_packages():
        sdk = await asyncio.to_thread(installed, OFFICIAL_SDK)
    plain, closed = plain_address(), {"access": "required", "trusted_networks": TRUSTED}
    async with (
        served(tmp_path / "a", plain_listen=plain, **closed),
        running(tmp_path / "b", **closed) as other,
    ):
        with run_apart([sdk], "-c", OFFICIAL, plain, other.endpoint()) as program:
            told, errors = await asyncio.to_thread(program.communicate)
    assert told.split() == ["b", "UnauthorizedError"] * 2, errors


async def test_other_protocols_are_refused_there_and_not_trusted_at_all(tmp_path):
    plain = plain_address()
    async with served(tmp_path, plain_listen=plain, trusted_networks=["127.0.0.1 admin"]) as node:
        get = b"GET /v1/kv/a HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n"
        for request, begins in ((get, b"HTTP/1.1 400"), (resp("PING"), b"-ERR this address")):
            answer = await answer_to(port_of(plain), request)
            assert answer.startswith(begins)
            assert b"serves only Flo's binary protocol" in answer
        with pytest.raises(ssl.SSLError, match="WRONG_VERSION_NUMBER"):
            await answer_to(port_of(plain), b"", ssl=node.context)

        node.nodes.gate().set_table(ApiKeyTable(1, is_closed=True))
        assert (await answer_to(node.port, get, ssl=node.context)).startswith(b"HTTP/1.1 401")
        answer = await answer_to(node.port, resp("GET", "a") + resp("QUIT"), ssl=node.context)
        assert answer.startswith(b"-NOAUTH")
        async with node.client() as client:
            assert await client.kv.get("a") is None


async def test_beyond_the_trusted_networks_a_client_needs_a_key_there(tmp_path):
    plain = plain_address()
    async with served(tmp_path, plain_listen=plain, trusted_networks=["10.0.0.0/8 admin"]) as node:
        key = await node.nodes.create_key("web")
        with pytest.raises(FloError, match="needs an API key"):
            async with FloClient(plain) as client:
                await client.kv.get("a")
        async with FloClient(plain, key=key) as client:
            assert await client.kv.get("a") is None


async def test_our_client_is_not_sent_to_the_addresses_with_tls(tmp_path, caplog):
    nodes = Nodes(tmp_path, 2, tls=Authority(tmp_path).server().config())
    plain = plain_address()
    try:
        await nodes.start(1, plain_listen=plain)
        await nodes.start(2)
        for node in nodes.nodes.values():
            await node.ready(PATIENCE_S)
        async with FloClient(plain) as client:
            await asyncio.gather(*(client.kv.put(f"key {n}", b"v") for n in range(20)))
            table = await client._open_caller().partition_table()
            assert {row.replicas for row in table.partitions} == {("", "")}
            listed = await client._open_caller().call(NodeListRequest())
            assert listed == NodeList(1, (NodeRow(1, "", False), NodeRow(2, "", False)))
            assert len(client.health().nodes) == 1
    finally:
        await nodes.stop_all()
    assert "connected without TLS" not in caplog.text


async def test_a_taken_address_is_named_and_the_first_is_free_again(tmp_path):
    nodes = Nodes(tmp_path, 1, tls=Authority(tmp_path).server().config())
    with socket.create_server((HOST, 0)) as taken:
        address = f"{HOST}:{taken.getsockname()[1]}"
        with pytest.raises(StartError, match=f"on {address}: .* with --plain-listen"):
            await nodes.start(1, plain_listen=address)
    socket.create_server((HOST, port_of(nodes.endpoint()))).close()
