"""The health check of a container, against a node that wants client certificates."""

import asyncio
import runpy

from tests.access.certificates import Authority
from tests.access.kit import running
from tests.deploy.kit import DEPLOY

main = runpy.run_path(str(DEPLOY / "healthcheck.py"))["main"]


async def test_it_presents_a_client_certificate(tmp_path, monkeypatch, capsys):
    clients = Authority(tmp_path / "clients")
    own, probe = Authority(tmp_path / "servers").server(), clients.client()

    async def check(path, **variables):
        with monkeypatch.context() as patch:
            for name, value in {"FLO_LISTEN": nodes.endpoint(), **variables}.items():
                patch.setenv(name, str(value))
            return await asyncio.to_thread(main, path)

    async with running(tmp_path, tls=own.config(clients.path)) as nodes:
        of_node = {"FLO_TLS_CERTIFICATE": own.certificate, "FLO_TLS_KEY": own.key}
        of_probe = {"FLO_CLIENT_CERT": probe.certificate, "FLO_CLIENT_CERT_KEY": probe.key}
        assert await check("/health", **of_node, **of_probe) == 0
        assert await check("/ready", **of_probe) == 0
        dual = {"FLO_TLS_CERTIFICATE": probe.certificate, "FLO_TLS_KEY": probe.key}
        assert await check("/health", **dual) == 0
        capsys.readouterr()

        for variables in ({}, of_node, {"FLO_CLIENT_CERT": tmp_path / "missing"}):
            assert await check("/health", **variables) == 1
            assert "set FLO_CLIENT_CERT and FLO_CLIENT_CERT_KEY" in capsys.readouterr().out
