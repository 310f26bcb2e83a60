"""An in-process node waits for the directory and the ports of a stopping process."""

import asyncio
import socket

import pytest

from cluster import ConfigError, Node, NodeConfig, StartError
from cluster.control.directory_files import lock_directory, unlock_directory
from tests.support.ports import free_base_port
from tests.support.waiting import until


@pytest.fixture
def config(tmp_path):
    return NodeConfig(tmp_path, listen=f"127.0.0.1:{free_base_port(1)}", partition_count=1)


@pytest.mark.parametrize("held", ["directory", "listen", "peer_listen"])
async def test_it_starts_when_the_holder_has_gone(config, held, caplog, monkeypatch):
    monkeypatch.setattr("cluster.assembly.takeover.PORTS_WAIT_S", 60)
    if held == "directory":
        lock = lock_directory(config.data_dir)
    else:
        holder = socket.create_server(tuple(getattr(config, held)))
    node = Node(config)
    starting = asyncio.create_task(node.start())
    await until(lambda: "waiting up to" in caplog.text or starting.done())
    unlock_directory(lock) if held == "directory" else holder.close()
    await starting
    assert (await node.client().kv.incr("n", timeout_ms=60_000)).value == 1
    await node.stop()


async def test_the_wait_is_bounded(config):
    lock = lock_directory(config.data_dir)
    with pytest.raises(StartError, match="in use by another process"):
        await Node(config, wait_s=0.1).start()
    unlock_directory(lock)
    with pytest.raises(ConfigError, match="wait_s"):
        Node(config, wait_s=-1)


async def test_it_does_not_wait_for_a_running_node_of_this_process(config, caplog):
    async with Node(config):
        with pytest.raises(StartError, match="in use"):
            await Node(config).start()
    assert "waiting up to" not in caplog.text
