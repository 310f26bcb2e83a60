"""Nodes beside one of 0.7.0, which knows no TLS and takes a whole file for one secret."""

import asyncio
import subprocess
import sys
from codecs import BOM_UTF8
from contextlib import AsyncExitStack

import httpx
import pytest

from cluster.levels import ACCESS
from flo import FloClient
from flo.wire.messages.secret import SecretBytes, SecretDecrypt, SecretEncrypt
from tests.access.kit import PATIENCE_S, Nodes
from tests.integration.kit import ask
from tests.integration.monitor.watched import Scrape
from tests.support.old_release import _shared
from tests.support.waiting import until

BEFORE_TLS = "08904ca157e3a20748853aeaf5179207424b3a95"
SECRET = BOM_UTF8 + b"a" * 32 + b"\r\n" + b"b" * 32


@pytest.fixture
def before_tls(tmp_path_factory, worker_id):
    return _shared(BEFORE_TLS, tmp_path_factory, worker_id)


def start_old(release, settings, secret_file, log):
    options = {
        "--id": settings["node_id"],
        "--listen": settings["listen"],
        "--peer-listen": settings["members"].split(",")[1].removeprefix("2="),
        "--cluster": settings["members"],
        "--partitions": settings["partition_count"],
        "--data-dir": settings["data_dir"],
        "--secret-file": secret_file,
    }
    arguments = [str(each) for pair in options.items() for each in pair]
    with log.open("wb") as file:
        command = [sys.executable, "-m", "flo.cli", "node", *arguments]
        return subprocess.Popen(command, stdout=file, stderr=file, env=release.environment)


async def test_it_dials_is_dialed_shares_secrets_and_reads_why_it_is_refused(before_tls, tmp_path):
    secret_file, log = tmp_path / "secret", tmp_path / "old.log"
    secret_file.write_bytes(SECRET + b"\r\n")
    nodes = Nodes(tmp_path, 3, secret=SECRET)

    def link(node, peer):
        return nodes.nodes[node]._core._network._links.get(peer)

    async def ask_node(node, body):
        return await asyncio.to_thread(ask, int(nodes.endpoint(node).rpartition(":")[2]), body)

    async with AsyncExitStack() as stack:
        old = stack.enter_context(start_old(before_tls, nodes.settings[2], secret_file, log))
        stack.callback(old.kill)
        stack.push_async_callback(nodes.stop_all)
        await until(lambda: "flo node ready" in log.read_text())
        for node in (1, 3):
            await nodes.start(node)
        await until(lambda: link(1, 2) and link(3, 2) and link(1, 3))
        assert [link(*pair).handshake.tls is None for pair in ((1, 2), (3, 2), (1, 3))] == [
            True,
            True,
            False,
        ]
        async with FloClient(nodes.endpoint(2)) as client:
            await client.kv.put("k", b"v")
        for sealer, opener in ((1, 2), (2, 3)):
            sealed = await ask_node(sealer, SecretEncrypt(b"n", b"s", b"v"))
            assert await ask_node(opener, SecretDecrypt(b"n", b"s", sealed.data)) == SecretBytes(
                b"v"
            )

        nodes.nodes[1]._core._data.directory.note_level(ACCESS)
        await until(lambda: link(1, 2))
        link(1, 2).drop("the level has risen")
        await until(lambda: "start node 2 with Flo 0.8.0 or newer" in log.read_text())
        await until(lambda: nodes.nodes[1]._core._network.failed_handshakes["refused"])
        async with httpx.AsyncClient(timeout=PATIENCE_S, trust_env=False) as http:
            scrape = Scrape((await http.get(f"http://{nodes.endpoint(1)}/metrics")).content)
        assert scrape.sum("flo_peer_handshake_failures_total", reason="refused") >= 1
