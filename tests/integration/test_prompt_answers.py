"""The responses of a turn do not wait for another pass of the event loop."""

from pathlib import Path

import pytest

from bench.harness.local_cluster import free_ports
from cluster.config.node import NodeConfig
from cluster.node import NodeCore
from flo import FloClient


async def test_a_turn_writes_its_answers(tmp_path: Path) -> None:
    port, peer_port = free_ports(2)
    config = NodeConfig(
        tmp_path / "data",
        node_id=1,
        listen=f"127.0.0.1:{port}",
        members=f"1=127.0.0.1:{peer_port}",
        partition_count=1,
    )
    node = NodeCore(config, on_failure=lambda error: pytest.fail(str(error)))
    written: list[int] = []

    def unwritten() -> int:
        return sum(each.unanswered for each in node._gateway.connections())

    def on_answered() -> None:
        before = unwritten()
        assert flush is not None
        flush()
        written.append(before - unwritten())

    await node.start()
    try:
        async with FloClient(f"127.0.0.1:{port}") as client:
            await client.kv.put("key", b"value")
            turns = node._parts.turns
            flush, turns.on_answered = turns.on_answered, on_answered
            await client.kv.put("key", b"another")
            await client.kv.get("key")
    finally:
        await node.stop()
    assert sum(written) >= 2
