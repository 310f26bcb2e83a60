"""The engine's process on clusters with keys and TLS."""

import asyncio
import json
import os
import signal
import socket
import ssl
from types import SimpleNamespace

import httpx
import pytest
from websockets.asyncio.client import connect

from bench.harness.local_cluster import LocalCluster
from cluster.engine.host.auth import GateAuthenticator
from cluster.engine.host.child import SubprocessEngine
from cluster.engine.host.ipc import IpcReceiver, Outbox
from cluster.engine.host.key_replica import ApiKeyReplica, ApiKeySender
from cluster.gate.gate import AccessGate
from cluster.gate.grants import ApiKey, ApiKeyTable
from cluster.testing import HOST, HeldPorts
from flo import FloClient
from flo._util.api_keys import digest_of
from flo.wire.messages.access import KEYS_MAX, READ
from tests.access.certificates import Authority, serial_of
from tests.access.kit import PATIENCE_S, ROOT_KEY, SECRET, running
from tests.integration.kit import eventually
from tests.support.processes import child_environment
from tests.support.waiting import until

REVIEW = """
kind: Workflow
name: {}
version: "1"
start:
  wait_for_signal: {{type: verdict}}
  transitions: {{success: flo.Completed}}
"""


async def run_workflow(client, name):
    await client.workflow.sync(REVIEW.format(name))
    run = await client.workflow.start(name)
    await client.workflow.signal(run, "verdict", "1")
    assert (await client.workflow.wait(run, timeout_ms=PATIENCE_S * 1000))["status"] == "completed"


def api(url, key=None, verify=False):
    headers = {"authorization": f"Bearer {key}"} if key else {}
    options = {"timeout": PATIENCE_S, "trust_env": False, "verify": verify}
    return httpx.AsyncClient(base_url=url, headers=headers, **options)


class Guarded(LocalCluster):
    """Nodes that need a key, TLS and a client's certificate."""

    def __init__(self, directory, count):
        secret = directory / "secret"
        secret.touch(0o600)
        secret.write_bytes(SECRET)
        super().__init__(count, 2, directory, secret_files={1: secret, 2: secret})
        self.authority = Authority(directory / "tls")
        self.files = self.authority.server()

    def _environment(self, node):
        return child_environment(
            FLO_ACCESS="required",
            FLO_TLS_CERTIFICATE=str(self.files.certificate),
            FLO_TLS_KEY=str(self.files.key),
            FLO_TLS_CLIENT_CA=str(self.authority.path),
        )


@pytest.mark.parametrize("count", [1, pytest.param(2, marks=pytest.mark.long)])
async def test_workflows_and_the_api_run_on_a_closed_cluster_with_tls(tmp_path, count):
    with Guarded(tmp_path, count) as cluster:
        trust = cluster.authority.client_context(cluster.authority.client())
        address = cluster.ironflow_urls[1].removeprefix("http://")
        last = f"{HOST}:{cluster.client_ports[count]}"
        options = {"key": ROOT_KEY, "tls": trust}
        async with FloClient(last, **options) as root:
            key = (await root.keys.create("web", allow="write", namespace="shop")).key
            async with api(f"https://{address}", key, trust) as http:

                async def is_served():  # It reads all partitions, whichever node leads them.
                    return (await http.get("/api/v1/functions")).status_code == 200

                await asyncio.gather(eventually("it serves", is_served), run_workflow(root, "a"))
                long = await http.get("/health", headers={"x": "x" * 40_000})
                assert long.status_code == 431
            await refuses_others(cluster, address)
            await follows_its_files(cluster, address, trust)
            url = f"wss://{address}/api/v1/config/c/watch?token={key}"
            async with connect(url, ssl=trust, proxy=None, open_timeout=PATIENCE_S) as watch:
                await root.keys.remove("web")
                assert json.loads(await watch.recv())["code"] == "unauthenticated"
        logs = "".join(each.read_text() for each in cluster.directory.glob("*.log"))
    assert "Traceback" not in logs
    assert key not in logs


