"""The findings about keys and certificates: each appears in `flo doctor` and the metrics, and
goes away when its advice is followed."""

import asyncio
import json
import subprocess
import sys

import pytest
from click.testing import CliRunner

from cluster.config import certificates
from cluster.config.access import trusted_networks_of
from cluster.control.topology import CONTROL
from cluster.gate.callers import ConnectionOrigin
from cluster.gate.refusals import KEYS_BEHIND
from cluster.monitor.access import every_address
from flo import FloClient, FloError
from flo._util.api_keys import new_key
from flo.cli import main
from flo.wire.messages.core import KvGet
from tests.access.certificates import Authority, write
from tests.access.kit import ROOT_KEY, Nodes, running
from tests.access.tls_kit import plain_address, served
from tests.integration.monitor.watched import Scrape, SetClock
from tests.support.key_files import COMMENT, KEY
from tests.support.prerequisites import require, require_program
from tests.support.systems import linux_only
from tests.support.waiting import until

OUTER = "192.0.2.1:9000"
"""Tests listen on loopback, and make a node believe that it listens here."""
LISTENS = """
import asyncio
from cluster.util.listening import listen, outer_address

async def main():
    for host in ("0.0.0.0", "127.0.0.2"):
        print(repr(outer_address(await listen(asyncio.get_running_loop(), None, host, 0))[:8]))

asyncio.run(main())
"""


@pytest.fixture(autouse=True)
def often(monkeypatch):
    monkeypatch.setattr("cluster.monitor.monitor.LOOK_EVERY_S", 0.01)
    monkeypatch.setattr("cluster.monitor.event_log._LOOK_EVERY_S", 0.01)
    monkeypatch.setattr(certificates, "LOOK_S", 0.01)
    monkeypatch.setattr(certificates, "SETTLE_S", 3600.0)


def core_of(nodes):
    return nodes.nodes[1]._core


async def scrape(nodes):
    return Scrape((await core_of(nodes).monitor.metrics("*/*"))[0])


async def findings(nodes, codes, *options):
    """Waits until the node has just these, and returns what `flo doctor` says of them."""
    core = core_of(nodes)
    core.monitor._next_look = 0
    core.monitor.tick(0)
    await until(lambda: [each.code for each in core._parts.describe.find()] == codes)
    await until(lambda: not core.monitor.issues())
    counted = (await scrape(nodes)).of("flo_findings")
    assert {each.labels["code"] for each in counted if each.value} == set(codes)
    options = options or ("--host", nodes.endpoint())
    command = [*options, "doctor", "--json"]
    ran = await asyncio.to_thread(CliRunner().invoke, main, command, env={"FLO_KEY": ROOT_KEY})
    found = json.loads(ran.stdout)["findings"]
    is_healthy = codes in ([], ["key_file_comment"])
    assert ([each["code"] for each in found], ran.exit_code) == (codes, int(not is_healthy))
    assert json.loads(ran.stdout)["healthy"] is is_healthy
    return " ".join(f"{each['sentence']}. {each['advice']}" for each in found)


@linux_only
def test_loopback_is_told_from_other_addresses():
    alone = [require_program("unshare"), "--net", "--map-root-user"]
    tried = subprocess.run([*alone, "true"], check=False, capture_output=True)
    require(not tried.returncode, "a network namespace")
    ran = subprocess.run([*alone, sys.executable, "-c", LISTENS], capture_output=True, text=True)
    assert ran.stdout.split() == ["'0.0.0.0:'", "''"], ran.stderr


async def test_key_file_comment(tmp_path):
    async with running(tmp_path, encryption_key=COMMENT + b"\n" + KEY) as nodes:
        said = await findings(nodes, ["key_file_comment"])
        assert all(each in said for each in ("keep the line unchanged", "secrets are set again"))
        assert "Ansible" not in said
        for command in (["doctor"], ["cluster", "status"]):
            command += ["--host", nodes.endpoint()]
            ran = await asyncio.to_thread(CliRunner().invoke, main, command)
            assert (ran.exit_code, "keep the line unchanged" in ran.stdout) == (0, True)
        await nodes.stop(1)
        await nodes.start(1, encryption_key=KEY + b"\n" + COMMENT)
        await findings(nodes, [])


async def test_open_to_network(tmp_path):
    async with running(tmp_path) as nodes:
        await findings(nodes, [])
        core_of(nodes)._gateway.outer_address = OUTER
        said = await findings(nodes, ["open_to_network"])
        assert all(each in said for each in (OUTER, "`flo key create`", "--open"))
        await nodes.stop(1)
        await nodes.start(1, is_open=True)
        core_of(nodes)._gateway.outer_address = OUTER
        await findings(nodes, [])

        await nodes.stop(1)
        await nodes.start(1)
        core_of(nodes)._gateway.outer_address = OUTER
        await findings(nodes, ["open_to_network"])
        await nodes.create_key("web")
        await findings(nodes, [])

        await nodes.stop(1)
        await nodes.start(1, trusted_networks=["0.0.0.0/0 admin"])
        await findings(nodes, [])
        core_of(nodes)._gateway.outer_address = OUTER
        assert "trusts 0.0.0.0/0" in await findings(nodes, ["open_to_network"])


