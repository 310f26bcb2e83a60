"""Works out whether the other nodes could replace the data of a damaged one."""

from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, cast

from cluster.control.directory_files import (
    FOUNDING_FILE,
    founding_of,
    read_founding_file,
    read_members,
    state_folder,
)
from cluster.control.document import CONTROL, founding_document
from cluster.repair import rules
from cluster.repair.advice import PeerReplicaAvailability
from cluster.repair.rules import Action
from cluster.storage.sealed_files import DataDirectoryError

if TYPE_CHECKING:
    from cluster.config.node import NodeConfig
    from cluster.control.document import MembershipDocument
    from cluster.control.topology import Topology
    from cluster.membership.peer_handler import NodePeerHandler


def others_of(config: "NodeConfig") -> PeerReplicaAvailability | None:
    """Whether the other nodes could replace this node's data, by the membership document in its
    data directory; None if that is missing or unreadable."""
    document: MembershipDocument | None = None
    with suppress(DataDirectoryError):
        document = read_members(config.data_dir)
    if document is None:
        return None
    # The directory of member 0 contains the directories of the other members.
    own = {config.node_id} if config.member else set(document.siblings(config.node_id))
    voted = [each for each in document.plan.values() if not own.isdisjoint(each.voters)]
    others = [each for at, each in document.nodes.items() if at not in own]
    return PeerReplicaAvailability(
        have_data=all(not own.issuperset(each.nodes) for each in voted),
        have_majority=all(rules.can_spare_voter(each.voter_count) for each in voted),
        addresses=tuple([each.address for each in others if each.address]),
    )


def can_be_repaired(data_dir: Path) -> bool:
    """Whether a node that has lost entries may set its data aside. Raises DataDirectoryError."""
    content = read_founding_file(data_dir / FOUNDING_FILE)
    own = cast("int", content["node_id"])
    document = read_members(data_dir) or founding_document(founding_of(content))
    planned = [
        each.voter_count
        for number, each in document.plan.items()
        # A replica that is moving away votes until its successor does.
        if own in each.voters or (own not in each.nodes and state_folder(data_dir, number).exists())
    ]
    return rules.after_lost_entries(planned, is_member=own in document.nodes) is Action.SET_ASIDE


def others_have_majority(topology: "Topology", handler: "NodePeerHandler") -> bool:
    """Whether all partitions would keep a running majority without this node, now."""

    def is_running(node: int, number: int) -> bool:
        has_replica = number == CONTROL or handler.reports.has_running_replica(node, number)
        return node in handler.linked and has_replica

    partitions = (
        rules.Voters(
            planned=topology.document.plan[number].voter_count,
            present=len(voters),
            running_elsewhere=sum([is_running(node, number) for node in voters]),
        )
        for number, voters in topology.groups.items()
        if topology.node_id in voters
    )
    return rules.after_log_damage(partitions) is Action.SET_ASIDE