async def refuses_others(cluster, address):
    for scheme, verify in (("http", False), ("https", cluster.authority.client_context())):
        async with api(f"{scheme}://{address}", ROOT_KEY, verify) as http:
            with pytest.raises((httpx.TransportError, ssl.SSLError)):
                await http.get("/health")


async def follows_its_files(cluster, address, trust):
    renewed = cluster.authority.server()

    async def shows_it():
        _, writer = await asyncio.open_connection(*address.split(":"), ssl=trust)
        shown = serial_of(writer.get_extra_info("ssl_object"))
        writer.transport.abort()
        return shown == renewed.serial

    await eventually("the new certificate is in force", shows_it)


@pytest.mark.nightly
async def test_an_engine_goes_on_when_keys_come_and_a_removal_waits_for_it(tmp_path, monkeypatch):
    monkeypatch.setattr("cluster.engine.host.inline.InProcessEngine", SubprocessEngine)
    with HeldPorts(1) as held:
        (port,) = held.numbers
        async with running(tmp_path, ironflow_port=port) as nodes:
            core, url = nodes.nodes[1]._core, f"http://{HOST}:{port}"
            key = await nodes.create_key("web", keeps_open=True)
            async with api(url) as nobody, api(url, key) as web:
                assert (await nobody.get("/api/v1/config")).status_code == 200
                engines = set(core._gateway._connections)
                await nodes.create_key("closes")
                await until(lambda: core._parts.access.confirmed == 2)
                assert engines
                assert engines <= set(core._gateway._connections)
                assert (await nobody.get("/api/v1/config")).status_code == 401
                assert (await web.get("/api/v1/config")).status_code == 200

                process, access = core.engine.running._process, core._parts.access
                process.send_signal(signal.SIGSTOP)
                try:
                    os.waitpid(process.pid, os.WUNTRACED)  # noqa: ASYNC222
                    removal = asyncio.create_task(nodes.remove_key("web"))
                    await until(lambda: access._stored == 3)
                    access.tick()
                    assert access.confirmed == 2
                    assert not removal.done() or removal.result().unconfirmed == (1,)
                finally:
                    process.send_signal(signal.SIGCONT)
                while (await removal).unconfirmed:  # Only after a stall of the host.
                    removal = nodes.remove_key("web")
                assert (await web.get("/api/v1/config")).status_code == 401
        assert access.holds == []


async def test_a_copy_refuses_until_it_has_the_keys_and_never_holds_up_its_node():
    gate = AccessGate(secret=SECRET)
    many = [ApiKey(f"k{n}", digest_of(b"%d" % n), READ, b"") for n in range(KEYS_MAX)]
    ours, theirs = socket.socketpair()
    with ours, theirs:
        to_engine, access = Outbox(ours), SimpleNamespace(gate=gate, holds=[])
        sender, copy = ApiKeySender(access, to_engine), ApiKeyReplica(Outbox(theirs))
        inboxes = {IpcReceiver(theirs): lambda message: copy.receive(message["keys"])}
        inboxes[IpcReceiver(ours)] = sender.receive

        def denial(key, host="192.0.2.1", **more):
            given = {"is_encrypted": False, **more}
            caller_context = GateAuthenticator(copy.gate).enter(
                (host, 1), ("192.0.2.2", 2), lambda: None, **given
            )
            found = (key and caller_context.present(key)) or caller_context.refuse(
                READ, b"a", "this"
            )
            return found and found.code

        def is_confirmed():
            for inbox, receive in inboxes.items():
                for message in inbox.read():
                    receive(message)
            return access.holds[0](gate.table.version)

        assert denial(b"") == denial(b"1") == "unavailable"
        for version in (1, 2, 3):  # Nobody reads, and the sockets would block.
            gate.set_table(ApiKeyTable(version, True, tuple(many[version:])))
            sender.send()
        assert not to_engine.is_empty
        ours.setblocking(False)
        theirs.setblocking(False)
        await until(is_confirmed)
        assert copy.gate.table == gate.table
        assert (denial(b"3"), denial(b"2")) == (None, "unauthenticated")
        root = ROOT_KEY.encode()
        assert denial(root) == "unauthenticated"
        assert denial(root, is_encrypted=True) is denial(root, HOST) is None