async def test_the_log_tells_it_without_waiting_for_the_other_nodes(tmp_path, caplog, monkeypatch):
    monkeypatch.setattr("cluster.monitor.event_log._LASTS_S", {"critical": 0.0, "warning": 3600.0})
    nodes = Nodes(tmp_path, 3)
    try:
        await nodes.start(1)
        core_of(nodes)._gateway.outer_address = OUTER
        await until(lambda: f"open_to_network: node 1 listens on {OUTER}" in caplog.text)
    finally:
        await nodes.stop_all()
    assert "no_leader" not in caplog.text


@pytest.mark.parametrize(
    ("networks", "whole"),
    [
        ("10.0.0.0/8 admin, ::1 admin, 0.0.0.0/1 read", ""),
        ("0.0.0.0/1 read, 128.0.0.0/1 write shop", "0.0.0.0/0"),
        ("10.0.0.0/8 admin, ::/0 read", "::/0"),
    ],
)
def test_networks_that_cover_every_address(networks, whole):
    assert every_address(trusted_networks_of(networks)) == whole


async def test_keys_in_clear(tmp_path):
    async with running(tmp_path, access="required") as nodes:
        assert "in [tls] of node 1" in await findings(nodes, ["keys_in_clear"])
        before = await scrape(nodes)
        assert not before.of("flo_certificate_expiry_timestamp_seconds")
        assert before.sum("flo_refused_total", reason="access") == 0
        with pytest.raises(FloError, match="key is unknown"):
            await FloClient(nodes.endpoint(), key=new_key()).connect()
        assert (await scrape(nodes)).sum("flo_refused_total", reason="access") >= 1

        await nodes.stop(1)
        authority = Authority(tmp_path)
        await nodes.start(1, tls=authority.server().config())
        await findings(nodes, [], "--host", nodes.endpoint(), "--tls-ca", str(authority.path))


def over_tls(node):
    return "--host", node.nodes.endpoint(), "--tls-ca", str(node.authority.path)


async def test_certificate_ending(tmp_path):
    async with served(tmp_path) as node:
        for days, codes in ((13, ["certificate_ending"]), (15, [])):
            ends = node.authority.server(days=days).ends
            said = await findings(node.nodes, codes, *over_tls(node))
            assert not codes or f"expires on {ends:%Y-%m-%d %H:%M} UTC" in said
            told = (await scrape(node.nodes)).sum("flo_certificate_expiry_timestamp_seconds")
            assert told == ends.timestamp()


async def test_certificate_ended(tmp_path):
    plain = plain_address()
    async with served(tmp_path, plain_listen=plain) as node:
        clock = node.core.monitor._sources.clock = SetClock()
        clock.wall_ahead_s = 91 * 86_400
        said = await findings(node.nodes, ["certificate_ended"], "--host", plain)
        assert "without a restart" in said
        node.authority.server(days=365)
        await findings(node.nodes, [], *over_tls(node))


async def test_certificate_unusable(tmp_path, monkeypatch):
    monkeypatch.setattr(certificates, "SETTLE_S", 0.05)
    async with served(tmp_path) as node:
        write(node.files.key, b"junk")
        await until(lambda: "contains no" in node.core.certificates.problem)
        said = await findings(node.nodes, ["certificate_unusable"], *over_tls(node))
        assert f"{node.files.key} contains no private key" in said
        node.authority.server()
        await findings(node.nodes, [], *over_tls(node))


async def test_keys_behind(tmp_path):
    async with running(tmp_path, 3) as nodes:
        key = await nodes.create_key("web")
        third = nodes.nodes[3]._core
        await third.monitor.hand_over()
        control = third._parts.groups[CONTROL]

        def sentences():
            return [each.sentence for each in third._parts.describe.find()]

        control.is_stopped = True
        await until(lambda: "node 3 receives no API key changes" in str(sentences()))
        removal = asyncio.create_task(nodes.remove_key("web"))
        await until(
            lambda: "catching up with the cluster's API keys" in str(third.monitor.issues())
        )
        caller = nodes.gate(3).enter("flo", ConnectionOrigin("10.0.0.1"))
        assert caller.present(key.encode()) is None
        assert caller.refuse(KvGet(b"default", b"k")) is KEYS_BEHIND
        control.is_stopped = False
        await removal
        await until(lambda: not caller.has_rights and not sentences())
        await until(lambda: not third.monitor.issues())
