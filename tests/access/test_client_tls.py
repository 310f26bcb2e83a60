"""The client over TLS: what it verifies, and what it says when that fails."""

import ssl

import pytest

from flo import FloClient, FloError, RetryPolicy, ValidationError
from flo._rpc.connection import TcpConnector
from tests.access.certificates import Authority
from tests.access.kit import ROOT_KEY, running
from tests.support.waiting import until


async def refusal(endpoint, **options):
    with pytest.raises(FloError) as refused:
        await FloClient(endpoint, retry=RetryPolicy(max_attempts=1), **options).connect()
    return str(refused.value)


@pytest.mark.parametrize(
    "options",
    [
        {"tls": "ca.pem"},
        {"tls": 1},
        {"tls": ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)},
        {"tls": ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), "connector": TcpConnector()},
    ],
)
def test_mistakes_in_the_argument(options):
    with pytest.raises(ValidationError, match="tls"):
        FloClient("127.0.0.1:1", **options)


async def test_certificates_and_names_are_verified(tmp_path, monkeypatch):
    authority = Authority(tmp_path)
    context = authority.client_context()
    async with running(tmp_path, tls=authority.server(hosts=["localhost"]).config()) as nodes:
        by_address = nodes.endpoint()
        by_name = by_address.replace("127.0.0.1", "localhost")
        async with FloClient(by_name, tls=context, key=ROOT_KEY) as client:
            await client.kv.put("k", b"v" * 300_000)
        assert "a host name that the certificate lists" in await refusal(by_address, tls=context)
        assert "specify its CA with --tls-ca" in await refusal(by_name, tls=True)
        for key in (None, "flo_a"):
            assert "connect with flos://" in await refusal(by_address, key=key)
        monkeypatch.setenv("SSL_CERT_FILE", str(authority.path))
        async with FloClient(f"flos://{by_name}") as client:
            assert (await client.kv.get("k")).value == b"v" * 300_000


async def test_a_node_without_tls_is_named_so(tmp_path):
    context = Authority(tmp_path).client_context()
    async with running(tmp_path) as nodes:
        assert "connect without flos://" in await refusal(nodes.endpoint(), tls=context)


async def test_with_its_certificate_and_the_secret_a_client_reaches_all_nodes(tmp_path):
    authority = Authority(tmp_path)
    tls = authority.server().config(client_ca=authority.path)
    async with running(tmp_path, 2, tls=tls, access="required") as nodes:
        for key in (None, ROOT_KEY):
            said = await refusal(nodes.endpoint(), tls=authority.client_context(), key=key)
            assert "--tls-cert" in said
        context = authority.client_context(authority.client())
        async with FloClient(nodes.endpoint(), tls=context, key=ROOT_KEY) as client:
            await until(lambda: not nodes.gate(2).is_behind)
            assert (await client.cluster_status(nodes.endpoint(2)))["node_id"] == 2
