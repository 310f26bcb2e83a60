"""The ports that the members of a machine share."""

import socket

import pytest

from cluster.config.node import NodeConfig
from cluster.errors import NodeRemovedError
from cluster.node import NodeCore
from cluster.testing import HeldPorts


def accepts(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


@pytest.mark.parametrize("is_removed", [False, True])
async def test_only_a_removed_member_leaves_the_shared_port_before_it_stops(tmp_path, is_removed):
    with HeldPorts(3) as held:
        own, public, peer = [f"127.0.0.1:{port}" for port in held.numbers]
        config = NodeConfig(tmp_path, listen=own, public_listen=public, peer_listen=peer)
        node = NodeCore(config, on_failure=lambda _: None)
        node.open()
        await node.start()
        try:
            if is_removed:
                node._fail(NodeRemovedError("it was removed"))
            await node.hand_over()
            assert [accepts(port) for port in held.numbers[:2]] == [True, not is_removed]
        finally:
            await node.stop()
