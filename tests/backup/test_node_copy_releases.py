"""The directories that releases have left, as sources of a restore."""

from contextlib import asynccontextmanager

import pytest

from cluster.config.node import NodeConfig
from cluster.node import NodeCore
from cluster.testing import free_ports
from flo import FloClient
from flo.wire.messages.core import OpenSession
from tests.backup.restore_kit import files_of, flo_json
from tests.releases.comparing import check_seen
from tests.releases.kept import HERE, KEPT, HeldClock, Kept, running

ALWAYS = [HERE / "0.1.0" / "killed", HERE / "0.5.0" / "stopped", KEPT[-1]]
SOURCES = [pytest.param(each, marks=() if each in ALWAYS else pytest.mark.long) for each in KEPT]


@asynccontextmanager
async def restored(kept, path):
    sources = [kept.folder / f"node-{node}" for node in kept.nodes]
    before = list(map(files_of, sources))
    flo_json("restore", *sources, "--data-dir", path)
    assert list(map(files_of, sources)) == before
    listen, peer = (f"127.0.0.1:{port}" for port in free_ports(2))
    config = NodeConfig(path, listen=listen, peer_listen=peer, partition_count=kept.partitions)
    node = NodeCore(config, clock=HeldClock(kept.at_ms), on_failure=pytest.fail)
    await node.start()
    try:
        async with FloClient(listen) as client:
            yield client
    finally:
        await node.stop()


@pytest.mark.parametrize("source", SOURCES, ids=lambda each: f"{each.parent.name}-{each.name}")
async def test_they_restore_to_their_recorded_content(source, tmp_path):
    kept = Kept(source, tmp_path)
    async with restored(kept, tmp_path / "new") as client:
        await check_seen(client, kept)
        await client.kv.put("after", b"the restore")


async def test_counted_sessions_of_the_former_cluster_are_not_given_again(tmp_path):
    async def sessions_of(client):
        caller = client._open_caller()
        return {(await caller.call(OpenSession(0), partition=0)).session for _ in range(5)}

    old = Kept(HERE / "0.7.0" / "stopped", tmp_path)
    async with restored(old, tmp_path / "new") as client:
        given = await sessions_of(client)
    async with running(old, HeldClock(old.at_ms)) as (client, _):
        assert not given & await sessions_of(client)
