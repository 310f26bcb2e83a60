"""Keeps a node that bootstraps alone from serving beside the cluster that has its address.

The first node of a cluster that grew by joins knows nothing of it once its disk is lost. Only the
other nodes can tell it, when they dial.
"""

from __future__ import annotations

import asyncio
import logging
import os
from typing import TYPE_CHECKING, Final

from cluster.control.joining import WAIT
from cluster.errors import StartError
from cluster.peers.identity import RefusalCode
from cluster.storage.sealed_files import DataDirectoryError, write_sealed
from cluster.util.addresses import is_every_interface, is_this_machine
from cluster.util.saved_writes import recovery_advice
from flo._util.system import sync_file

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from cluster.config.node import NodeConfig
    from cluster.control.data_directory import DataDirectory
    from cluster.membership.peer_handler import NodePeerHandler
    from cluster.peers.identity import PeerIdentity, PeerRefusal
    from cluster.peers.network import PeerNetwork

logger = logging.getLogger("flo.members")

MARK: Final = "second-cluster.json"
KEEP_WRITES: Final = (
    "Do not delete the directory: only it has the writes that it has acknowledged. Move it to OLD, "
    f"and copy them into the cluster: {recovery_advice('OLD')}"
)
WAIT_S: Final = 0.5
"""Covers `PeerConfig.first_node_redial_s` and two long round trips."""
_HANDSHAKES_S: Final = 5.0
_STEP_S: Final = 0.02


def may_have_former_cluster(config: NodeConfig, directory: DataDirectory) -> bool:
    """Whether a node bootstraps alone at an address where other machines could have joined it."""
    host, port = config.own.address
    is_reachable = port != 0 and not is_every_interface(host) and not is_this_machine(host)
    is_alone = len(directory.founding.zones) == 1 and directory.is_new
    return is_alone and is_reachable and config.secret is not None


async def wait_for_former_cluster(
    network: PeerNetwork, handler: NodePeerHandler, directory: DataDirectory
) -> None:
    """Starts the network, and returns when the node may serve: nobody has dialed, or it has given
    up its own cluster. Raises ListenError and StartError, after which the caller closes the
    network."""
    on_refusal, on_guest = handler.on_refusal, network.on_guest
    refusals: dict[int, PeerRefusal] = {}

    def note(node_id: int, refused: PeerRefusal) -> bool:
        refusals[node_id] = refused
        return refused.code != RefusalCode.INCARNATION or on_refusal(node_id, refused)

    handler.on_refusal, network.on_guest = note, _let_guest_wait
    try:
        await network.start()
        # In steps, since a pause of this process must not end the wait.
        for step in range(round((WAIT_S + _HANDSHAKES_S) / _STEP_S)):
            if refusals or (step * _STEP_S >= WAIT_S and not network.has_handshakes):
                break
            await asyncio.sleep(_STEP_S)
    finally:
        handler.on_refusal, network.on_guest = on_refusal, on_guest
    if refusals and directory.is_founder:
        node_id, refused = refusals.popitem()
        raise StartError(f"{mark_second_cluster(directory.path, node_id)}.\n{refused.message}")


def _let_guest_wait(
    _guest: PeerIdentity, _question: list[object], answer: Callable[[list[object]], None]
) -> None:
    answer([WAIT, "the node is starting"])


def mark_second_cluster(data_dir: Path, node_id: int) -> str:
    """Prevents further starts, each of which would serve until it is dialed. Returns the reason."""
    try:
        write_sealed(data_dir / MARK, {"dialed_by": node_id}, sync_file)
    except DataDirectoryError as error:
        logger.error("cannot mark the data directory as that of a second cluster: %s", error)
    return _reason(data_dir, f"node {node_id}")


def check_not_second_cluster(data_dir: Path) -> None:
    """Raises DataDirectoryError."""
    if os.path.lexists(data_dir / MARK):
        raise DataDirectoryError(_reason(data_dir, "a node that has dialed it"))


def _reason(data_dir: Path, dialer: str) -> str:
    return (
        f"this node has bootstrapped a new cluster in {data_dir}, but {dialer} belongs to the "
        "previous cluster at this address. Start this node on an empty directory with --join and "
        "the peer address of another node. To keep the new cluster instead, give it another peer "
        f"address, and delete {data_dir / MARK}. {KEEP_WRITES}"
    )
