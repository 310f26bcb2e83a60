"""Works out whether the other nodes could replace the data of a damaged one."""

from contextlib import suppress
from typing import TYPE_CHECKING

from cluster.control.directory_files import read_members
from cluster.storage.sealed_files import DataDirectoryError
from cluster.upkeep.damage import PeerReplicaAvailability

if TYPE_CHECKING:
    from cluster.config.node import NodeConfig
    from cluster.control.document import MembershipDocument


def others_of(config: "NodeConfig") -> PeerReplicaAvailability | None:
    """By the members in the data directory; None if that has none, or they cannot be read."""
    document: MembershipDocument | None = None
    with suppress(DataDirectoryError):
        document = read_members(config.data_dir)
    if document is None:
        return None
    # The directory of member 0 has those of the other members in it.
    own = {config.node_id} if config.member else set(document.siblings(config.node_id))
    voted = [each for each in document.plan.values() if not own.isdisjoint(each.voters)]
    others = [each for at, each in document.nodes.items() if at not in own]
    return PeerReplicaAvailability(
        have_data=all(not own.issuperset(each.nodes) for each in voted),
        have_majority=all(each.voter_count > 2 for each in voted),
        addresses=tuple([each.address for each in others if each.address]),
    )
