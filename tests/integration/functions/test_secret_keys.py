"""Secrets stay hidden and readable through changes of keys, exports and imports."""

import asyncio
import json
import logging
from contextlib import AsyncExitStack, asynccontextmanager

import pytest
from click.testing import CliRunner

from cluster import Node, NodeConfig
from cluster.control.keyring import FILE
from cluster.storage.wal_config import WalConfig
from cluster.testing import HeldPorts
from flo import Context, FloError, RunFailedError, ServerError
from flo.cli import main
from flo.functions._store.secrets import reveal
from tests.integration.functions.kit import PATIENCE_S
from tests.integration.kit import eventually

A, B, C, KEY = (letter * 32 for letter in "abck")
VALUE = "the-value-to-look-for"


@pytest.fixture
def started(tmp_path):
    """Starts the nodes of a cluster in `tmp_path`, and gives a client of each."""

    @asynccontextmanager
    async def start(name="cluster", count=1, **keys):
        ports = held.numbers
        members = ",".join(f"{n}=127.0.0.1:{ports[2 + n]}" for n in range(1, count + 1))
        async with AsyncExitStack() as stack:
            nodes = []
            for n in range(1, count + 1):
                config = NodeConfig(
                    tmp_path / name / str(n),
                    node_id=n,
                    listen=f"127.0.0.1:{ports[n - 1]}",
                    members=members,
                    partition_count=1,
                    wal=WalConfig(segment_bytes=5 << 20),
                    **keys,
                )
                nodes.append(await stack.enter_async_context(Node(config)))
            for node in nodes:
                await node.ready(PATIENCE_S)
            yield [node.client() for node in nodes]

    with HeldPorts(6) as held:
        yield start


def read(client, *names):
    gateway = client.secrets._gateway
    return gateway.persist(lambda: reveal(gateway, names))


def put(client, name, value):
    """Also where the host stalls, and a call ends with an unknown outcome."""

    async def is_set():
        try:
            await client.secrets.set(name, value)
        except FloError as error:
            if not (error.retryable or error.outcome == "unknown"):
                raise
            return False
        return True

    return eventually("the secret is set", is_set)


def keys_leave(directory, *, left):
    async def have_left():
        try:
            return len(json.loads((directory / FILE).read_text())["content"]["keys"]) == left
        except FileNotFoundError:
            return left == 0

    return eventually("former keys leave the file", have_left)


async def test_no_value_is_on_a_disk_and_two_changes_lose_none(started, tmp_path, caplog):
    caplog.set_level(logging.DEBUG)
    async with started(count=3, secret=A) as clients:
        for number, client in enumerate(clients):
            await put(client, f"S{number}", VALUE)
        exported = repr([each async for each in clients[0].export(None)])
    async with started(count=3, secret=B) as clients:
        for node in "123":
            await keys_leave(tmp_path / "cluster" / node, left=1)
    async with started(count=3, secret=C) as clients:
        for client in clients:
            assert await read(client, "S0", "S1", "S2") == {f"S{n}": VALUE for n in range(3)}
    for node in (tmp_path / "cluster").iterdir():
        stored = b"".join(path.read_bytes() for path in node.rglob("*") if path.is_file())
        assert VALUE.encode() not in stored
        assert b"secret/S0" in stored
    assert "secret/S0" in exported
    assert VALUE not in exported + caplog.text


async def test_from_no_secret_to_a_secret_and_to_key_files(started, tmp_path):
    values = {}
    for name, keys in {
        "none": {},
        "secret": {"secret": A},
        "file": {"secret": B, "encryption_key": KEY},
        "lines": {"encryption_key": f"{C}\n{KEY}\n"},
    }.items():
        async with started(**keys) as (client,):
            await put(client, name, name)
            values[name] = name
            assert await read(client, *values) == values
            await keys_leave(tmp_path / "cluster" / "1", left=int(name == "secret"))


async def test_a_cluster_without_secrets_stores_nothing_when_its_secret_changes(started):
    async with started(secret=A):
        pass
    async with started(secret=B) as (client,):
        await client.kv.put("k", b"v")
        assert [each["type"] async for each in client.export(None)] == ["key"]


async def test_another_cluster_needs_the_key_of_what_it_imports(started, app):
    @app.function(secrets=["S"], attempts=1)
    async def needs(ctx: Context) -> str:
        return ctx.secrets["S"]

    async with started("first", secret=A) as (client,):
        await put(client, "S", VALUE)
        await put(client, "T", VALUE)
        objects = [each async for each in client.export("default") if each["type"] == "system"]
    async with started("second", secret=B) as (client,):
        moved = [{**each, "namespace": "moved"} for each in objects]
        await client.import_objects([*objects, *moved], source="first")
        assert [each.name for each in await client.secrets.list()] == ["S", "T"]
        worker = client.new_worker(app)
        working = asyncio.create_task(worker.start())
        with pytest.raises(
            RunFailedError, match=r"lacks the key to decrypt the secret 'S'.*set the secret again"
        ):
            await client.call(needs, timeout=PATIENCE_S)
        await put(client, "S", "again")
        assert await client.call(needs, timeout=PATIENCE_S) == "again"
        await worker.close()
        await working
    async with started("second", secret=B, encryption_key=f"{KEY}\n{A}") as (client,):
        assert await read(client, "S", "T") == {"S": "again", "T": VALUE}
        with pytest.raises(ServerError, match="set under another name"):
            await read(client.with_namespace("moved"), "T")


def test_the_command_reads_the_key_file(tmp_path, monkeypatch):
    configs = []
    monkeypatch.setattr("cluster.process.run", lambda config, *_: configs.append(config) or 0)
    monkeypatch.setattr("cluster.util.log_lines.log_to_stderr", lambda **_: None)
    path = tmp_path / "key"
    arguments = ["node", "--data-dir", str(tmp_path / "data"), "--encryption-key-file", str(path)]
    assert "cannot read the encryption key" in CliRunner().invoke(main, arguments).stderr
    path.touch(0o600)
    path.write_text(f"{KEY}\nshort\n")
    assert "node.encryption_key_file" in CliRunner().invoke(main, arguments).stderr
    path.write_text(f"{KEY}\n{A}\n")
    assert CliRunner().invoke(main, arguments).exit_code == 0
    assert configs[0].encryption_key == f"{KEY}\n{A}".encode()
    assert KEY not in repr(configs[0])
