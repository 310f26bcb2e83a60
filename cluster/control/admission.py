"""Decides whether a node that knows the secret is a node of this cluster, with its former data."""

from cluster.control.data_directory import DataDirectory, IncarnationMismatch
from cluster.control.document import MembershipDocument
from cluster.levels import FIRST, NEWEST, release_of
from cluster.peers.identity import PeerIdentity, PeerRefusal, RefusalCode
from cluster.storage.sealed_files import DataDirectoryError


def own_identity(
    directory: DataDirectory, client_address: str, level: int = NEWEST, start_id: int = 0
) -> PeerIdentity:
    """The identity that this node presents to peers; `level` is the highest that its program
    knows."""
    return PeerIdentity(
        cluster_id=directory.founding.cluster_id,
        incarnation=directory.incarnation,
        generation=directory.generation,
        node_id=directory.node_id,
        level=level,
        client_address=client_address,
        founding_digest=directory.founding.digest,
        is_new=directory.is_new,
        is_founder=directory.is_founder,
        is_untried=directory.is_untried,
        start_id=start_id,
        cluster_identity=directory.identity,
    )


def admit(
    directory: DataDirectory, identity: PeerIdentity, document: MembershipDocument | None = None
) -> PeerRefusal | None:
    """Checks a peer, and records a founder's identity, synced, when it is seen for the first time.
    A node that `document` does not know yet may have joined while this one was unreachable.

    For PeerHandler.verify: does not raise. When on_connected follows, the peer has accepted us in
    the same way, and the caller must call `directory.record_met` for a founder.
    """
    node_id, own_id = identity.node_id, directory.node_id
    is_other = identity.cluster_id != directory.founding.cluster_id
    # A new directory has derived its id from the present secret, which may not be the first one.
    # So it takes over that of a node which is founded alike and not new.
    is_alike = identity.founding_digest == directory.founding.digest
    if is_other and not (is_alike and identity.is_new != directory.is_new):
        return PeerRefusal(
            RefusalCode.OTHER_CLUSTER,
            f"node {node_id} belongs to another cluster than node {own_id}: they were bootstrapped "
            "with different node ids, zones, replication, partition count, cluster name or secret",
        )
    if identity.level < directory.level:
        return PeerRefusal(
            RefusalCode.PROTOCOL_VERSION,
            f"node {node_id} supports levels up to {identity.level}, but the cluster is at level "
            f"{directory.level}: start node {node_id} with Flo {release_of(directory.level)} or "
            "newer",
        )
    if identity.level <= FIRST:
        return PeerRefusal(
            RefusalCode.PROTOCOL_VERSION,
            f"node {node_id} runs Flo {release_of(FIRST)}, which does not support rolling "
            f"upgrades: stop all nodes, then start them with Flo {release_of(NEWEST)}, which node "
            f"{own_id} runs",
        )
    if node_id == own_id:
        return PeerRefusal(
            RefusalCode.WRONG_NODE, f"two nodes run as node {own_id}: give each its own id"
        )
    if document is not None and document.is_removed(node_id):
        return PeerRefusal(RefusalCode.REMOVED, f"node {node_id} was removed from this cluster")
    if identity.is_founder and node_id not in directory.founding.zones:
        return PeerRefusal(
            RefusalCode.UNKNOWN_NODE, f"node {node_id} is not a bootstrap node of this cluster"
        )
    return _remember(directory, identity)


def _remember(directory: DataDirectory, identity: PeerIdentity) -> PeerRefusal | None:
    node_id, own_id = identity.node_id, directory.node_id
    if (identity.is_new or identity.is_untried) and not directory.is_founder:
        # This node cannot know the first incarnation, but the bootstrap is long over.
        message = (
            f"node {node_id} has an empty data directory, but the cluster is already bootstrapped"
        )
        return PeerRefusal(RefusalCode.INCARNATION, message)
    # Two new directories found a cluster. But if one replaces a lost disk, the cluster exists
    # already, and may have another id than both.
    is_repair = identity.generation > 0 or directory.generation > 0
    is_unsure = is_repair and identity.is_new and directory.is_new
    try:
        if identity.cluster_id != directory.founding.cluster_id and directory.is_new:
            directory.adopt_cluster_id(identity.cluster_id)
        if identity.is_founder:
            directory.remember_peer(
                node_id, identity.incarnation, identity.generation, is_unsure, level=identity.level
            )
    except IncarnationMismatch as mismatch:
        return PeerRefusal(RefusalCode.INCARNATION, str(mismatch))
    except DataDirectoryError as error:
        return PeerRefusal(
            RefusalCode.NOT_READY, f"node {own_id} cannot save its peers' identities: {error}"
        )
    return None
